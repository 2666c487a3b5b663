package abortset

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// manyBatches returns interleaved transactions, each with two data batches and a
// marker. Markers at odd offsets are aborts.
func manyBatches(n, producers int) []Batch {
	batches := make([]Batch, n)
	for i := range batches {
		b := Batch{BaseOffset: int64(i), LastOffset: int64(i), ProducerID: int64(i % producers), Kind: Transactional}
		if i/producers%3 == 2 {
			b.Kind = Commit + Kind(i%2)
		}
		batches[i] = b
	}
	return batches
}

// manyEntries returns one entry per offset in [first, first+n), in descending
// order.
func manyEntries(n, producers int, first int64) []AbortedTransaction {
	list := make([]AbortedTransaction, n)
	for i := range list {
		list[n-1-i] = AbortedTransaction{ProducerID: int64(i % producers), FirstOffset: first + int64(i)}
	}
	return list
}

func TestReuseDoesNotAllocate(t *testing.T) {
	tests := []struct {
		name    string
		batches []Batch
		list    []AbortedTransaction
	}{
		{name: "one producer, no list", batches: manyBatches(100, 1)},
		{name: "many producers, no list", batches: manyBatches(1000, 50)},
		{name: "many producers, entries within the response", batches: manyBatches(1000, 50), list: manyEntries(500, 50, 0)},
		{name: "entries after the last batch", batches: manyBatches(100, 3), list: manyEntries(4000, 3, 1000)},
		{name: "more batches than maxRetained", batches: manyBatches(10_000, 3), list: manyEntries(10, 3, 0)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var r Response
			require.Zero(t, testing.AllocsPerRun(20, func() { r.Judge(test.batches, test.list) }), "Response")

			var s Set
			require.Zero(t, testing.AllocsPerRun(20, func() {
				s.Reset(test.list)
				for _, b := range test.batches {
					s.Judge(b)
				}
			}), "Set")

			var a Audit
			require.Zero(t, testing.AllocsPerRun(20, func() {
				for _, b := range test.batches {
					observeDelivered(&a, b)
				}
			}), "Audit")
		})
	}
}

func TestResponseReleasesLargeBuffers(t *testing.T) {
	var r Response
	r.Judge(manyBatches(10_000, 5000), manyEntries(100_000, 5000, 0))
	require.LessOrEqual(t, cap(r.entries), maxRetained)
	require.LessOrEqual(t, cap(r.producers), maxRetained)
	require.LessOrEqual(t, len(r.index.slots), 2*maxRetained)

	r.Judge(manyBatches(10, 1), manyEntries(1, 1, 0))
	require.LessOrEqual(t, cap(r.links), maxRetained)
	require.LessOrEqual(t, cap(r.verdicts), maxRetained)
	require.LessOrEqual(t, cap(r.anomalies), maxRetained)
}

func TestSetReleasesLargeBuffers(t *testing.T) {
	data := Batch{ProducerID: 1, Kind: Transactional}

	var reset Set
	reset.Reset(manyEntries(100_000, 50_000, 0))
	reset.Judge(data)
	reset.Reset(nil)
	require.LessOrEqual(t, cap(reset.pending), maxRetained)

	var drained Set
	drained.Reset(manyEntries(100_000, 50_000, -200_000))
	require.Equal(t, Drop, drained.Judge(data))
	require.LessOrEqual(t, cap(drained.pending), maxRetained)
	drained.Reset(nil)
	require.Nil(t, drained.aborted)
	require.Equal(t, Deliver, drained.Judge(data))
}

func TestAuditReleasesALargeTable(t *testing.T) {
	for producers, slots := range map[int]int{maxRetained: 2 * maxRetained, maxRetained + 1: 0} {
		var a Audit
		for i := range producers {
			observeDelivered(&a, Batch{BaseOffset: int64(i), LastOffset: int64(i), ProducerID: int64(i), Kind: Transactional})
		}
		a.Clear()
		require.Len(t, a.open.slots, slots)
	}
}

func TestAuditOfSequentialTransactionsStaysSmall(t *testing.T) {
	var a Audit
	for i, b := range manyBatches(30, 1) {
		b.ProducerID = int64(i / 3)
		observeDelivered(&a, b)
	}
	require.Len(t, a.open.slots, 2)
}

func TestAuditShrinksAtAGapAfterAPeak(t *testing.T) {
	var a Audit
	const peak = 1000
	for i := range int64(2 * peak) {
		kind := Transactional
		if i >= peak {
			kind = Commit
		}
		observeDelivered(&a, Batch{BaseOffset: i, LastOffset: i, ProducerID: i % peak, Kind: kind})
	}
	a.Clear()
	require.Greater(t, len(a.open.slots), peak, "an empty table costs nothing to clear")
	for _, offset := range []int64{2 * peak, 2*peak + 2} {
		observeDelivered(&a, Batch{BaseOffset: offset, LastOffset: offset, Kind: Transactional})
	}
	require.Len(t, a.open.slots, 2)
}

func observeDelivered(a *Audit, b Batch) {
	var found [2]Anomaly // on the stack, for the tests that count allocations
	a.ObserveAll(found[:0], []Batch{b}, []Verdict{Deliver})
}
