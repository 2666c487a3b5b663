// Package fetchsession implements the client side of incremental fetch sessions
// (KIP-227).
package fetchsession

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// minPartitions is the number of partitions at which a session pays off. Without
// a session, each idle partition costs about 70 bytes twice a second. For fewer
// partitions, the saving does not justify one of the broker's 1000 session slots.
const minPartitions = 100

// minVersionByID is the first Fetch version with topic IDs.
const minVersionByID = 13

// retryAfterRefusal is how long to fetch without a session after the broker
// declines to create one.
const retryAfterRefusal = time.Minute

// Session mirrors the broker's state of one fetch session. For each request,
// callers pass every partition that is not kept to Add, between Begin and Finish. They then
// call HandleResponse, Reset or Discard. The cost of a request does not depend on the
// number of kept partitions. The zero value is ready to use. A Session is not safe for
// concurrent use.
type Session struct {
	id            int32 // 0 if there is no session
	epoch         int32 // epoch of the next request; 0 closes session id and creates a new one
	topics        map[[16]byte]*cachedTopic
	latest        map[string]*cachedTopic // by name; the topic with the newest ID
	last          *cachedTopic            // the topic of the previous Add
	tracked       []*Partition            // includes all partitions that are not kept
	full          bool                    // the request in flight is a full fetch
	byName        bool                    // the broker identifies topics by name
	losses        int                     // consecutive session errors
	disabledUntil time.Time               // see retryAfterRefusal
}

type cachedTopic struct {
	name       string
	id         [16]byte
	partitions map[int32]*Partition
}

// Partition mirrors the broker's state of one partition in a session.
type Partition struct {
	topic   *cachedTopic
	id      int32
	params  fetchParams
	added   bool // to the request being built
	kept    bool // see Session.Keep
	tracked bool // listed in Session.tracked

	// The offsets in the last response that had the partition:
	recorded          bool
	logStart, lso, hw int64
}

// Record stores the offsets in a response. It must see even those that the caller
// ignores as stale, because the broker does not send them again. p may be nil.
func (p *Partition) Record(resp *kmsg.FetchResponseTopicPartition) {
	if p != nil {
		p.recorded = resp.ErrorCode == 0
		p.logStart = resp.LogStartOffset
		p.lso = resp.LastStableOffset
		p.hw = resp.HighWatermark
	}
}

// Restore sets the offsets of a partition that a response omits. It returns false if
// the broker has sent none, in which case it had to include the partition.
func (p *Partition) Restore(resp *kmsg.FetchResponseTopicPartition) bool {
	resp.LogStartOffset = p.logStart
	resp.LastStableOffset = p.lso
	resp.HighWatermark = p.hw
	return p.recorded
}

// fetchParams holds the values that the broker caches for a partition.
type fetchParams struct {
	offset          int64
	epoch, maxBytes int32
}

// ID returns the session ID, or 0 if the broker holds no session.
func (s *Session) ID() int32 { return s.id }

// IsFull reports whether the last prepared request was a full fetch.
func (s *Session) IsFull() bool { return s.full }

// Established reports whether the next request can be incremental. If not, it must have
// the kept partitions too.
func (s *Session) Established() bool { return s.epoch > 0 }

// ShouldUse reports whether a request for n partitions should use the session.
// An established session is used for any n.
func (s *Session) ShouldUse(n int, now time.Time) bool {
	return s.Established() || (n >= minPartitions && !s.disabledUntil.After(now))
}

// Begin sets the session ID and epoch of req.
func (s *Session) Begin(req *kmsg.FetchRequest) {
	req.SessionID = s.id
	req.SessionEpoch = s.epoch
	s.full = s.epoch == 0
	s.last = nil
	if s.full {
		s.topics = make(map[[16]byte]*cachedTopic)
		s.latest = make(map[string]*cachedTopic)
		s.tracked = nil
	}
}

// Add keeps a partition in the session, and reports whether the request must
// list it.
func (s *Session) Add(topic string, topicID [16]byte, p *kmsg.FetchRequestTopicPartition) (cached *Partition, changed bool) {
	if s.last == nil || s.last.id != topicID {
		s.last = s.topics[topicID]
		if s.last == nil {
			s.last = &cachedTopic{name: topic, id: topicID, partitions: make(map[int32]*Partition)}
			s.topics[topicID] = s.last
			s.latest[topic] = s.last
		}
	}
	params := fetchParams{p.FetchOffset, p.CurrentLeaderEpoch, p.PartitionMaxBytes}
	cached = s.last.partitions[p.Partition]
	if cached == nil {
		cached = &Partition{topic: s.last, id: p.Partition}
		changed = true
		s.last.partitions[p.Partition] = cached
	}
	changed = changed || cached.params != params
	cached.params = params
	cached.added = true
	s.track(cached)
	return cached, changed
}

// Keep leaves a partition in the session, unchanged, without further calls of Add.
func (*Session) Keep(p *Partition) { p.kept = true }

// Release ends Keep. The next request forgets the partition unless it is added.
func (s *Session) Release(p *Partition) {
	p.kept = false
	s.track(p)
}

func (s *Session) track(p *Partition) {
	if !p.tracked {
		s.tracked = append(s.tracked, p)
		p.tracked = true
	}
}

// Finish makes req remove the partitions that are neither added nor kept from the session.
func (s *Session) Finish(req *kmsg.FetchRequest) {
	var forgotten map[*cachedTopic][]int32
	s.tracked = slices.DeleteFunc(s.tracked, func(p *Partition) bool {
		p.tracked = p.added
		if !p.added && !p.kept {
			if forgotten == nil {
				forgotten = make(map[*cachedTopic][]int32)
			}
			forgotten[p.topic] = append(forgotten[p.topic], p.id)
			delete(p.topic.partitions, p.id)
		}
		p.added = false
		return !p.tracked
	})
	for t, ids := range forgotten {
		req.ForgottenTopics = append(req.ForgottenTopics, s.forget(t, ids))
	}
}

// forget returns the request's entry for partitions that t has lost.
func (s *Session) forget(t *cachedTopic, ids []int32) kmsg.FetchRequestForgottenTopic {
	forgotten := kmsg.NewFetchRequestForgottenTopic()
	forgotten.Topic = t.name
	forgotten.TopicID = t.id
	latest := cmp.Or(s.latest[t.name], t)
	for _, id := range ids {
		// By name, the broker would also forget the partition of a recreated topic.
		if !s.byName || latest.partitions[id] == nil {
			forgotten.Partitions = append(forgotten.Partitions, id)
		}
	}
	if len(t.partitions) == 0 {
		delete(s.topics, t.id)
	}
	if len(t.partitions) == 0 && latest == t {
		delete(s.latest, t.name)
	}
	return forgotten
}

// HandleResponse advances the session after a response with no top-level error.
func (s *Session) HandleResponse(resp *kmsg.FetchResponse, now time.Time) {
	s.losses = 0
	if resp.SessionID == 0 { // the broker's session cache is full
		*s = Session{disabledUntil: now.Add(retryAfterRefusal)}
		return
	}
	s.id = resp.SessionID
	s.byName = resp.Version < minVersionByID
	s.epoch++
	if s.epoch <= 0 { // the epoch wraps around to 1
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
	s.epoch = 0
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
