package markerwait_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// removeMarker puts a plain record in the place of a marker, and returns that marker's transaction. It returns
// nil unless the producer has a later one, which then decides both.
func (l modelLog) removeMarker(r *rand.Rand) *modelTxn {
	t := l[r.IntN(len(l))].txn
	i := slices.IndexFunc(l, func(e modelEntry) bool {
		return t != nil && e.txn != nil && e.txn.producer == t.producer && e.offset > t.marker
	})
	if i < 0 {
		return nil
	}
	l[t.marker].txn = nil
	l[i].txn.first = t.first // for the list
	return t
}

// readUnmarked reads a log by its lists, and returns the offsets of the anomalies, which must
// all be Unmarked. next returns the log for each response.
func readUnmarked(t *testing.T, r *rand.Rand, end int64, next func() modelLog) (offsets []int64) {
	t.Helper()
	var scanner pass.Scanner
	o := pass.Options{Audit: new(pass.Audit)}
	rebuilt := r.IntN(3) == 0
	for o.Offset < end {
		records, list := next().fetch(o.FetchOffset(), end, 1+r.IntN(8))
		if rebuilt {
			first := batchtest.WholeBatches(records)[0]
			records = append(batchtest.Rebuild(first, o.FetchOffset(), 0), records[len(first):]...)
		}
		res := scanner.Scan(o, records, list)
		require.NoError(t, res.Err)
		for _, a := range res.Anomalies {
			require.Equal(t, abortset.Unmarked, a.Kind)
			require.Zero(t, scanner.LateMarkerOf(a), "the verdict may be right")
			offsets = append(offsets, a.Offset)
		}
		o.Offset = res.Next
	}
	return offsets
}

func TestHealthyLogsHaveNoUnmarkedTransaction(t *testing.T) {
	for _, seed := range testseed.Series(t, 2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := drawModelLog(r, 10+r.IntN(60), 1+r.Int64N(4), true)
		require.Empty(t, readUnmarked(t, r, int64(len(l)), func() modelLog {
			l = l.clean(r)
			return l
		}), "seed %d", seed)
	}
}

func TestUnwrittenMarkerIsFoundWhereverResponsesEnd(t *testing.T) {
	found := 0
	for _, seed := range testseed.Series(t, 2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := drawModelLog(r, 10+r.IntN(60), 1+r.Int64N(4), true)
		unmarked := l.removeMarker(r)
		if unmarked == nil {
			continue
		}
		found++
		end := int64(len(l))
		require.Equal(t, []int64{unmarked.first}, readUnmarked(t, r, end, func() modelLog { return l }), "seed %d", seed)

		w := waitReader{in: markerwait.Input{LastStableOffset: end, HighWatermark: end}}
		if r.IntN(3) > 0 {
			w.wait = *markerwait.NewLimited(1 << 20)
		}
		var stop *markerwait.Undecidable
		for step := 0; stop == nil; step++ {
			require.Less(t, step, 2000, "seed %d: no stop, at %d", seed, w.next)
			w.in.Room = r.IntN(3) * r.IntN(2000)
			stop = w.step(l, 1+r.IntN(8), true).Wait.Undecidable
		}
		require.Equal(t, unmarked.first, stop.BaseOffset, "seed %d", seed)
		require.Equal(t, unmarked.first, w.next, "seed %d", seed)
		require.True(t, stop.NeverWritten, "seed %d", seed)
	}
	require.Positive(t, found)
}
