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

// sessionRounds is how many transactions end while the session of P-07 reads.
const sessionRounds = 20

// incrementalSession is P-07.
func incrementalSession(t *harness.T) {
	ps := sameLeader(t, 2)
	busy, idle := ps[0], ps[1]
	w := t.NewProducer()
	w.Write(idle, 1)
	w.Commit()
	s := openSession(t, model.ReadCommitted, busy, idle)
	s.next()
	if s.id == 0 {
		t.Notef("the broker keeps no fetch session")
		t.Skip(harness.ReasonUnsupportedAPI, "the broker keeps no fetch session")
	}
	t.Precondition(true, "") // the session; what it read is witnessed below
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
	wantInSession(t, s, idle, 2)
	wantSessionIsLog(t, s, busy)
	wantSessionIsLog(t, s, idle)
	l := t.ReadLog(busy)
	t.Precondition(len(l.Transactions) == sessionRounds && s.rounds >= sessionRounds/2, "%d transactions, and %d incremental answers with batches", len(l.Transactions), s.rounds)
	wantForgotten(t, s, busy, idle)
	wantOldEpochRefused(t, s)
}

// wantInSession asserts that the session gets to an offset.
func wantInSession(t *harness.T, s *session, p model.Partition, offset int64) bool {
	return t.Expect(s.readTo(p, offset), p, s.position[p],
		fmt.Sprintf("an incremental answer with the batches from %d on", s.position[p]),
		"none, where fetches without a session get them")
}

// wantSessionIsLog asserts that what the session got is what the log holds.
func wantSessionIsLog(t *harness.T, s *session, p model.Partition) {
	l := t.ReadLog(p)
	t.WantBatches(l, l.LSO(), s.isolation, "read in a session", harness.BatchesOf(s.answers[p]))
	want, err := l.VisibleOffsets(0, l.LSO())
	if err != nil {
		t.Inconclusivef("reading the log of %s: %v", p, err)
	}
	t.WantOffsets(p, "delivered in a session", deliveredIn(t, s.answers[p]), want)
}

// wantForgotten takes a partition out of the session and asserts that answers
// do not bring it any more.
func wantForgotten(t *harness.T, s *session, busy, idle model.Partition) {
	s.forget(idle)
	s.next()
	t.WriteNonTransactional(idle, 1)
	t.WriteNonTransactional(busy, 1)
	t.TryWaitStable(busy)
	wantInSession(t, s, busy, t.HighWatermark(busy))
}

// wantOldEpochRefused asserts that the epoch of the session counts: a request
// that comes twice, or late, is not taken for the next one.
func wantOldEpochRefused(t *harness.T, s *session) {
	if s.epoch < 3 {
		return
	}
	req := s.request()
	req.SessionEpoch = s.epoch - 2
	e := t.DoUnthrottled(t.Leader(s.partitions[0]), "session", req)
	code := e.Response.(*kmsg.FetchResponse).ErrorCode
	t.ExpectAs(harness.Should, code != 0, s.partitions[0], -1, "an error for an epoch of the session that is over", wire.ErrorName(code))
}

// session is a fetch session (KIP-227) over partitions of one topic that one
// broker leads: after a first full request only what changed is said, and the
// broker answers only with what changed.
type session struct {
	t          *harness.T
	isolation  int8
	partitions []model.Partition
	position   map[model.Partition]int64
	answers    map[model.Partition][]harness.FetchResult // those that held batches

	id, epoch int32 // epoch 0: the next request is a full one
	told      map[model.Partition]int64
	epochs    map[model.Partition]int32 // of the leader, as told
	forgotten []model.Partition         // to be said in the next request
	restarts  int
	rounds    int // incremental answers with batches
}

// sessionRestarts bounds how often a broker may end a session: it may whenever
// its cache is full.
const sessionRestarts = 10

func openSession(t *harness.T, isolation int8, ps ...model.Partition) *session {
	s := &session{
		t: t, isolation: isolation, partitions: slices.Clone(ps),
		position: map[model.Partition]int64{}, answers: map[model.Partition][]harness.FetchResult{}, told: map[model.Partition]int64{},
		epochs: map[model.Partition]int32{},
	}
	for _, p := range ps {
		s.position[p] = 0
	}
	return s
}

// request is full, or says what changed since the last one.
func (s *session) request() *kmsg.FetchRequest {
	base := s.partitions[0]
	req := s.t.FetchRequest(base, 0, harness.FetchSpec{Isolation: s.isolation, MaxWait: harness.LongMaxWait})
	req.SessionID, req.SessionEpoch = s.id, s.epoch
	topic := req.Topics[0]
	blank := topic.Partitions[0]
	topic.Partitions = nil
	for _, p := range s.partitions {
		told, ok := s.told[p]
		if epoch := s.t.LeaderEpoch(p); s.epoch == 0 || !ok || told != s.position[p] || epoch != s.epochs[p] {
			s.epochs[p] = epoch
			blank.Partition, blank.FetchOffset, blank.CurrentLeaderEpoch = p.Index, s.position[p], epoch
			topic.Partitions = append(topic.Partitions, blank)
		}
	}
	if req.Topics = nil; len(topic.Partitions) > 0 {
		req.Topics = append(req.Topics, topic)
	}
	if len(s.forgotten) > 0 && s.epoch > 0 {
		gone := kmsg.NewFetchRequestForgottenTopic()
		gone.Topic, gone.TopicID = base.Topic, s.t.TopicID(base)
		for _, p := range s.forgotten {
			gone.Partitions = append(gone.Partitions, p.Index)
		}
		req.ForgottenTopics = append(req.ForgottenTopics, gone)
	}
	return req
}

// next asks until the broker gives an answer that says something, and takes it
// in: positions move, and what came is kept to be judged.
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
			s.failed(resp.ErrorCode)
			continue
		}
		full := s.epoch == 0
		s.advance(resp.SessionID)
		if e.Throttled() {
			// The epoch has advanced on both sides all the same, but a full
			// answer without partitions says nothing of those asked for.
			if full && s.id != 0 {
				s.restart(s.id)
			}
			t.Sleep(time.Duration(e.ThrottleMillis())*time.Millisecond, "the end of a throttle")
			continue
		}
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				s.take(e, &resp.Topics[i].Partitions[k], quiet)
			}
		}
		return
	}
}

// advance goes on to the next epoch of the session, or begins anew if the
// broker ended it.
func (s *session) advance(id int32) {
	for _, p := range s.partitions {
		s.told[p] = s.position[p]
	}
	s.forgotten = nil
	if id == 0 {
		s.restart(0)
		return
	}
	s.id, s.epoch = id, s.epoch+1
}

// failed begins anew after errors with which a broker ends a session.
func (s *session) failed(code int16) {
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
	s.id, s.epoch = id, 0
	if s.restarts++; s.restarts > sessionRestarts {
		s.t.Inconclusivef("the broker ended the fetch session %d times", s.restarts)
	}
}

// take takes in one partition of an answer.
func (s *session) take(e *wire.Exchange, rp *kmsg.FetchResponseTopicPartition, quiet func(model.Partition) bool) {
	t := s.t
	at := slices.IndexFunc(s.partitions, func(p model.Partition) bool { return p.Index == rp.Partition })
	if at < 0 {
		p := model.Partition{Topic: s.partitions[0].Topic, Index: rp.Partition}
		t.ExpectAs(harness.Should, false, p, -1, "an answer with partitions of the session only", "partition "+p.String())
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
	a.LeaderEpoch = s.epochs[p] // also where this request did not repeat it
	a.NewLeader = t.IsNewLeaderEpoch(p, a.LeaderEpoch)
	if a.ParseErr != nil {
		t.StopCorrupt(p, a)
	}
	if len(a.Batches) > 0 {
		if e.Request.(*kmsg.FetchRequest).SessionEpoch > 0 {
			s.rounds++
		}
		s.answers[p] = append(s.answers[p], a)
		s.position[p] = a.End()
	}
}

// readTo fetches until a partition's position is at an offset, and reports
// whether it got there as long as ordinary fetches could.
func (s *session) readTo(p model.Partition, offset int64) bool {
	for s.position[p] < offset {
		at := s.position[p]
		if !s.t.KeepsUpWithFetch(p, at, s.isolation, func() bool { s.next(); return s.position[p] > at }) {
			return false
		}
	}
	return true
}

// forget takes a partition out of the session.
func (s *session) forget(p model.Partition) {
	s.partitions = slices.DeleteFunc(s.partitions, func(q model.Partition) bool { return q == p })
	s.forgotten = append(s.forgotten, p)
	delete(s.told, p)
}
