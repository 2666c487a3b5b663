// Package timeout contains scenario family T, which checks
// transaction timeouts.
package timeout

import (
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Cases are the scenarios of family T: transaction timeouts.
var Cases = []*harness.Case{
	{
		ID: "T-01", Name: "coordinator-timeout-abort", Class: harness.Live, Profile: harness.Standard, Typical: 12 * time.Second, Limit: 2 * time.Minute,
		Requirement:  "an idle producer's transaction is aborted within 20 s of its timeout, or within the coordinator's reported cleanup interval",
		Consequence:  "one crashed producer blocks all read_committed consumers indefinitely",
		Precondition: "the last stable offset was the transaction's first offset before the timeout expired",
		Log:          "0 open | 1 abort, by the coordinator",
		KnownBugs:    "Tansu 0.6.0: transactions never time out",
		Exclusive:    true, Run: timeoutAborts,
	},
	{
		ID: "T-02", Name: "late-end-rejected", Class: harness.Must, Profile: harness.Standard, Typical: 12 * time.Second, Limit: 2 * time.Minute,
		Requirement:  "a producer can neither commit nor write to a transaction that was aborted on timeout",
		Consequence:  "an application believes it committed records that no consumer will see",
		Precondition: "the abort marker was in the log before the producer sent EndTxn and Produce",
		Log:          "0 written | 1 abort, by the coordinator | rejected: EndTxn and Produce",
		Exclusive:    true, Run: lateEndRejected,
	},
	{
		ID: "T-03", Name: "timeout-validation", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "InitProducerId rejects a transaction timeout that is not positive or exceeds the cluster's maximum",
		Consequence:  "one misconfigured producer can keep a transaction open and block consumers indefinitely",
		Precondition: "the cluster responded to both requests",
		Run:          invalidTimeouts,
	},
	{
		ID: "T-04", Name: "not-too-early", Class: harness.Must, Profile: harness.Standard, Typical: 9 * time.Second, Limit: 2 * time.Minute, MarkersOptional: true,
		Requirement:  "a transaction can be committed until its timeout expires",
		Consequence:  "slow but correct producers lose their transactions",
		Harm:         harness.HarmOther,
		Precondition: "the transaction was open for 8 s, and the EndTxn response arrived within the 30 s timeout",
		Log:          "0 open for 8 s | 1 commit",
		Exclusive:    true, Run: notTooEarly,
	},
	{
		ID: "T-05", Name: "timeout-multi-partition", Class: harness.Must, Profile: harness.Standard, Typical: 12 * time.Second, Limit: 2 * time.Minute,
		Requirement:  "a transaction that times out is aborted in all of its partitions",
		Consequence:  "a transaction is partially visible, or consumers of one partition block indefinitely",
		Precondition: "the first abort marker appeared after the timeout expired",
		Log:          "six partitions: 0 written | 1 abort, by the coordinator",
		Exclusive:    true, Run: timeoutAbortsAllPartitions,
	},
}

func timeoutAborts(t *harness.T) {
	ps, w := openIdleTxn(t, 1, t.Scale(harness.ShortTxnTimeout))
	p := ps[0]
	first := w.LastWritten(p)
	held := t.FetchCommitted(p, 0)
	t.Precondition(t.SameOffset(p, held.LastStableOffset, first) && held.HighWatermark > first, "%s: LSO %d, HW %d", held.DescribeRequest(), held.LastStableOffset, held.HighWatermark)
	var a harness.FetchResult
	late := t.WaitTxnTimeout(w, w.TxnStart, func() bool {
		a = t.Fetch(p, first, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Second})
		return a.End() > first
	})
	if !t.Expect(late == "", p, first, "an abort marker by "+late,
		fmt.Sprintf("LSO %d, HW %d after %v", a.LastStableOffset, a.HighWatermark, time.Since(w.TxnStart).Round(time.Millisecond))) {
		return
	}
	t.Notef("the last stable offset advanced %v after the transaction began (timeout %v)", time.Since(w.TxnStart).Round(100*time.Millisecond), w.TxnTimeout)
	t.MarkTxnEnding(w.TransactionalID)
	t.WaitMarker(p, w.ID, 1)
	t.WantEventuallyStable(p)
	l := t.ReadLog(p)
	t.WantTxnOutcome(l, w.Identity(), model.Aborted)
	for _, r := range l.Transactions {
		t.Notef("the abort marker's epoch is %+d relative to the transaction's data", r.MarkerEpoch-r.Epoch)
	}
	t.WantAbortedTxns(t.FetchCommitted(p, first), model.AbortedTxn{ProducerID: w.ID, FirstOffset: first})
	t.WantDelivered(p, 0)
}

func lateEndRejected(t *harness.T) {
	ps, w := openIdleTxn(t, 1, t.Scale(harness.ShortTxnTimeout))
	p := ps[0]
	t.WaitTimeoutAbort(w)
	t.TryWaitStable(p)
	high := t.HighWatermark(p)
	late := w.Identity()
	t.Precondition(high > w.LastWritten(p)+1, "the log of %s ends at %d", p, high)
	if !t.WantRejected(p, "EndTxn for a timed-out transaction", w.TryEndTxn(true), harness.FencedEndTxnErrors) {
		return
	}
	t.WantRejected(p, "Produce for a timed-out transaction", w.TryWrite(p, 1), harness.FencedProduceErrors)
	t.WantLogEnd(p, high, "the producer's late requests")
	t.WantTxnOutcome(t.ReadLog(p), late, model.Aborted)
	if t.WantEventuallyStable(p) {
		t.WantDelivered(p, 0)
	}
}

func invalidTimeouts(t *harness.T) {
	id := t.NewTransactionalID()
	responded := true
	initWithTimeout := func(millis int64) harness.Response {
		w := t.NewUninitializedProducer(id, time.Duration(millis)*time.Millisecond)
		w.ExactTimeout = true
		r := w.TryInit()
		responded = responded && r.Err == nil
		return r
	}
	wantRejected := func(millis int64, r harness.Response) {
		t.WantRejected(model.Partition{}, fmt.Sprintf("InitProducerId with a timeout of %d ms", millis), r, []*kerr.Error{kerr.InvalidTransactionTimeout})
	}
	switch allowed, known, _ := t.BrokerConfig(t.Coordinator(id, wire.TxnCoordinator), "transaction.max.timeout.ms"); {
	case known && allowed >= math.MaxInt32:
		t.Notef("transaction.max.timeout.ms is %d, so no timeout can exceed it", allowed)
	case known:
		t.Notef("transaction.max.timeout.ms is %d", allowed)
		wantRejected(allowed+1, initWithTimeout(allowed+1))
	default:
		if r := initWithTimeout(math.MaxInt32); r.OK() { // the unknown maximum may allow this
			t.Notef("transaction.max.timeout.ms is unknown, and a timeout of %d ms was accepted", math.MaxInt32)
		} else {
			wantRejected(math.MaxInt32, r)
		}
	}
	wantRejected(0, initWithTimeout(0))
	t.PreconditionCause(harness.CauseUnavailable, responded, "no response")
}

// T-04's transaction timeout, and the time for which its transaction stays open.
const (
	longTimeout = 30 * time.Second
	heldOpen    = 8 * time.Second
)

func notTooEarly(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducerWithID(t.NewTransactionalID(), t.Scale(longTimeout))
	first := w.Write(p, 1)
	gen := w.Identity()
	for time.Since(w.TxnStart) < heldOpen {
		t.Sleep(heldOpen/16, "the transaction to age")
		marked := t.CountMarkers(p, w.ID) > 0
		age := time.Since(w.TxnStart)
		if !withinTimeout(w, age) || !t.Expect(!marked, p, first, fmt.Sprintf("no marker before the timeout of %v", w.TxnTimeout),
			fmt.Sprintf("a marker within %v", age.Round(time.Millisecond))) {
			return
		}
	}
	began := w.TxnStart
	r := w.TryEndTxn(true)
	if !withinTimeout(w, time.Since(began)) {
		return
	}
	if !t.WantAccepted(p, fmt.Sprintf("EndTxn after %v with a transaction timeout of %v", time.Since(began).Round(time.Millisecond), w.TxnTimeout), r, harness.FencedEndTxnErrors) {
		return
	}
	t.WaitMarker(p, gen.ID, 1)
	t.TryWaitStable(p)
	t.WantTxnOutcome(t.ReadLog(p), gen, model.Committed)
	t.WantDelivered(p, 0, first)
}

// withinTimeout checks the precondition of T-04. The result is inconclusive if
// the machine is so slow that the transaction timeout expires.
func withinTimeout(w *harness.Producer, age time.Duration) bool {
	if age >= w.TxnTimeout {
		w.T.MarkOverdue()
	}
	w.T.Precondition(age < w.TxnTimeout, "the transaction was %v old", age.Round(time.Millisecond))
	return age < w.TxnTimeout
}

func timeoutAbortsAllPartitions(t *harness.T) {
	ps, w := openIdleTxn(t, 6, t.Scale(2*harness.ShortTxnTimeout))
	gen := w.Identity()
	t.WaitTimeoutAbort(w)
	for _, p := range ps {
		t.WantTxnOutcome(t.ReadLog(p), gen, model.Aborted)
	}
	for _, p := range ps {
		if !t.WantEventuallyStable(p) {
			return // avoid waiting for the same failure on every partition
		}
		t.WantDelivered(p, 0)
	}
}

// openIdleTxn creates a topic and opens a transaction with one record in each
// partition. If the transaction times out during the writes, as it can on a slow
// machine, openIdleTxn starts over with a longer timeout.
func openIdleTxn(t *harness.T, partitions int32, timeout time.Duration) ([]model.Partition, *harness.Producer) {
	for {
		ps := t.NewPartitions(partitions)
		w := t.NewProducerWithID(t.NewTransactionalID(), timeout)
		if w.WriteUnlessTimedOut(ps...) {
			return ps, w
		}
		timeout *= 4
	}
}
