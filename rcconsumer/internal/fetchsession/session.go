// Package fetchsession implements the client side of incremental fetch sessions
// (KIP-227).
package fetchsession

import (
	"cmp"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// minPartitions is the number of partitions at which a session pays off. Without
// a session, each idle partition costs about 70 bytes twice a second. For fewer
// partitions, the saving does not justify one of the broker's 1000 session slots.
const minPartitions = 100

// retryAfterRefusal is how long to fetch without a session after the broker
// declines to create one.
const retryAfterRefusal = time.Minute

// Session mirrors the broker's state of one fetch session. Callers always build
// a full request, and Prepare removes the unchanged partitions, so a session can
// be reset at any time. The zero value is ready to use. A Session is not safe
// for concurrent use.
type Session struct {
	id            int32 // 0 if there is no session
	epoch         int32 // epoch of the next request; 0 closes session id and creates a new one
	sent          map[partitionID]fetchParams
	pending       map[partitionID]fetchParams // replaces sent if the request in flight succeeds
	full          bool                        // the request in flight is a full fetch
	losses        int                         // consecutive session errors
	disabledUntil time.Time                   // see retryAfterRefusal
}

type partitionID struct {
	topicID   [16]byte
	partition int32
}

// fetchParams holds the values that the broker caches for a partition.
type fetchParams struct {
	topic           string
	offset          int64
	epoch, maxBytes int32
}

// ID returns the session ID, or 0 if the broker holds no session.
func (s *Session) ID() int32 { return s.id }

// IsFull reports whether the last prepared request was a full fetch.
func (s *Session) IsFull() bool { return s.full }

// ShouldUse reports whether a request for n partitions should use the session.
// An established session is used for any n.
func (s *Session) ShouldUse(n int, now time.Time) bool {
	return s.epoch > 0 || n >= minPartitions && !s.disabledUntil.After(now)
}

// Prepare sets the session ID and epoch of req, and makes it incremental if the
// session is established.
func (s *Session) Prepare(req *kmsg.FetchRequest) {
	s.pending = make(map[partitionID]fetchParams)
	req.SessionID, req.SessionEpoch = s.id, s.epoch
	s.full = s.epoch == 0
	topics := req.Topics[:0]
	for _, t := range req.Topics {
		changed := t.Partitions[:0]
		for _, p := range t.Partitions {
			id := partitionID{t.TopicID, p.Partition}
			params := fetchParams{t.Topic, p.FetchOffset, p.CurrentLeaderEpoch, p.PartitionMaxBytes}
			if prev, ok := s.sent[id]; s.full || !ok || prev != params {
				changed = append(changed, p)
			}
			s.pending[id] = params
		}
		if t.Partitions = changed; len(changed) > 0 {
			topics = append(topics, t)
		}
	}
	req.Topics = topics
	if !s.full {
		req.ForgottenTopics = s.forgotten()
	}
}

// forgotten returns the session's partitions that the pending request omits.
func (s *Session) forgotten() (topics []kmsg.FetchRequestForgottenTopic) {
	index := make(map[[16]byte]int)
	for id, params := range s.sent {
		if _, ok := s.pending[id]; ok {
			continue
		}
		i, ok := index[id.topicID]
		if !ok {
			i = len(topics)
			index[id.topicID] = i
			t := kmsg.NewFetchRequestForgottenTopic()
			t.Topic, t.TopicID = params.topic, id.topicID
			topics = append(topics, t)
		}
		topics[i].Partitions = append(topics[i].Partitions, id.partition)
	}
	return topics
}

// HandleResponse advances the session after a response with no top-level error.
func (s *Session) HandleResponse(resp *kmsg.FetchResponse, now time.Time) {
	s.losses = 0
	if resp.SessionID == 0 { // the broker's session cache is full
		*s = Session{disabledUntil: now.Add(retryAfterRefusal)}
		return
	}
	s.id, s.sent = resp.SessionID, s.pending
	if s.epoch++; s.epoch <= 0 { // the epoch wraps around to 1
		s.epoch = 1
	}
}

// Reset makes the next request a full fetch. It returns true if err is the first
// consecutive session error, which needs no backoff.
func (s *Session) Reset(err error) (retryNow bool) {
	lost := errors.Is(err, kerr.FetchSessionIDNotFound) || errors.Is(err, kerr.InvalidFetchSessionEpoch) || errors.Is(err, kerr.FetchSessionTopicIDError)
	if errors.Is(err, kerr.FetchSessionIDNotFound) {
		s.id = 0
	}
	s.epoch, s.sent = 0, nil
	if !lost {
		return false
	}
	s.losses++
	return s.losses == 1
}

// Discard restarts the session after a response that was not processed.
func (s *Session) Discard(resp *kmsg.FetchResponse) {
	s.id = cmp.Or(resp.SessionID, s.id)
	s.Reset(nil)
}
