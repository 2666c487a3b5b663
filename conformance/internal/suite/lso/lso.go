// Package lso contains scenario family L, which checks
// the last stable offset.
package lso

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Cases lists the scenarios of family L (last stable offset).
var Cases = slices.Concat(basicCases, longPollCases, advanceCases)

// basicCases lists the scenarios that check the value of the LSO.
var basicCases = []*harness.Case{
	{
		ID: "L-01", Name: "open-pins-lso", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, MarkersOptional: true,
		Requirement:  "the last stable offset is the first offset of an open transaction, and read_committed consumers receive no records at or above it",
		Consequence:  "consumers receive records of a transaction that may still abort",
		Precondition: "a read_uncommitted Fetch returns the open transaction's records",
		Log:          "0..2 plain | 3..4 open",
		KnownBugs:    "Tansu 689: reads were bounded by the log end offset",
		Run:          openTxnBlocksLSO,
	},
	{
		ID: "L-02", Name: "min-of-open", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "the last stable offset is the first offset of the oldest transaction that is still open",
		Consequence:  "consumers receive records of open transactions or wait for transactions that have ended",
		Precondition: "each transaction's marker was in the log before the next check",
		Log:          "0 t1 | 1 t2 | 2 t3 | then t2 commits, t1 aborts and t3 commits, in that order",
		KnownBugs:    "Tansu 0.6.0 and Krabka 0.4.0 keep the last stable offset at the first of several overlapping transactions",
		Run:          oldestTxnBlocksLSO,
	},
	{
		ID: "L-03", Name: "plain-behind-open", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "non-transactional records that follow an open transaction are withheld until it ends, and then delivered",
		Consequence:  "consumers receive records out of order or lose the records that follow a transaction",
		Precondition: "a read_uncommitted Fetch returns the non-transactional records while the transaction is open",
		Log:          "0 open | 1..100 plain",
		Run:          nonTransactionalAfterOpenTxn,
	},
	{
		ID: "L-04", Name: "advance-after-end", Class: harness.Live, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "the last stable offset reaches the high watermark within 10 s after the only open transaction ends",
		Consequence:  "consumers wait for transactions that have already ended",
		Precondition: "the log contains each transaction's marker",
		Log:          "0..1 t1 | 2 commit | 3..4 t2 | 5 abort",
		Run:          advanceAfterEnd,
	},
	{
		ID: "L-05", Name: "listoffsets-isolation", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, MarkersOptional: true,
		Requirement:  "ListOffsets at read_committed returns the last stable offset as the latest offset, and a timestamp lookup finds no record at or above it",
		Consequence:  "end offsets and lag are wrong, and a consumer that reads to the end offset blocks on an open transaction",
		Harm:         harness.HarmOther,
		Precondition: "a read_uncommitted Fetch returns the open transaction's records",
		Log:          "0 | 1 | 2 plain, each a second later | 3..4 open, later still",
		KnownBugs:    "Krabka 0.4.0 returns the high watermark; Tansu 0.6.0 returns too low an offset, and its timestamp lookups find records of open transactions",
		Run:          listOffsetsIsolation,
	},
}

func openTxnBlocksLSO(t *harness.T) {
	p := t.NewPartition()
	plain := t.WriteNonTransactional(p, 3)
	w := t.NewProducer()
	first := w.Write(p, 2)
	end := first + 2
	t.WaitHighWatermark(p, end)
	if !t.WantEventualLSO(p, first) {
		return
	}
	a := t.FetchCommitted(p, 0)
	t.WantNoError(a)
	t.WantLSO(a, first)
	t.WantHighWatermark(a, end)
	t.WantBatchesUpTo(a, first)
	for _, inside := range []int64{first, first + 1} {
		t.WantNoBatches(t.FetchCommitted(p, inside))
	}
	all := t.ReadBatches(p, 0, end)
	t.Precondition(len(all) > 0 && all[len(all)-1].Last == end-1, "a read_uncommitted Fetch of %s did not return both batches", p)
	t.WantBatchesUpTo(t.FetchUncommitted(p, 0), end)
	last := w.Write(p, 1)
	t.WaitHighWatermark(p, last+1)
	t.WantLSO(t.FetchCommitted(p, 0), first)
	w.Commit()
	if t.WantLSOAtHighWatermark(p) {
		t.WantDelivered(p, 0, plain, plain+1, plain+2, first, first+1, last)
	}
}

func oldestTxnBlocksLSO(t *harness.T) {
	p := t.NewPartition()
	t1, t2, t3 := t.NewProducer(), t.NewProducer(), t.NewProducer()
	first := t1.Write(p, 1)
	second := t2.Write(p, 1)
	third := t3.Write(p, 1)
	check := func(lso int64) {
		a := t.FetchCommitted(p, 0)
		t.WantLSO(a, lso)
		t.Expect(a.End() <= lso, p, a.End(), "no batch at or above the LSO", "batches up to "+model.FormatOffsets([]int64{a.End() - 1}))
	}
	t.WaitHighWatermark(p, third+1)
	check(first)
	t2.Commit()
	check(first)
	t1.Abort()
	if !t.WantEventualLSO(p, third) {
		return // the remaining checks would fail the same way, slowly
	}
	check(third)
	t3.Commit()
	if t.WantLSOAtHighWatermark(p) {
		t.WantDelivered(p, 0, second, third)
	}
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 3 && l.LSO() == l.End, "the log of %s is %s", p, l)
}

func nonTransactionalAfterOpenTxn(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	first := w.Write(p, 1)
	written := []int64{first}
	for range 20 {
		base := t.WriteNonTransactional(p, 5)
		written = append(written, harness.OffsetRange(base, base+5)...)
	}
	last := written[len(written)-1]
	t.WaitHighWatermark(p, last+1)
	for _, from := range []int64{first, written[1], written[50], last} {
		a := t.FetchCommitted(p, from)
		t.WantLSO(a, first)
		t.WantNoBatches(a)
	}
	raw := t.ReadBatches(p, 0, last+1)
	t.Precondition(len(raw) > 0 && raw[len(raw)-1].Last == last, "a read_uncommitted Fetch of %s did not return offset %d", p, last)
	w.Commit()
	if t.WantLSOAtHighWatermark(p) {
		t.WantDelivered(p, 0, written...)
	}
}

func advanceAfterEnd(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	slowest := time.Duration(0)
	for _, commit := range []bool{true, false} {
		w.Write(p, 2)
		id := w.ID
		before := t.CountMarkers(p, w.ID)
		w.EndTxn(commit)
		took := t.Stopwatch()
		if !t.TryWaitStable(p) {
			t.PreconditionMet()
			t.Expect(false, p, t.LSO(p), "the last stable offset at the high watermark",
				fmt.Sprintf("LSO below the high watermark %v after the EndTxn response, with %d markers for the transaction in the log", t.Scale(harness.SettleTimeout), t.CountMarkers(p, id)-before))
			return
		}
		slowest = max(slowest, took())
		t.WaitMarker(p, id, before+1)
	}
	t.Notef("the last stable offset reached the high watermark at most %s after the EndTxn response", slowest.Round(time.Millisecond))
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.LSO() == l.End, "the log of %s is %s", p, l)
}

func listOffsetsIsolation(t *harness.T) {
	p := t.NewPartition()
	begin := time.Now().Add(-time.Minute)
	for n := range 3 {
		old := &harness.Producer{T: t, TxnVersion: t.TxnVersion, ID: -1, Epoch: -1, Sequence: map[model.Partition]int32{}}
		old.Timestamp = begin.Add(time.Duration(n) * time.Second)
		old.Write(p, 1)
	}
	w := t.NewProducer()
	w.Timestamp = begin.Add(10 * time.Second)
	first := w.Write(p, 2)
	t.WaitHighWatermark(p, first+2)
	t.Precondition(t.FetchUncommitted(p, first).End() == first+2, "a read_uncommitted Fetch of %s did not return the records at offset %d", p, first)
	if !t.WantEventualLSO(p, first) {
		return
	}
	t.WantListOffset(p, harness.Must, model.ReadUncommitted, harness.LatestTimestamp, first+2)
	t.WantListOffset(p, harness.Must, model.ReadCommitted, harness.LatestTimestamp, t.FetchEndOffsets(p).LastStableOffset)
	t.WantListOffset(p, harness.Must, model.ReadUncommitted, harness.EarliestTimestamp, 0)
	t.WantListOffset(p, harness.Must, model.ReadCommitted, harness.EarliestTimestamp, 0)
	checkTimestampLookups(t, p)
	w.Commit()
	if t.WantLSOAtHighWatermark(p) {
		t.WantListOffset(p, harness.Must, model.ReadCommitted, harness.LatestTimestamp, t.FetchEndOffsets(p).HighWatermark)
	}
}

// checkTimestampLookups checks ListOffsets timestamp lookups. It uses the stored batch
// timestamps because the broker may have overwritten the producer's. The last
// batch must belong to an open transaction.
func checkTimestampLookups(t *harness.T, p model.Partition) {
	raw := t.ReadBatches(p, 0, t.FetchEndOffsets(p).HighWatermark)
	if len(raw) < 2 {
		t.Notef("skipped timestamp lookups because the broker merged the batches")
		return
	}
	before := raw[len(raw)-2]
	open := raw[len(raw)-1]
	at := before.MaxTimestamp + 1
	if found := t.ListOffset(p, model.ReadUncommitted, at); at > open.MaxTimestamp || found != open.Base {
		t.Notef("a timestamp lookup at read_uncommitted returned offset %d, not the open transaction at %d; skipped the read_committed lookups", found, open.Base)
		return
	}
	t.WantListOffset(p, harness.Should, model.ReadCommitted, before.MaxTimestamp, t.ListOffset(p, model.ReadUncommitted, before.MaxTimestamp))
	wantLookupBelowLSO(t, p, at, open.Base, "a timestamp lookup")
	if t.Features().Supports(kmsg.ListOffsets, 7) {
		wantLookupBelowLSO(t, p, harness.MaxTimestamp, open.Base, "a MAX_TIMESTAMP lookup")
	}
}

// wantLookupBelowLSO asserts that a timestamp lookup at read_committed returns no
// offset at or above the LSO. Apache Kafka returns -1.
func wantLookupBelowLSO(t *harness.T, p model.Partition, timestamp, lso int64, what string) {
	got := t.ListOffset(p, model.ReadCommitted, timestamp)
	t.ExpectAs(harness.Should, got < lso, p, got, fmt.Sprintf("%s at read_committed: -1, or an offset below %d", what, lso), fmt.Sprint(got))
}
