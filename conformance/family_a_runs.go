package conformance

import "fmt"

// alternating reads one producer's transactions from every offset.
func alternating(t *T) {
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
	b.WantDelivered(0, FetchSpec{})
	l := b.VerifyLog()
	for from := range l.End {
		b.WantFetch(t.shownOf(l, from), l)
	}
}

// Sizes of A-04.
const (
	interleavedProducers = 20
	interleavedSteps     = 160
)

// interleavedMany lets producers write and end at random; in the end each has
// a transaction open, which every other one aborts.
func interleavedMany(t *T) {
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
	b.WantDelivered(0, FetchSpec{})
	l := b.VerifyLog()
	b.WantAllFetches(l, 0, FetchSpec{})
	b.WantAllFetches(l, 0, FetchSpec{PartitionMaxBytes: 400})
	for range interleavedProducers {
		b.WantFetch(t.shownOf(l, t.Rand.Int64N(l.End)), l)
	}
}

// orderAndDuplicates looks at the order inside long lists of two producers.
func orderAndDuplicates(t *T) {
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
		a := t.shownOf(l, from)
		t.WantValidAbortedTxnsAs(Must, a, l) // readers cannot bear a missing entry, or one twice
		t.wantAscending(a)
	}
}

// wantAscending asserts that the entries of each producer ascend.
func (t *T) wantAscending(a FetchResult) {
	last := map[int64]int64{}
	for i, e := range a.List {
		if before, ok := last[e.ProducerID]; ok && e.FirstOffset < before {
			t.Expect(false, a.Partition, e.FirstOffset, fmt.Sprintf("%s: entries of pid %d ascend", a.DescribeRequest(), e.ProducerID),
				fmt.Sprintf("entry %d of %d is %s, after first offset %d", i+1, len(a.List), e, before))
			return
		}
		last[e.ProducerID] = e.FirstOffset
	}
}

// noStaleEntries reads from every offset behind an aborted transaction.
func noStaleEntries(t *T) {
	b := t.NewExpectedLog()
	w := b.NewProducer()
	w.WriteTxn(false, 1)
	for range 50 {
		w.Write(1)
		w.FinishNoWait(true)
	}
	b.WaitMarkers(w)
	b.WantDelivered(0, FetchSpec{})
	l := b.VerifyLog()
	for from := l.Runs[0].Marker + 1; from < l.End; from++ {
		b.WantFetch(t.shownOf(l, from), l)
	}
}
