package protocol

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// sessionRounds is the number of transactions that end during the fetch session
// of P-07.
const sessionRounds = 20

// incrementalSession implements P-07.
func incrementalSession(t *harness.T) {
	ps := sameLeader(t, 2)
	busy, idle := ps[0], ps[1]
	w := t.NewProducer()
	w.Write(idle, 1)
	w.Commit()
	s := openSession(t, model.ReadCommitted, busy, idle)
	s.next()
	if s.id == 0 {
		t.Notef("the broker did not create a fetch session")
		t.Skip(harness.ReasonAbsent, "the broker did not create a fetch session")
	}
	t.PreconditionMet() // a session exists; the rest of the precondition is checked below
	for round := range sessionRounds {
		w.Write(busy, 1+round%3)
		if round%2 == 0 {
			w.Commit()
		} else {
			w.Abort()
		}
		t.TryWaitStable(busy)
		if !wantInSession(t, s, busy, t.HighWatermark(busy)) {
			return
		}
	}
	wantInSession(t, s, idle, t.HighWatermark(idle))
	wantSessionMatchesLog(t, s, busy)
	wantSessionMatchesLog(t, s, idle)
	l := t.ReadLog(busy)
	t.Precondition(len(l.Transactions) == sessionRounds && s.rounds >= sessionRounds/2, "%d transactions and %d non-empty incremental responses", len(l.Transactions), s.rounds)
	wantForgotten(t, s, busy, idle)
	wantStaleEpochRejected(t, s)
}

// wantInSession asserts that the session's position in p reaches offset.
func wantInSession(t *harness.T, s *session, p model.Partition, offset int64) bool {
	return t.Expect(s.readTo(p, offset), p, s.position[p],
		fmt.Sprintf("an incremental response with batches from offset %d", s.position[p]),
		"no batches, although sessionless fetches return them")
}

// wantSessionMatchesLog asserts that the batches fetched in the session match the log.
func wantSessionMatchesLog(t *harness.T, s *session, p model.Partition) {
	l := t.ReadLog(p)
	t.WantBatches(l, l.LSO(), s.isolation, "read in a session", harness.BatchesOf(s.responses[p]))
	want, err := l.VisibleOffsets(0, l.LSO())
	if err != nil {
		t.Inconclusivef("reading the log of %s: %v", p, err)
	}
	t.WantOffsets(p, "delivered in a session", deliveredOffsets(t, s.responses[p]), want)
}

// wantForgotten removes idle from the session and asserts that later responses
// omit it.
func wantForgotten(t *harness.T, s *session, busy, idle model.Partition) {
	s.forget(idle)
	s.next()
	t.WriteNonTransactional(idle, 1)
	t.WriteNonTransactional(busy, 1)
	t.TryWaitStable(busy)
	wantInSession(t, s, busy, t.HighWatermark(busy))
}

// wantStaleEpochRejected asserts that the broker rejects a stale session epoch, so
// that a duplicate or delayed request is not mistaken for the next one.
func wantStaleEpochRejected(t *harness.T, s *session) {
	if s.epoch < 3 {
		return
	}
	req := s.request()
	req.SessionEpoch = s.epoch - 2
	e := t.DoUnthrottled(t.Leader(s.partitions[0]), "session", req)
	code := e.Response.(*kmsg.FetchResponse).ErrorCode
	t.ExpectAs(harness.Should, code != 0, s.partitions[0], -1, "an error for a stale fetch session epoch", wire.ErrorName(code))
}

// session is a fetch session (KIP-227) for partitions with the same topic and
// leader. After the first full request, requests and responses carry only the
// partitions that changed.
type session struct {
	t          *harness.T
	isolation  int8
	partitions []model.Partition
	position   map[model.Partition]int64
	responses  map[model.Partition][]harness.FetchResult // non-empty responses only

	id, epoch   int32 // epoch 0 makes the next request a full fetch
	sentOffsets map[model.Partition]int64
	epochs      map[model.Partition]int32 // leader epochs last sent
	forgotten   []model.Partition         // partitions to remove in the next request
	restarts    int
	rounds      int // number of non-empty incremental responses
}

// maxSessionRestarts limits how often a session is re-created. A broker may evict a
// session whenever its cache is full.
const maxSessionRestarts = 10

func openSession(t *harness.T, isolation int8, ps ...model.Partition) *session {
	s := &session{
		t: t, isolation: isolation, partitions: slices.Clone(ps),
		position: map[model.Partition]int64{}, responses: map[model.Partition][]harness.FetchResult{}, sentOffsets: map[model.Partition]int64{},
		epochs: map[model.Partition]int32{},
	}
	for _, p := range ps {
		s.position[p] = 0
	}
	return s
}

// request builds the next full or incremental Fetch request.
func (s *session) request() *kmsg.FetchRequest {
	base := s.partitions[0]
	req := s.t.FetchRequest(base, 0, harness.FetchSpec{Isolation: s.isolation, MaxWait: harness.LongMaxWait})
	req.SessionID = s.id
	req.SessionEpoch = s.epoch
	topic := req.Topics[0]
	blank := topic.Partitions[0]
	topic.Partitions = nil
	for _, p := range s.partitions {
		sent, ok := s.sentOffsets[p]
		if epoch := s.t.LeaderEpoch(p); s.epoch == 0 || !ok || sent != s.position[p] || epoch != s.epochs[p] {
			s.epochs[p] = epoch
			blank.Partition = p.Index
			blank.FetchOffset = s.position[p]
			blank.CurrentLeaderEpoch = epoch
			topic.Partitions = append(topic.Partitions, blank)
		}
	}
	req.Topics = nil
	if len(topic.Partitions) > 0 {
		req.Topics = append(req.Topics, topic)
	}
	if len(s.forgotten) > 0 && s.epoch > 0 {
		gone := kmsg.NewFetchRequestForgottenTopic()
		gone.Topic = base.Topic
		gone.TopicID = s.t.TopicID(base)
		for _, p := range s.forgotten {
			gone.Partitions = append(gone.Partitions, p.Index)
		}
		req.ForgottenTopics = append(req.ForgottenTopics, gone)
	}
	return req
}

// next fetches until it gets an unthrottled response without a top-level error.
// It advances the positions and saves the results for verification.
func (s *session) next() {
	t := s.t
	for {
		quiet := t.WatchIdle(s.partitions)
		e := t.Do(t.Leader(s.partitions[0]), "session", s.request())
		if e.Err != nil {
			t.StopRequestFailed("fetch in a session", e)
		}
		resp := e.Response.(*kmsg.FetchResponse)
		if resp.ErrorCode != 0 {
			s.handleError(resp.ErrorCode)
			continue
		}
		full := s.epoch == 0
		s.advance(resp.SessionID)
		if e.Throttled() {
			// A throttled response still advances the epoch on both sides. A throttled
			// full response omits the requested partitions, so repeat the full fetch.
			if full && s.id != 0 {
				s.restart(s.id)
			}
			t.Sleep(time.Duration(e.ThrottleMillis())*time.Millisecond, "the throttle time to elapse")
			continue
		}
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				s.handlePartition(e, &resp.Topics[i].Partitions[k], quiet)
			}
		}
		return
	}
}

// advance increments the session epoch, or restarts the session if the broker
// closed it.
func (s *session) advance(id int32) {
	for _, p := range s.partitions {
		s.sentOffsets[p] = s.position[p]
	}
	s.forgotten = nil
	if id == 0 {
		s.restart(0)
		return
	}
	s.id = id
	s.epoch++
}

// handleError restarts the session after a session error or a retriable error. Any
// other error stops the scenario.
func (s *session) handleError(code int16) {
	switch {
	case code == kerr.FetchSessionIDNotFound.Code:
		s.restart(0)
	case code == kerr.InvalidFetchSessionEpoch.Code, wire.IsRetriable(code), code == kerr.FetchSessionTopicIDError.Code:
		s.restart(s.id)
	default:
		s.t.StopRejected("fetch in a session", kmsg.NewPtrFetchRequest(), code)
	}
	s.t.Sleep(wire.RetryBackoff, "a fetch session")
}

func (s *session) restart(id int32) {
	s.id = id
	s.epoch = 0
	s.restarts++
	if s.restarts > maxSessionRestarts {
		s.t.Inconclusivef("the fetch session had to be restarted %d times", s.restarts)
	}
}

// handlePartition processes one partition of a Fetch response.
func (s *session) handlePartition(e *wire.Exchange, rp *kmsg.FetchResponseTopicPartition, quiet func(model.Partition) bool) {
	t := s.t
	at := slices.IndexFunc(s.partitions, func(p model.Partition) bool { return p.Index == rp.Partition })
	if at < 0 {
		p := model.Partition{Topic: s.partitions[0].Topic, Index: rp.Partition}
		t.ExpectAs(harness.Should, false, p, -1, "a response with only the session's partitions", "partition "+p.String())
		return
	}
	p := s.partitions[at]
	if rp.ErrorCode != 0 {
		if !wire.IsRetriable(rp.ErrorCode) {
			t.StopRejected("fetch of "+p.String()+" in a session", kmsg.NewPtrFetchRequest(), rp.ErrorCode)
		}
		t.RefreshLeader(p)
		s.restart(s.id)
		return
	}
	a := t.ObservePartition(p, s.position[p], rp, e, quiet(p))
	a.LeaderEpoch = s.epochs[p] // applies even if this request omitted the partition
	a.NewLeader = t.IsNewLeaderEpoch(p, a.LeaderEpoch)
	if a.ParseErr != nil {
		t.StopCorrupt(p, a)
	}
	if len(a.Batches) > 0 {
		if e.Request.(*kmsg.FetchRequest).SessionEpoch > 0 {
			s.rounds++
		}
		s.responses[p] = append(s.responses[p], a)
		s.position[p] = a.End()
	}
}

// readTo fetches until the position of p reaches offset. It returns false if the
// session stalls while sessionless fetches return data.
func (s *session) readTo(p model.Partition, offset int64) bool {
	for s.position[p] < offset {
		at := s.position[p]
		if !s.t.KeepsUpWithFetch(p, at, s.isolation, func() bool { s.next(); return s.position[p] > at }) {
			return false
		}
	}
	return true
}

// forget removes p from the session.
func (s *session) forget(p model.Partition) {
	s.partitions = slices.DeleteFunc(s.partitions, func(q model.Partition) bool { return q == p })
	s.forgotten = append(s.forgotten, p)
	delete(s.sentOffsets, p)
}
