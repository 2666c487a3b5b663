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
	raceRounds = 50
	raceEnough = 10               // stop once each request has won this often
	raceTime   = 20 * time.Second // doubled while one request has never won

	raceLate  = 2 * time.Millisecond // initial maximum delay of either request
	raceLater = 4                    // multiplies the delay of a request that has always won
)

var familyFInit = []*harness.Case{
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
	gen    harness.ProducerIdentity
	value  [2]int64         // acknowledged offset in each partition
	answer harness.Response // EndTxn response
}

func reinitDuringEnd(t *harness.T) {
	ps, w := t.NewPartitions(2), t.NewProducer()
	var rounds []round
	overlapped, taken, begin := 0, 0, time.Now()
	late := headStarts{raceLate, raceLate}
	for range raceRounds {
		r, heir, overlap := endAgainstTakeover(t, ps, w, len(rounds), late)
		rounds = append(rounds, r)
		if overlap {
			overlapped++
		}
		if r.answer.OK() {
			taken++
		}
		rarer := min(taken, len(rounds)-taken)
		if ran := time.Since(begin); rarer >= raceEnough || rarer > 0 && ran > t.Scale(raceTime) || ran > 2*t.Scale(raceTime) {
			break
		}
		late = late.next(taken, len(rounds))
		w = heir
	}
	t.Notef("%d of %d commits were acknowledged while racing with InitProducerId", taken, len(rounds))
	t.Precondition(overlapped > 0, "EndTxn and InitProducerId did not overlap in any of %d rounds", len(rounds))
	var logs [2]*model.Log
	for k, p := range ps {
		if t.ExpectAs(harness.Live, t.TryWaitStable(p), p, -1, "a marker for every transaction", "the last stable offset stays below the high watermark") {
			t.MarkTxnComplete(p, rounds[0].gen.ID)
		}
		logs[k] = t.WantCommitted(p, 0)
	}
	whole := true
	for _, r := range rounds {
		whole = wantWhole(t, ps, logs, r) && whole
	}
	cause := harness.CausePrecondition
	if err := rounds[len(rounds)-1].answer.Err; err != nil {
		cause = harness.CauseOfError(err)
	}
	// An atomicity violation is conclusive even if the same request won every
	// round.
	t.PreconditionCause(cause, !whole || taken > 0 && taken < len(rounds), "%d of %d commits were acknowledged; the last response was %s",
		taken, len(rounds), rounds[len(rounds)-1].answer)
}

// headStarts holds the maximum delay before each of the racing requests.
type headStarts struct{ end, takeover time.Duration }

// next returns the delays for the next round. It increases the delay of a
// request that has won every round, so that the other can win.
func (h headStarts) next(taken, rounds int) headStarts {
	out := headStarts{raceLate, raceLate}
	if taken == rounds {
		out.end = min(raceLater*h.end, 2*time.Second)
	}
	if taken == 0 {
		out.takeover = min(raceLater*h.takeover, 2*time.Second)
	}
	return out
}

// endAgainstTakeover writes a record to each of two partitions, then races the
// commit against InitProducerId for the same transactional ID.
func endAgainstTakeover(t *harness.T, ps []model.Partition, w *harness.Producer, n int, late headStarts) (r round, heir *harness.Producer, overlap bool) {
	r = round{gen: w.Identity()}
	for k, p := range ps {
		r.value[k] = w.Write(p, 1)
	}
	heir = t.NewUninitializedProducer(w.TransactionalID, harness.DefaultTxnTimeout)
	heir.LaneSuffix = fmt.Sprintf(" %d", n%2) // do not share the old producer's connections
	var ending, taking harness.Interval
	t.Concurrently(
		func() { ending = raced(t, n, late.end, func() { r.answer = w.TryEndTxn(true) }) },
		func() { taking = raced(t, n, late.takeover, heir.Init) },
	)
	return r, heir, ending.Start.Before(taking.End) && taking.Start.Before(ending.End)
}

// raced runs do and returns its start and end times. In two of every three
// rounds it first sleeps for a random delay.
func raced(t *harness.T, n int, atMost time.Duration, do func()) harness.Interval {
	if n%3 > 0 {
		t.Sleep(t.RandomDelay(atMost), "a random delay before the request")
	}
	begin := time.Now()
	do()
	return harness.Interval{Start: begin, End: time.Now()}
}

// wantWhole asserts that a transaction has the same outcome in both partitions,
// and is committed if EndTxn was acknowledged.
func wantWhole(t *harness.T, ps []model.Partition, logs [2]*model.Log, r round) (whole bool) {
	var fates [2]model.TxnOutcome
	for k, l := range logs {
		at, ok := l.Find(r.value[k])
		if !t.ExpectSafe(t.SafetyClass(), ok, ps[k], r.value[k], "the acknowledged record of "+r.gen.String(), "no record at that offset") {
			return false
		}
		fates[k] = l.Outcome(at)
	}
	open := fates[0] == model.Open || fates[1] == model.Open
	whole = t.ExpectTxnEnd(t.SafetyClass(), open, fates[0] == fates[1], ps[0], r.value[0],
		fmt.Sprintf("%s with the same outcome in both partitions", r.gen), fmt.Sprintf("%s, and %s at %d of %s", fates[0], fates[1], r.value[1], ps[1]))
	for k := range ps {
		whole = t.Expect(!r.answer.OK() || fates[k] == model.Committed, ps[k], r.value[k],
			r.gen.String()+" committed, as acknowledged", fates[k].String()) && whole
	}
	return whole
}

// staleBump bumps the epoch twice, then attempts a bump from the original epoch.
func staleBump(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Write(p, 1)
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
	t.WantDelivered(p, 0, 0, at)
}

// bumpInTransaction bumps the epoch during a transaction. A broker may accept or
// reject the request, but must not leave the transaction open.
func bumpInTransaction(t *harness.T) {
	p, old := t.NewPartition(), t.NewProducer()
	first := old.Write(p, 1)
	heir := t.NewUninitializedProducer(old.TransactionalID, harness.DefaultTxnTimeout)
	r := heir.TryInitAs(old.ID, old.Epoch)
	switch {
	case r.HasError(harness.FencedInitErrors):
		t.Notef("InitProducerId with the epoch of an open transaction: %s", r)
		heir.Init()
	case !r.OK():
		r.Stop(t, "InitProducerId with the epoch of an open transaction")
	}
	written := heir.Write(p, 1)
	heirs := heir.Identity()
	heir.EndTxn(true)
	l := awaitSuccession(t, p, old.Identity(), heirs)
	t.Precondition(len(harness.DataBatches(l, heirs)) == 1, "the log of %s is %s", p, l)
	if wantAbortedBefore(t, l, old.Identity(), heirs) {
		t.TryWaitStable(p)
		t.WantAbortedTxns(t.FetchVisible(p, 0, written), model.AbortedTxn{ProducerID: old.ID, FirstOffset: first})
		t.WantDelivered(p, 0, written)
	}
}
