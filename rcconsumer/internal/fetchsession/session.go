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

// minPartitions is from how many partitions on a broker is asked within a fetch
// session (KIP-227). A request and its answer have some 70 bytes for each
// partition, twice a second when idle; a session leaves out what has not
// changed. For fewer partitions that saves nothing worth a place among the
// broker's sessions, of which it keeps 1000 for all its clients.
const minPartitions = 100

// retryAfterRefusal is how long no session is asked for after a broker gave none.
const retryAfterRefusal = time.Minute

// Session is what one broker remembers of our requests. The zero value is a
// session that has not begun. It holds no truth of its own: every request is
// written in full from the partitions' state, and the session takes out of it
// what the broker has already.
type Session struct {
	id            int32 // 0: the broker has none, as far as known
	epoch         int32 // of the next request; 0 begins a session, and ends the one with id
	sent          map[partitionID]fetchParams
	pending       map[partitionID]fetchParams // what sent is after the request in flight
	full          bool                        // the request in flight begins the session
	losses        int                         // sessions lost in a row
	disabledUntil time.Time                   // until then none is asked for
}

// partitionID is a partition as a session names it.
type partitionID struct {
	topicID   [16]byte
	partition int32
}

// fetchParams is what the broker was last told of a partition.
type fetchParams struct {
	topic           string
	offset          int64
	epoch, maxBytes int32
}

// ID returns the session ID, or 0 if the broker holds no session.
func (s *Session) ID() int32 { return s.id }

// IsFull reports whether the last prepared request was a full fetch.
func (s *Session) IsFull() bool { return s.full }

// ShouldUse reports whether n partitions are asked for within the session. One that
// has begun goes on with fewer.
func (s *Session) ShouldUse(n int, now time.Time) bool {
	return s.epoch > 0 || n >= minPartitions && !s.disabledUntil.After(now)
}

// Prepare makes a full request one of the session.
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

// forgotten are the partitions that the broker has and that are not asked for.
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

// HandleResponse goes on after an answer without an error of the whole.
func (s *Session) HandleResponse(resp *kmsg.FetchResponse, now time.Time) {
	s.losses = 0
	if resp.SessionID == 0 { // the broker has no place for one
		*s = Session{disabledUntil: now.Add(retryAfterRefusal)}
		return
	}
	s.id, s.sent = resp.SessionID, s.pending
	if s.epoch++; s.epoch <= 0 { // after the largest comes 1
		s.epoch = 1
	}
}

// Reset begins anew after a request whose fate is not known, or that was
// refused. It reports whether that is worth another request at once: the broker
// has only lost the session, for the first time in a row.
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
