// Package describe contains scenario family D, which checks
// the APIs that describe transactions (KIP-664).
package describe

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Cases lists the scenarios of family D.
var Cases = []*harness.Case{
	{
		ID: "D-01", Name: "describe-producers", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "DescribeProducers reports the first offset of an open transaction, which equals the LSO, and reports no transaction once it has ended",
		Consequence:  "operators cannot locate the transaction that blocks consumers",
		Precondition: "read_uncommitted shows the open transaction's records",
		Log:          "0..6 plain | 7..8 committed | 9 commit",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeProducers, 0)},
		Run:          checkDescribeProducers,
	},
	{
		ID: "D-02", Name: "describe-transaction", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "DescribeTransactions reports an open transaction as Ongoing, with its partitions and start time, and afterwards reports its outcome or Empty",
		Consequence:  "operators cannot determine which producer blocks consumers, or since when",
		Precondition: "all writes of the transaction were acknowledged",
		Log:          "in 3 of 4 partitions: 0 committed | 1 commit | 2 aborted | 3 abort",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeTransactions, 0)},
		Run:          checkDescribeTransactions,
	},
	{
		ID: "D-03", Name: "list-transactions", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "ListTransactions filters by state, producer ID, duration and pattern",
		Consequence:  "tools that search for hanging transactions miss them or report the wrong ones",
		Precondition: "all three transactional IDs are listed by their producer IDs",
		Log:          "0 committed | 1 commit | 2 open",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.ListTransactions, 0)},
		Run:          checkListTransactions,
	},
	{
		ID: "D-04", Name: "pinned-implies-explained", Class: harness.Live, Profile: harness.Standard, Typical: time.Second, Limit: 90 * time.Second,
		Requirement:  "an LSO below the high watermark corresponds to a transaction that the cluster reports, or advances within 45 s",
		Consequence:  "a hanging transaction blocks consumers indefinitely and cannot be traced to a producer",
		Precondition: "the last stable offset was below the high watermark",
		Log:          "0 plain | 1 open, then committed | 2 open, then fenced",
		KnownBugs:    "hanging transactions before KIP-890",
		Requires:     []harness.Prerequisite{harness.RequiresAPI(kmsg.DescribeProducers, 0), harness.RequiresAPI(kmsg.DescribeTransactions, 0)},
		TxnVersions:  harness.NewestTV,
		Run:          checkBlockedLSO,
	},
}

// checkDescribeProducers checks DescribeProducers before and after a commit.
func checkDescribeProducers(t *harness.T) {
	p := t.NewPartition()
	t.WriteNonTransactional(p, 7)
	w := t.NewProducer()
	first := w.Write(p, 2)
	id := w.ID
	lso := t.FetchCommitted(p, 0).LastStableOffset
	all := t.FetchUncommitted(p, 0)
	t.Precondition(all.End() == first+2, "read_uncommitted of %s ends at %d", p, all.End())
	a := t.ActiveProducer(p, id)
	if t.Expect(a != nil, p, first, fmt.Sprintf("pid %d in DescribeProducers", id), "not listed") {
		t.Expect(t.SameOffset(p, a.CurrentTxnStartOffset, first) && t.SameOffset(p, lso, first), p, first,
			fmt.Sprintf("transaction start offset and LSO both %d", first),
			fmt.Sprintf("start offset %d, LSO %d", a.CurrentTxnStartOffset, lso))
		t.Expect(a.ProducerEpoch == int32(w.Epoch), p, first, fmt.Sprintf("producer epoch %d", w.Epoch), fmt.Sprint(a.ProducerEpoch))
		t.Notef("%s: for an open transaction with two records, DescribeProducers returns last sequence %d, coordinator epoch %d", t.TxnVersion, a.LastSequence, a.CoordinatorEpoch)
	}
	w.Commit()
	t.WantEventuallyStable(p)
	a = t.ActiveProducer(p, id)
	if a != nil {
		t.Expect(a.CurrentTxnStartOffset < 0, p, a.CurrentTxnStartOffset, "no open transaction after the commit",
			fmt.Sprintf("an open transaction starting at %d", a.CurrentTxnStartOffset))
	}
}

// checkDescribeTransactions checks DescribeTransactions before and after a commit
// and an abort.
func checkDescribeTransactions(t *harness.T) {
	ps := t.NewPartitions(4)
	w := t.NewProducer()
	for _, commit := range []bool{true, false} {
		for _, p := range ps[:3] {
			w.Write(p, 1)
		}
		t.PreconditionMet()
		wantOngoing(w, ps[:3])
		w.Finish(commit)
		wantEnded(w, ps[0], commit)
	}
}

// wantOngoing asserts that the coordinator describes w's open transaction
// correctly.
func wantOngoing(w *harness.Producer, inside []model.Partition) {
	t, at := w.T, inside[0]
	s := describeTransaction(t, w.TransactionalID)
	t.Expect(s.State == stateOngoing, at, -1, "state Ongoing", s.State)
	t.Expect(s.ProducerID == w.ID && s.ProducerEpoch == w.Epoch, at, -1,
		fmt.Sprintf("pid %d/%d", w.ID, w.Epoch), fmt.Sprintf("pid %d/%d", s.ProducerID, s.ProducerEpoch))
	t.Expect(time.Duration(s.TimeoutMillis)*time.Millisecond == w.TxnTimeout, at, -1,
		fmt.Sprintf("a timeout of %s", w.TxnTimeout), fmt.Sprintf("%d ms", s.TimeoutMillis))
	t.Expect(s.StartTimestamp > 0, at, -1, "a start timestamp", fmt.Sprint(s.StartTimestamp))
	var got []int32
	for _, topic := range s.Topics {
		if topic.Topic == at.Topic {
			got = append(got, topic.Partitions...)
		}
	}
	slices.Sort(got)
	var want []int32
	for _, p := range inside {
		want = append(want, p.Index)
	}
	t.Expect(slices.Equal(got, want) && len(s.Topics) == 1, at, -1, fmt.Sprintf("partitions %v", want),
		fmt.Sprintf("%v, in %d topics", got, len(s.Topics)))
}

// wantEnded asserts that the coordinator eventually reports the transaction's
// outcome or the state Empty.
func wantEnded(w *harness.Producer, p model.Partition, commit bool) {
	complete := "CompleteAbort"
	if commit {
		complete = "CompleteCommit"
	}
	state := ""
	ok := w.T.WaitUntil(w.T.Scale(harness.SettleTimeout), "the state of "+w.TransactionalID, func() bool {
		state = describeTransaction(w.T, w.TransactionalID).State
		return state == complete || state == stateEmpty
	})
	w.T.Expect(ok, p, -1, "state "+complete+" or Empty after the markers", state)
	w.T.NoteOnce(fmt.Sprintf("%s: a completed transaction has state %s", w.T.TxnVersion, state))
}

// unexplainedLSOTimeout limits how long the LSO may stay below the high watermark without a
// matching transaction. A marker write can wait 30 s for replicas.
const unexplainedLSOTimeout = 45 * time.Second

// checkBlockedLSO blocks the LSO twice, releasing it first with a commit and then
// by fencing the producer.
func checkBlockedLSO(t *harness.T) {
	p := t.NewPartition()
	name := t.NewTransactionalID()
	t.WriteNonTransactional(p, 1)
	w := t.NewProducerWithID(name, harness.DefaultTxnTimeout)
	for _, end := range []func(){w.Commit, func() { t.NewProducerWithID(name, harness.DefaultTxnTimeout) }} {
		w.Write(p, 1)
		lso := t.LSO(p)
		high := t.HighWatermark(p)
		t.Precondition(lso < high, "the last stable offset of %s is at the high watermark %d", p, high)
		wantLSOExplained(t, p, name, unexplainedLSOTimeout)
		end()
		t.WaitUntil(t.Scale(unexplainedLSOTimeout), "the last stable offset of "+p.String(), func() bool { return t.LSO(p) == t.HighWatermark(p) })
		wantLSOExplained(t, p, name, harness.PropagationTimeout) // the LSO has had its time
	}
}

// wantLSOExplained asserts that the LSO equals the high watermark or the first
// offset of a transaction. That transaction must either be reported as open for
// the given transactional ID or have its marker in the log.
func wantLSOExplained(t *harness.T, p model.Partition, name string, timeout time.Duration) {
	observed := ""
	ok := t.WaitUntil(t.Scale(timeout), "a transaction that accounts for the LSO of "+p.String(), func() bool {
		lso := t.LSO(p)
		high := t.HighWatermark(p)
		s := describeTransaction(t, name)
		observed = fmt.Sprintf("LSO %d, HW %d, %s is %s with pid %d", lso, high, name, s.State, s.ProducerID)
		if lso >= high {
			return true
		}
		reportedOpen := openTxnStartsAt(t, p, lso, s.ProducerID) && s.unfinished()
		return reportedOpen || txnHasMarker(t, p, lso)
	})
	if !t.Expect(ok, p, t.LSO(p), "a transaction that begins at the last stable offset", observed) {
		t.Stop(harness.Fail, "the LSO does not advance, and no reported transaction accounts for it")
	}
}

// openTxnStartsAt reports whether the leader lists an open transaction for producer id
// that starts at offset. A start below the log start offset is clamped to it.
func openTxnStartsAt(t *harness.T, p model.Partition, offset, id int64) bool {
	a := t.ActiveProducer(p, id)
	if a == nil || a.CurrentTxnStartOffset < 0 {
		return false
	}
	start := max(a.CurrentTxnStartOffset, t.ListOffset(p, model.ReadUncommitted, harness.EarliestTimestamp))
	return t.SameOffset(p, min(start, offset), max(start, offset)) // either may name a fence
}

// txnHasMarker reports whether the transaction that begins at an offset has its
// marker in the log.
func txnHasMarker(t *harness.T, p model.Partition, offset int64) bool {
	for _, r := range t.ReadLog(p).Transactions {
		if r.Marker >= 0 && t.SameOffset(p, offset, r.First) {
			return true
		}
	}
	return false
}

// checkListTransactions applies each ListTransactions filter to three transactional
// IDs in different states.
func checkListTransactions(t *harness.T) {
	p := t.NewPartition()
	ended, idle, open := t.NewProducer(), t.NewProducer(), t.NewProducer()
	endedID := ended.ID
	ended.Write(p, 1)
	ended.Commit()
	open.Write(p, 1)
	t.PreconditionMet()
	list := func(filterDesc string, f transactionFilter, want ...*harness.Producer) {
		wantInTransactionList(t, p, filterDesc, listTransactions(t, f), want...)
	}
	list("three producer IDs", transactionFilter{ids: []int64{endedID, idle.ID, open.ID}}, ended, idle, open)
	list("one producer ID", transactionFilter{ids: []int64{open.ID}}, open)
	list("state Ongoing", transactionFilter{states: []string{stateOngoing}}, open)
	t.WaitUntil(t.Scale(harness.SettleTimeout), "the end of a transaction", func() bool { return !txnUnfinished(t, ended) })
	list("states Empty and CompleteCommit", transactionFilter{states: []string{stateEmpty, stateCompleteCommit}}, ended, idle)
	list("a state and a producer ID that match different transactions", transactionFilter{states: []string{stateOngoing}, ids: []int64{idle.ID}})
	if t.Features().Supports(kmsg.ListTransactions, 1) {
		t.Sleep(2*shortDuration, "a transaction older than the duration filter")
		list("Ongoing for longer than 20 ms", transactionFilter{states: []string{stateOngoing}, minDuration: shortDuration}, open)
		list("Ongoing for longer than an hour", transactionFilter{states: []string{stateOngoing}, minDuration: time.Hour})
	}
	if t.Features().Supports(kmsg.ListTransactions, 2) {
		list("a pattern that matches one ID", transactionFilter{pattern: regexp.QuoteMeta(idle.TransactionalID)}, idle)
		list("a prefix pattern that matches all IDs", transactionFilter{pattern: regexp.QuoteMeta(t.TransactionalIDPrefix()) + ".*"}, ended, idle, open)
	}
	open.Abort()
}

// shortDuration is a duration filter that an open transaction quickly exceeds.
const shortDuration = 20 * time.Millisecond

func txnUnfinished(t *harness.T, w *harness.Producer) bool {
	return t.Features().Supports(kmsg.DescribeTransactions, 0) && describeTransaction(t, w.TransactionalID).unfinished()
}

// wantInTransactionList asserts that got contains exactly the transactional IDs
// of the producers in want.
func wantInTransactionList(t *harness.T, p model.Partition, filterDesc string, got map[string]string, want ...*harness.Producer) {
	var names []string
	for _, w := range want {
		names = append(names, w.TransactionalID)
	}
	slices.Sort(names)
	t.Expect(slices.Equal(slices.Sorted(maps.Keys(got)), names), p, -1,
		fmt.Sprintf("ListTransactions by %s: %v", filterDesc, names), fmt.Sprint(got))
}
