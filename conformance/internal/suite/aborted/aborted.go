// Package aborted contains scenario family A, which checks
// the aborted transactions in Fetch responses.
package aborted

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Cases are the scenarios of family A: the list of aborted transactions.
var Cases = []*harness.Case{
	{
		ID: "A-01", Name: "single-abort", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second,
		Requirement:  "an answer at read_committed lists the aborted transaction whose records it holds, and no other",
		Consequence:  "clients hand out records of an aborted transaction, or drop committed ones",
		Precondition: "the log holds a committed run, an aborted one of three records, and a committed one",
		Log:          "0 committed | 1 commit | 2..4 aborted | 5 abort | 6 committed | 7 commit",
		KnownBugs:    "brokers whose list is always empty (Tansu 0.6.0); KoP 1283 and 1856, when the abort came 75 ms after the data",
		Run: func(t *harness.T) {
			for _, delay := range []time.Duration{0, 100 * time.Millisecond} {
				singleAbort(t, delay)
			}
		},
	},
	{
		ID: "A-02", Name: "start-offset-sweep", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second,
		Requirement:  "an entry is listed at every fetch offset up to the last aborted record, and at none after the abort marker",
		Consequence:  "clients that begin inside a transaction hand out aborted records, or drop committed ones",
		Precondition: "the log is as drawn",
		Log:          "0..1 p1 committed | 2 p2 aborted | 3 plain | 4 abort p2 | 5 commit p1",
		Run:          startOffsetSweep,
	},
	{
		ID: "A-03", Name: "same-pid-alternating", Class: harness.Must, Profile: harness.Smoke, Typical: 2 * time.Second,
		Requirement:  "of one producer's transactions exactly the aborted ones are listed, each with its own first offset",
		Consequence:  "clients hand out an aborted transaction of the producer, or drop the committed one after it",
		Precondition: "the log holds the producer's six transactions as they were ended",
		Log:          "one producer: committed | aborted | committed | aborted | aborted | committed, of 1 to 5 records each",
		Run:          alternating,
	},
	{
		ID: "A-04", Name: "interleaved-20", Class: harness.Must, Profile: harness.Standard, Typical: 4 * time.Second,
		Requirement:  "among many transactions that overlap, the list picks exactly the aborted ones, whatever part of the log is read",
		Consequence:  "clients hand out aborted records or drop committed ones wherever several producers write",
		Precondition: "the log holds the batches of 20 producers, of which ten commit and ten abort at the end",
		KnownBugs:    "AutoMQ 754, where the list was cut short",
		Limit:        5 * time.Minute,
		Run:          interleavedMany,
	},
	{
		ID: "A-05", Name: "order-and-duplicates", Class: harness.Should, Profile: harness.Standard, Typical: 4 * time.Second,
		Requirement:  "a long list holds each aborted transaction once, and the entries of one producer ascend",
		Consequence:  "clients that walk the list in its order hand out aborted records, and those that count entries drop a committed transaction",
		Precondition: "the log holds a hundred aborted transactions of two producers",
		KnownBugs:    "lists that were put together from two places, the older part last",
		Limit:        5 * time.Minute,
		Run:          orderAndDuplicates,
	},
	{
		ID: "A-06", Name: "no-stale-entries", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second,
		Requirement:  "after its abort marker a transaction is never listed again",
		Consequence:  "clients drop committed records of that producer until its next abort marker, which may never come",
		Precondition: "the log holds an aborted transaction and fifty committed ones of the same producer after it",
		Log:          "0 aborted | 1 abort | 2 committed | 3 commit | 4 committed | 5 commit | ...",
		Limit:        5 * time.Minute,
		Run:          noStaleEntries,
	},
	{
		ID: "A-07", Name: "many-aborts", Class: harness.Must, Profile: harness.Standard, Typical: 5 * time.Second,
		Requirement:  "a wide answer lists every aborted transaction in it, however many there are",
		Consequence:  "clients hand out the records of those transactions for which the list had no room",
		Precondition: "the log holds at least 200 aborted transactions of one record each, and a committed one",
		KnownBugs:    "lists with a limit, or taken from one segment only",
		Limit:        15 * time.Minute,
		Run:          manyAborts,
	},
	{
		ID: "A-08", Name: "marker-far-ahead", Class: harness.Must, Profile: harness.Standard, Typical: 4 * time.Second,
		Requirement:  "an answer lists an aborted transaction of which it holds data also where the abort marker lies megabytes later",
		Consequence:  "clients with usual limits hand out the records of long aborted transactions",
		Precondition: "answers held data of a transaction whose marker lay more than 4 MB behind their end",
		Log:          "aborted | 1 MB committed | aborted | 1 MB committed | ... | abort",
		KnownBugs:    "AutoMQ 754; Redpanda 3001, 3115, 5381 and 7819: the list came from the wrong place; kfake of 2026-09, where a request's MaxBytes ends the answer",
		Limit:        2 * time.Minute,
		Run:          markerFarAhead,
	},
	{
		ID: "A-09", Name: "window-inside-only", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second,
		Requirement:  "an answer from inside an aborted transaction, without data of it, gives all committed records there; the entry may be listed",
		Consequence:  "clients drop records of other producers that lie between the first record and the marker of an aborted transaction",
		Precondition: "answers began after the transaction's only batch and ended before its marker",
		Log:          "aborted | 1 MB committed and plain | abort",
		KnownBugs:    "brokers that filter what they answer and took too much (Bufstream 0.1.0)",
		Run:          windowInsideOnly,
	},
	{
		ID: "A-10", Name: "abort-under-concurrent-read", Class: harness.Must, Profile: harness.Standard, Typical: 5 * time.Second,
		Requirement:  "readers that follow the lists while transactions end get no aborted record, none before its commit was sent, and all committed ones",
		Consequence:  "applications act on records that were never committed, or miss committed ones, whenever they keep up with the producers",
		Precondition: "readers had answers with data while transactions were being ended",
		KnownBugs:    "Redpanda 10671 and 21.10.1; lists that were ready only some time after the abort",
		Limit:        3 * time.Minute,
		Run:          concurrentReads,
	},
}

func singleAbort(t *harness.T, delay time.Duration) {
	b := t.NewExpectedLog()
	w := b.NewProducer()
	w.WriteTxn(true, 1)
	first := w.Write(3)
	if delay > 0 {
		t.Sleep(delay, "the abort")
		open := t.FetchVisible(b.Partition, 0, 0)
		t.Expect(open.End() <= first, b.Partition, first, fmt.Sprintf("%s: nothing from %d on, where a transaction is open", open.DescribeRequest(), first),
			fmt.Sprintf("batches up to %d", open.End()))
	}
	w.Abort()
	w.WriteTxn(true, 1)
	t.WaitStable(b.Partition)
	b.WantDelivered(0, harness.FetchSpec{})
	l := b.VerifyLog()
	b.WantFetch(shownOf(t, l, 0), l)
}

func startOffsetSweep(t *harness.T) {
	l := t.WriteInterleavedLog()
	log := t.ReadLog(l.Partition)
	visible := []int64{0, 1, 3}
	listed := 0
	for from := range int64(7) {
		a := shownOf(t, log, from)
		t.WantValidAbortedTxns(a, log)
		if from > 2 {
			listed += len(a.AbortedTxns)
		}
		for len(visible) > 0 && visible[0] < from {
			visible = visible[1:]
		}
		t.WantDelivered(l.Partition, from, visible...)
	}
	t.Notef("between the last record of an aborted transaction and its marker, %d of 2 fetch offsets list it", listed)
}

// alternating reads one producer's transactions from every offset.
func alternating(t *harness.T) {
	b := t.NewExpectedLog()
	w := b.NewProducer()
	for i, commit := range []bool{true, false, true, false, false, true} {
		sizes := []int{1 + t.Rand.IntN(3)}
		if i%2 == 1 {
			sizes = append(sizes, 1+t.Rand.IntN(2)) // a second batch
		}
		w.WriteTxn(commit, sizes...)
	}
	t.WaitStable(b.Partition)
	b.WantDelivered(0, harness.FetchSpec{})
	l := b.VerifyLog()
	for from := range l.End {
		b.WantFetch(shownOf(t, l, from), l)
	}
}

// Sizes of A-04.
const (
	interleavedProducers = 20
	interleavedSteps     = 160
)

// interleavedMany lets producers write and end at random; in the end each has
// a transaction open, which every other one aborts.
func interleavedMany(t *harness.T) {
	b := t.NewExpectedLog()
	authors := b.NewProducers(interleavedProducers)
	for range interleavedSteps {
		w := authors[t.Rand.IntN(len(authors))]
		switch k := t.Rand.IntN(10); {
		case k == 0:
			b.WriteNonTransactional(1 + t.Rand.IntN(2))
		case k < 8 || w.OpenTxn == nil:
			w.Write(1 + t.Rand.IntN(3))
		default:
			w.FinishNoWait(t.Rand.IntN(2) == 0)
		}
	}
	for _, w := range authors {
		w.Write(1)
	}
	for i, w := range authors {
		w.FinishNoWait(i%2 == 0)
	}
	b.WaitMarkers(authors...)
	b.WantDelivered(0, harness.FetchSpec{})
	l := b.VerifyLog()
	b.WantAllFetches(l, 0, harness.FetchSpec{})
	b.WantAllFetches(l, 0, harness.FetchSpec{PartitionMaxBytes: 400})
	for range interleavedProducers {
		b.WantFetch(shownOf(t, l, t.Rand.Int64N(l.End)), l)
	}
}

// orderAndDuplicates looks at the order inside long lists of two producers.
func orderAndDuplicates(t *harness.T) {
	const aborts = 50 // of each producer
	b := t.NewExpectedLog()
	authors := b.NewProducers(2)
	for i := range 2 * aborts {
		w := authors[i%2]
		w.Write(1 + i%3)
		if i%2 == 1 { // the two overlap, and end in the order of their begin or against it
			authors[i/2%2].FinishNoWait(false)
			authors[1-i/2%2].FinishNoWait(false)
		}
	}
	b.WaitMarkers(authors...)
	b.WriteNonTransactional(1) // so that there is something to give at each offset
	t.WaitStable(b.Partition)
	l := b.VerifyLog()
	for _, from := range []int64{0, l.End / 4, l.End / 2, l.End - 4} {
		a := shownOf(t, l, from)
		t.WantValidAbortedTxnsAs(harness.Must, a, l) // readers cannot bear a missing entry, or one twice
		wantAscending(t, a)
	}
}

// wantAscending asserts that the entries of each producer ascend.
func wantAscending(t *harness.T, a harness.FetchResult) {
	last := map[int64]int64{}
	for i, e := range a.AbortedTxns {
		if before, ok := last[e.ProducerID]; ok && e.FirstOffset < before {
			t.Expect(false, a.Partition, e.FirstOffset, fmt.Sprintf("%s: entries of pid %d ascend", a.DescribeRequest(), e.ProducerID),
				fmt.Sprintf("entry %d of %d is %s, after first offset %d", i+1, len(a.AbortedTxns), e, before))
			return
		}
		last[e.ProducerID] = e.FirstOffset
	}
}

// noStaleEntries reads from every offset behind an aborted transaction.
func noStaleEntries(t *harness.T) {
	b := t.NewExpectedLog()
	w := b.NewProducer()
	w.WriteTxn(false, 1)
	for range 50 {
		w.Write(1)
		w.FinishNoWait(true)
	}
	b.WaitMarkers(w)
	b.WantDelivered(0, harness.FetchSpec{})
	l := b.VerifyLog()
	for from := l.Transactions[0].Marker + 1; from < l.End; from++ {
		b.WantFetch(shownOf(t, l, from), l)
	}
}

// shownOf is shown of a log. Where that has no record to give, what comes after a
// longer wait counts: brokers may keep markers to themselves.
func shownOf(t *harness.T, l *model.Log, offset int64) harness.FetchResult {
	for i := l.Search(offset); i < len(l.Batches); i++ {
		if fate := l.Outcome(i); fate == model.NonTransactional || fate == model.Committed {
			return t.FetchVisible(l.Partition, offset, max(offset, l.Batches[i].Base))
		}
	}
	a := t.FetchCommitted(l.Partition, offset)
	if len(a.Batches) == 0 && a.ErrorCode == 0 && offset < a.LastStableOffset {
		a = t.Fetch(l.Partition, offset, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: harness.LongMaxWait})
	}
	return a
}
