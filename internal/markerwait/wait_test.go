package markerwait_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// modelTxn is a transaction of a modelLog.
type modelTxn struct {
	producer, first, marker int64
	epoch                   int16
	aborted                 bool
}

// modelEntry is a batch of one offset: a record, or the marker of txn.
type modelEntry struct {
	offset  int64
	txn     *modelTxn // nil outside transactions
	emptied bool
}

func (e modelEntry) isMarker() bool { return e.txn != nil && e.txn.marker == e.offset }

func (e modelEntry) visible() bool {
	return !e.emptied && !e.isMarker() && (e.txn == nil || !e.txn.aborted)
}

// modelLog is a healthy replica, which the cleaner may change between two responses.
type modelLog []modelEntry

// drawModelLog draws overlapping transactions that all end. With bumps, it has the epochs of transaction version 2.
func drawModelLog(r *rand.Rand, batches int, producers int64, bumps bool) (l modelLog) {
	open, epochs, length := map[int64]*modelTxn{}, map[int64]int16{}, 2+r.IntN(8)
	for len(l) < batches || len(open) > 0 {
		offset, id := int64(len(l)), r.Int64N(producers)
		switch t := open[id]; {
		case t != nil && (r.IntN(length) == 0 || len(l) >= batches):
			t.marker = offset
			l = append(l, modelEntry{offset: offset, txn: t})
			delete(open, id)
		case len(l) >= batches:
		case r.IntN(8) == 0:
			l = append(l, modelEntry{offset: offset})
		case t != nil:
			l = append(l, modelEntry{offset: offset, txn: t})
		default:
			if bumps {
				epochs[id]++
			}
			open[id] = &modelTxn{producer: id, first: offset, marker: -1, epoch: epochs[id], aborted: r.IntN(2) == 0}
			l = append(l, modelEntry{offset: offset, txn: open[id]})
		}
	}
	return append(l, modelEntry{offset: int64(len(l))})
}

// clean removes or empties the records of a transaction, or some of them. The marker can follow once none is left.
func (l modelLog) clean(r *rand.Rand) modelLog {
	t, all, left := l[r.IntN(len(l))].txn, r.IntN(2) == 0, false
	var out modelLog
	for i, e := range l {
		if e.txn == t && i < len(l)-1 && (all || r.IntN(2) == 0) && (!e.isMarker() || !left) {
			if r.IntN(3) > 0 {
				continue
			}
			e.emptied = true
		}
		left = left || (e.txn == t && !e.emptied)
		out = append(out, e)
	}
	return out
}

// fetch returns up to n batches below end, and the list.
func (l modelLog) fetch(offset, end int64, n int) (records []byte, list []kmsg.FetchResponseTopicPartitionAbortedTransaction) {
	for _, e := range l {
		if e.offset >= offset && e.isMarker() && e.txn.aborted && !e.emptied {
			list = append(list, batchtest.Aborted(e.txn.producer, e.txn.first)...)
		}
		if e.offset >= offset && e.offset < end && n > 0 {
			records = append(records, e.batch().Bytes()...)
			n--
		}
	}
	return records, list
}

func (e modelEntry) batch() batchtest.Batch {
	b := batchtest.Data(e.offset, e.offset)
	if e.emptied {
		b = batchtest.Empty(e.offset, e.offset)
	}
	switch t := e.txn; {
	case t == nil:
		return b
	case !e.isMarker():
		return b.Txn(t.producer).Epoch(t.epoch)
	case e.emptied:
		b = batchtest.EmptyControl(e.offset, t.producer)
	case t.aborted:
		b = batchtest.Abort(e.offset, t.producer)
	default:
		b = batchtest.Commit(e.offset, t.producer)
	}
	return b.Epoch(e.txn.epoch + min(e.txn.epoch, 1))
}

// waitReader is the loop of a consumer around a Wait.
type waitReader struct {
	wait         markerwait.Wait
	audit        pass.Audit
	scanner      pass.Scanner
	in           markerwait.Input
	entries      []stated.Outcome
	next         int64
	fetched      int // bytes
	usedUnstable int // responses

	// These make the next response wrong, or rebuild it:
	jump    int64
	rebuilt bool
}

func (w *waitReader) options() pass.Options {
	return pass.Options{Offset: w.next, Wait: &w.wait, Audit: &w.audit, Input: w.in, Stated: w.entries}
}

func (w *waitReader) settle() pass.Result {
	if !w.wait.Pending() {
		return pass.Result{Next: w.next}
	}
	res := w.scanner.Settle(w.options())
	w.next = res.Next
	return res
}

// elapse lets time pass without a response.
func (w *waitReader) elapse(d time.Duration) pass.Result {
	if w.wait.Limited() && w.wait.Pending() {
		w.wait.Tick(w.next, markerwait.Tick{Elapsed: d, Pace: markerwait.AtEnd})
	}
	return w.settle()
}

// step applies one response of up to n batches. Without lists, the broker omits every aborted transaction.
func (w *waitReader) step(l modelLog, n int, lists bool) pass.Result {
	end := w.in.LastStableOffset
	if w.wait.LooksAhead() {
		end = w.in.HighWatermark
	}
	offset := w.wait.FetchOffset(w.next)
	records, list := l.fetch(offset, end, n)
	if w.jump > 0 && slices.ContainsFunc(l, func(e modelEntry) bool { return e.offset >= offset+w.jump && e.offset < end }) {
		records, list = l.fetch(offset+w.jump, end, n)
	}
	if w.rebuilt && len(records) > 0 {
		first := batchtest.WholeBatches(records)[0]
		records = append(batchtest.Rebuild(first, offset, 0), records[len(first):]...)
	}
	if w.wait.UsesUnstable(w.next, w.in.LastStableOffset) {
		w.usedUnstable++
		records, list = l.fetch(offset, end, n%2) // the request is for one byte
	} else if len(records) == 0 {
		w.empty()
		return w.settle()
	}
	if !lists || w.wait.LooksAhead() {
		list = nil
	}
	w.in.Position = w.next
	w.fetched += len(records)
	part := w.wait.ConfirmStart(w.next, &w.in, &kmsg.FetchResponseTopicPartition{RecordBatches: records, AbortedTransactions: list}, pass.StartOf)
	if part == nil {
		return pass.Result{Next: w.next}
	}
	res := w.scanner.Scan(w.options(), part.RecordBatches, part.AbortedTransactions)
	w.next = res.Next
	return res
}

// Two replicas are cleaned independently, while the reader seeks, changes the replica and runs out of room,
// for batches and for outcomes. Single responses jump over offsets, and a proxy may rebuild them.
func TestMarkerWaitIsExactOnHealthyLogs(t *testing.T) {
	usedUnstable := 0
	for _, seed := range testseed.Series(t, 12_000) {
		r := rand.New(rand.NewPCG(seed, 0))
		original := drawModelLog(r, 10+r.IntN(60), 1+r.Int64N(4), r.IntN(2) == 0)
		replicas, end, cleans := []modelLog{original, original}, int64(len(original)), r.IntN(3) > 0
		w := waitReader{next: r.Int64N(end), in: markerwait.Input{HighWatermark: end}, rebuilt: r.IntN(4) == 0}
		limited := r.IntN(3) > 0
		if limited {
			w.wait = *markerwait.NewLimited(r.IntN(1000))
		}
		w.in.Patience = time.Duration(r.IntN(3))
		rightBelow := int64(0)
		for step := 0; w.next < end; step++ {
			require.Less(t, step, 2000, "seed %d: stalled at %d", seed, w.next)
			switch n := r.IntN(30); {
			case n == 0 && step < 100:
				w.next = r.Int64N(end)
				w.audit.Clear()
				w.wait.Drop()
			case n == 1:
				w.in.Replica = r.Int32N(2)
				w.wait.Drop()
			case n < 15 && cleans:
				replicas[w.in.Replica] = replicas[w.in.Replica].clean(r)
			case n == 21:
				w.wait.DropUnstable()
			case n >= 22 && step < 200:
				w.wait.ForgetEnded(func(first int64) bool { return (first+int64(step))%3 > 0 })
			}
			l, from := replicas[w.in.Replica], w.next
			w.in.Now = w.in.Now.Add(1)
			if r.IntN(20) == 0 || !slices.ContainsFunc(l, func(e modelEntry) bool { return e.offset >= from && e.offset < w.in.LastStableOffset }) {
				w.in.LastStableOffset = min(end, w.in.LastStableOffset+r.Int64N(30))
			}
			w.in.Room = r.IntN(3) * r.IntN(2000)
			w.jump = 0
			if offset := w.wait.FetchOffset(w.next); offset >= rightBelow && r.IntN(3) == 0 {
				w.jump = 2 + r.Int64N(8)
				rightBelow = offset + w.jump
			}
			var res pass.Result
			w.in.NoLookAhead = r.IntN(8) == 0
			if limited && cleans && r.IntN(4) == 0 { // the lists are right, so they may decide
				res = w.elapse(time.Duration(r.IntN(6)) * time.Second)
			} else {
				res = w.step(l, 1+r.IntN(8), cleans)
			}
			require.NoError(t, res.Err)
			require.Nil(t, res.Wait.Undecidable, "seed %d", seed)
			require.True(t, !cleans || len(res.Anomalies) == 0, "seed %d: %v", seed, res.Anomalies)
			require.LessOrEqual(t, res.Next, max(from, w.in.LastStableOffset))

			kept := map[int64]bool{}
			for _, k := range res.Kept {
				at := k.Last
				require.True(t, original[at].visible() && at >= from && at < res.Next && !kept[at], "seed %d: returned %d", seed, at)
				kept[at] = true
			}
			for _, e := range l {
				require.False(t, e.offset >= from && e.offset < res.Next && e.visible() && !kept[e.offset], "seed %d: skipped %d", seed, e.offset)
			}
		}
		usedUnstable += w.usedUnstable
		w.wait.Drop()
		require.Less(t, w.wait.Bytes(), 4000, "seed %d: the memory of copies is still counted", seed)
	}
	t.Log(usedUnstable, "responses were replaced by copies")
}

// The outcomes of the short transactions do not fit while the long one waits.
func TestMarkerWaitBoundsItsOutcomes(t *testing.T) {
	long := &modelTxn{producer: 0, marker: 20_001}
	l, want := modelLog{{txn: long}}, 1
	for offset := int64(1); offset < long.marker; offset += 2 {
		short := &modelTxn{producer: 1 + offset%2000, first: offset, marker: offset + 1, aborted: offset%3 == 0}
		l = append(l, modelEntry{offset: offset, txn: short}, modelEntry{offset: offset + 1, txn: short})
		if !short.aborted {
			want++
		}
	}
	l = append(l, modelEntry{offset: long.marker, txn: long})
	end := long.marker + 1
	w, kept := waitReader{in: markerwait.Input{LastStableOffset: end, HighWatermark: end}}, 0
	for w.next < end {
		kept += len(w.step(l, 500, false).Kept)
		require.LessOrEqual(t, w.wait.Bytes(), 33<<10)
	}
	all, _ := l.fetch(0, end, len(l))
	require.Equal(t, want, kept)
	require.Less(t, float64(w.fetched), 2.05*float64(len(all)))
}

func TestMarkerWaitReadsManyOverlappingTransactionsAFewTimes(t *testing.T) {
	l := drawModelLog(rand.New(rand.NewPCG(1, 1)), 20_000, 600, true)
	end := int64(len(l))
	all, _ := l.fetch(0, end, len(l))
	for w := (waitReader{in: markerwait.Input{LastStableOffset: end, HighWatermark: end}}); w.next < end; w.step(l, 200, false) {
		require.Less(t, w.fetched, 3*len(all))
	}
}

// staggered returns rounds of long transactions of one record by each producer. Between the starts of two of
// them lie the given number of short ones.
func staggered(producers, rounds, shorts int) (l modelLog) {
	begin := func(producer int) *modelTxn {
		t := &modelTxn{producer: int64(producer), first: int64(len(l)), aborted: len(l)%3 == 0}
		l = append(l, modelEntry{offset: t.first, txn: t})
		return t
	}
	end := func(t *modelTxn) {
		t.marker = int64(len(l))
		l = append(l, modelEntry{offset: t.marker, txn: t})
	}
	open := make([]*modelTxn, producers)
	for i := range producers * (rounds + 1) {
		if i >= producers {
			end(open[i%producers])
		}
		if i < producers*rounds {
			open[i%producers] = begin(i % producers)
		}
		for range shorts {
			end(begin(producers))
		}
	}
	return l
}

// The outcomes of the short transactions do not fit, so the ledger goes back after each long one.
func TestMarkerWaitSkimsOnceForOverlappingLongTransactions(t *testing.T) {
	l := staggered(16, 1, 250)
	end := int64(len(l))
	all, _ := l.fetch(0, end, len(l))
	w, kept := waitReader{in: markerwait.Input{LastStableOffset: end, HighWatermark: end}}, 0
	for w.next < end {
		kept += len(w.step(l, 100, false).Kept)
		require.LessOrEqual(t, w.wait.Bytes(), 40<<10)
	}
	require.Less(t, float64(w.fetched)/float64(len(all)), 2.2)
	require.Len(t, slices.DeleteFunc(l, func(e modelEntry) bool { return !e.visible() }), kept)
}

// One replica has lost the marker at offset 5, in the offsets that a bookmark skips:
//
//	producer 7    =           C
//	producer 8      = C
//	producer 9          = = C   x A
func TestBookmarkHidesNoLostMarker(t *testing.T) {
	long, short := &modelTxn{producer: 7, marker: 6}, &modelTxn{producer: 8, first: 1, marker: 2}
	lost, next := &modelTxn{producer: 9, first: 3, marker: 5}, &modelTxn{producer: 9, first: 7, marker: 8, aborted: true}
	var intact modelLog
	for offset, txn := range []*modelTxn{long, short, short, lost, lost, lost, long, next, next} {
		intact = append(intact, modelEntry{offset: int64(offset), txn: txn})
	}
	faulty := slices.Concat(intact[:5], intact[6:])
	for replica, then := range []modelLog{faulty, intact} {
		w := waitReader{in: markerwait.Input{LastStableOffset: 9, HighWatermark: 9}}
		for w.next < short.first {
			w.step(faulty, 1, false)
		}
		w.wait.ForgetEnded(func(int64) bool { return true })
		for w.next < lost.first {
			w.step(faulty, 1, false)
		}

		w.in.Replica = int32(replica)
		var res pass.Result
		for w.next == lost.first && res.Wait.Undecidable == nil {
			res = w.step(then, 1, false)
		}
		if replica == 0 {
			require.NotNil(t, res.Wait.Undecidable)
		} else {
			require.Len(t, res.Kept, 1)
		}
	}
}
