package fencing

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Limits on the race between EndTxn and InitProducerId.
const (
	raceRounds     = 50
	raceTargetWins = 10               // stop once each request has won this often
	raceTime       = 20 * time.Second // doubled while one request has never won

	raceDelay       = 2 * time.Millisecond // initial maximum delay of either request
	raceDelayFactor = 4                    // multiplies the delay of a request that has always won
)

var initProducerIDCases = []*harness.Case{
	{
		ID: "F-04", Name: "reinit-during-prepare-commit", Class: harness.Must, Profile: harness.Standard, Typical: 10 * time.Second, Limit: 2 * time.Minute,
		Requirement:  "a transaction stays atomic if its producer is fenced during the commit, and is committed if EndTxn was acknowledged",
		Consequence:  "acknowledged records are lost, or only part of a transaction is visible",
		Precondition: "EndTxn and InitProducerId for the same ID were in flight concurrently, and each won the race at least once",
		Log:          "two partitions, in each round: a record in both | a marker in both",
		Run:          reinitDuringEnd,
	},
	{
		ID: "F-05", Name: "kip360-bump", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "InitProducerId with a producer ID and epoch bumps the epoch, is rejected if that epoch is stale, and leaves no transaction open",
		Consequence:  "a fenced producer resumes, or its old records are committed with its new ones",
		Precondition: "the cluster returned an epoch at each step, and the log contains records from the old and new epochs",
		Log:          "0 old epoch | 1 abort | 2 new epoch | 3 commit",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.InitProducerID, 3)},
		Run: func(t *harness.T) {
			staleBump(t)
			bumpInTransaction(t)
		},
	},
}

// round is one round of a race between an EndTxn and an InitProducerId.
type round struct {
	producer harness.ProducerIdentity
	offsets  [2]int64         // acknowledged offset in each partition
	resp     harness.Response // EndTxn response
}

func reinitDuringEnd(t *harness.T) {
	ps := t.NewPartitions(2)
	w := t.NewProducer()
	var rounds []round
	overlapped := 0
	acked := 0
	begin := time.Now()
	delays := raceDelays{raceDelay, raceDelay}
	for range raceRounds {
		r, successor, overlap := raceCommitWithInit(t, ps, w, len(rounds), delays)
		rounds = append(rounds, r)
		if overlap {
			overlapped++
		}
		if r.resp.OK() {
			acked++
		}
		rarer := min(acked, len(rounds)-acked)
		limit := t.Scale(raceTime)
		if rarer == 0 { // one side has not won yet
			limit *= 2
		}
		if rarer >= raceTargetWins || time.Since(begin) > limit {
			break
		}
		delays = delays.next(acked, len(rounds))
		w = successor
	}
	t.Notef("%d of %d commits were acknowledged while racing with InitProducerId", acked, len(rounds))
	t.Precondition(overlapped > 0, "EndTxn and InitProducerId did not overlap in any of %d rounds", len(rounds))
	var logs [2]*model.Log
	for k, p := range ps {
		if t.ExpectAs(harness.Live, t.TryWaitStable(p), p, -1, "a marker for every transaction", "the last stable offset stays below the high watermark") {
			t.MarkTxnComplete(p, rounds[0].producer.ID)
		}
		logs[k] = t.WantCommitted(p, 0)
	}
	atomic := true
	for _, r := range rounds {
		atomic = wantAtomic(t, ps, logs, r) && atomic
	}
	cause := harness.CausePrecondition
	if err := rounds[len(rounds)-1].resp.Err; err != nil {
		cause = harness.CauseOfError(err)
	}
	// An atomicity violation is conclusive even if the same request won every
	// round.
	t.PreconditionCause(cause, !atomic || acked > 0 && acked < len(rounds), "%d of %d commits were acknowledged; the last response was %s",
		acked, len(rounds), rounds[len(rounds)-1].resp)
}

// raceDelays holds the maximum delay before each of the racing requests.
type raceDelays struct{ end, takeover time.Duration }

// next returns the delays for the next round. It increases the delay of a
// request that has won every round, so that the other can win.
func (h raceDelays) next(acked, rounds int) raceDelays {
	out := raceDelays{raceDelay, raceDelay}
	if acked == rounds {
		out.end = min(raceDelayFactor*h.end, 2*time.Second)
	}
	if acked == 0 {
		out.takeover = min(raceDelayFactor*h.takeover, 2*time.Second)
	}
	return out
}

// raceCommitWithInit writes a record to each of two partitions, then races the
// commit against InitProducerId for the same transactional ID.
func raceCommitWithInit(t *harness.T, ps []model.Partition, w *harness.Producer, n int, delays raceDelays) (r round, successor *harness.Producer, overlap bool) {
	r = round{producer: w.Identity()}
	for k, p := range ps {
		r.offsets[k] = w.Write(p, 1)
	}
	successor = t.NewUninitializedProducer(w.TransactionalID, harness.DefaultTxnTimeout)
	successor.LaneSuffix = fmt.Sprintf(" %d", n%2) // do not share the old producer's connections
	var ending, initializing harness.Interval
	t.Concurrently(
		func() { ending = runWithJitter(t, n, delays.end, func() { r.resp = w.TryEndTxn(true) }) },
		func() { initializing = runWithJitter(t, n, delays.takeover, successor.Init) },
	)
	return r, successor, ending.Start.Before(initializing.End) && initializing.Start.Before(ending.End)
}

// runWithJitter runs do and returns its start and end times. In two of every three
// rounds it first sleeps for a random delay.
func runWithJitter(t *harness.T, n int, atMost time.Duration, do func()) harness.Interval {
	if n%3 > 0 {
		t.Sleep(t.RandomDelay(atMost), "a random delay before the request")
	}
	begin := time.Now()
	do()
	return harness.Interval{Start: begin, End: time.Now()}
}

// wantAtomic asserts that a transaction has the same outcome in both partitions,
// and is committed if EndTxn was acknowledged.
func wantAtomic(t *harness.T, ps []model.Partition, logs [2]*model.Log, r round) (atomic bool) {
	var outcomes [2]model.TxnOutcome
	for k, l := range logs {
		at, ok := l.Find(r.offsets[k])
		if !t.ExpectSafe(t.SafetyClass(), ok, ps[k], r.offsets[k], "the acknowledged record of "+r.producer.String(), "no record at that offset") {
			return false
		}
		outcomes[k] = l.Outcome(at)
	}
	open := outcomes[0] == model.Open || outcomes[1] == model.Open
	atomic = t.ExpectTxnEnd(t.SafetyClass(), open, outcomes[0] == outcomes[1], ps[0], r.offsets[0],
		fmt.Sprintf("%s with the same outcome in both partitions", r.producer), fmt.Sprintf("%s, and %s at %d of %s", outcomes[0], outcomes[1], r.offsets[1], ps[1]))
	for k := range ps {
		atomic = t.Expect(!r.resp.OK() || outcomes[k] == model.Committed, ps[k], r.offsets[k],
			r.producer.String()+" committed, as acknowledged", outcomes[k].String()) && atomic
	}
	return atomic
}

// staleBump bumps the epoch twice, then attempts a bump from the original epoch.
func staleBump(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	first := w.Write(p, 1)
	w.Commit()
	oldest := w.Identity()
	for range 2 {
		before := w.Identity()
		if r := w.TryInitAs(before.ID, before.Epoch); !r.OK() {
			r.Stop(t, "InitProducerId with the current epoch")
		}
		t.Expect(w.ID != before.ID || w.Epoch > before.Epoch, p, -1, "an epoch above "+before.String(), w.Identity().String())
	}
	t.Precondition(w.ID != oldest.ID || w.Epoch >= oldest.Epoch+2, "%s after two bumps of %s", w.Identity(), oldest)
	zombie := t.NewUninitializedProducer(w.TransactionalID, harness.DefaultTxnTimeout)
	if !t.WantRejected(p, fmt.Sprintf("InitProducerId with stale %s (current: %s)", oldest, w.Identity()), zombie.TryInitAs(oldest.ID, oldest.Epoch), harness.FencedInitErrors) {
		return
	}
	at := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	t.WantDelivered(p, 0, first, at)
}

// bumpInTransaction bumps the epoch during a transaction. A broker may accept or
// reject the request, but must not leave the transaction open.
func bumpInTransaction(t *harness.T) {
	p := t.NewPartition()
	old := t.NewProducer()
	first := old.Write(p, 1)
	successor := t.NewUninitializedProducer(old.TransactionalID, harness.DefaultTxnTimeout)
	r := successor.TryInitAs(old.ID, old.Epoch)
	switch {
	case r.HasError(harness.FencedInitErrors):
		t.Notef("InitProducerId with the epoch of an open transaction: %s", r)
		successor.Init()
	case !r.OK():
		r.Stop(t, "InitProducerId with the epoch of an open transaction")
	}
	written := successor.Write(p, 1)
	successorID := successor.Identity()
	successor.EndTxn(true)
	l := readLogAfterFencing(t, p, old.Identity(), successorID)
	t.Precondition(len(harness.DataBatches(l, successorID)) == 1, "the log of %s is %s", p, l)
	if wantAbortedBefore(t, l, old.Identity(), successorID) {
		t.TryWaitStable(p)
		t.WantAbortedTxns(t.FetchVisible(p, 0, written), model.AbortedTxn{ProducerID: old.ID, FirstOffset: first})
		t.WantDelivered(p, 0, written)
	}
}
