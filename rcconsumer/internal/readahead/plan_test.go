package readahead_test

import (
	"math/rand/v2"
	"slices"
	"sort"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

const (
	kiB = 1 << 10
	miB = 1 << 20
)

func TestMeasure(t *testing.T) {
	log := batchtest.Log{batchtest.Data(10, 19), batchtest.Commit(20, 1), batchtest.Data(30, 39)}
	size := func(entries ...batchtest.Entry) int64 { return int64(len(batchtest.Log(entries).Bytes())) }
	whole, sparse := log.Bytes(), batchtest.Data(10, 19).Keep(17)
	more := batchtest.Log{batchtest.Data(9, 9).Txn(1), log[0], log[1], log[2], batchtest.Commit(40, 1), batchtest.Data(41, 41)}
	var scanner pass.Scanner // no case may see an earlier one's counts
	for name, test := range map[string]struct {
		records []byte
		offset  int64
		want    readahead.Extent
	}{
		"at a batch":            {whole, 10, readahead.Extent{First: 10, End: 40, Bytes: size(log...), Batches: 2}},
		"inside a batch":        {whole, 15, readahead.Extent{First: 10, End: 40, Bytes: size(log...), Batches: 2}},
		"before a hole":         {whole, 5, readahead.Extent{First: 5, End: 40, Bytes: size(log...), Batches: 2}},
		"a cut batch":           {whole[:len(whole)-1], 10, readahead.Extent{First: 10, End: 21, Bytes: size(log[:2]...), Batches: 1}},
		"only a marker":         {log[1:2].Bytes(), 20, readahead.Extent{First: 20, End: 21, Bytes: size(log[1]), Batches: 1}},
		"no complete batch":     {whole[:30], 10, readahead.Extent{First: 10, End: 10}},
		"inside a sparse batch": {sparse.Bytes(), 15, readahead.Extent{First: 15, End: 20, Bytes: size(sparse), Batches: 1}},
		"a marker below":        {more.Bytes(), 25, readahead.Extent{First: 25, End: 42, Bytes: size(more[3:]...), Batches: 2}},
		"all below":             {whole, 40, readahead.Extent{First: 40, End: 40}},
		// The aborted transactions of a fetch at 25 need not cover the first batch.
		"batches below": {whole, 25, readahead.Extent{First: 25, End: 40, Bytes: size(log[2]), Batches: 1}},
	} {
		require.Equal(t, test.want, readahead.Measure(test.records, test.offset), name)
		scanned := scanner.Scan(pass.Options{Offset: test.offset}, test.records, nil)
		require.Equal(t, test.want, readahead.Extent(scanned.Extent), "%s, from a scan", name)
	}
}

// modelBatch is a batch of a modelLog, which spans [base, end).
type modelBatch struct{ base, end, bytes int64 }

type modelLog []modelBatch

// newModelLog returns a log of about 200 MiB. next gets the bytes so far.
func newModelLog(next func(total int64) (hole, offsets, bytes int64)) (log modelLog) {
	var end, total int64
	for total < 200*miB {
		hole, offsets, bytes := next(total)
		log = append(log, modelBatch{end + hole, end + hole + offsets, bytes})
		end += hole + offsets
		total += bytes
	}
	return log
}

// fetch responds as Kafka does: with at least one batch, and a cut one at the end.
func (log modelLog) fetch(offset, maxBytes int64) (e readahead.Extent, sent int64) {
	rest := log[sort.Search(len(log), func(i int) bool { return log[i].end > offset }):]
	e.First = min(offset, rest[0].base)
	for _, b := range rest {
		if e.Batches > 0 && e.Bytes+b.bytes > maxBytes {
			return e, max(e.Bytes, maxBytes)
		}
		e.End = b.end
		e.Bytes += b.bytes
		e.Batches++
	}
	return e, e.Bytes
}

// readModel reads a log in rounds of 8 requests, whose responses arrive in random order. It
// returns the bytes sent per byte of the log, and the MiB per round.
func readModel(t *testing.T, log modelLog, rng *rand.Rand) (overhead, perRound float64) {
	t.Helper()
	const connections, window = 8, 16
	sample, sent := log.fetch(0, miB)
	plan := readahead.NewPlan(sample)
	position, end, rounds := sample.End, log[len(log)-1].end, 0
	for ; position < end; rounds++ {
		var inFlight []*readahead.Range
		for len(inFlight) < connections {
			r := plan.Next(position, end, readahead.RangeBytes)
			if r == nil || plan.Len() >= window && !r.Blocks(position) {
				break
			}
			require.GreaterOrEqual(t, r.Offset, position)
			require.Less(t, r.Offset, end)
			require.LessOrEqual(t, r.MaxBytes, int64(readahead.RangeBytes*5/4))
			plan.Add(r)
			inFlight = append(inFlight, r)
		}
		require.NotEmpty(t, inFlight, "stalled at %d", position)
		rng.Shuffle(len(inFlight), func(i, j int) { inFlight[i], inFlight[j] = inFlight[j], inFlight[i] })
		for _, r := range inFlight {
			extent, n := log.fetch(r.Offset, r.MaxBytes)
			sent += n
			plan.Complete(r, extent, readahead.Edges{})
			for r := plan.Take(position); r != nil; r = plan.Take(position) {
				next := slices.IndexFunc(log, func(b modelBatch) bool { return b.end > position })
				require.Greater(t, log[next].end, r.Offset, "the response skips the batch at %d", position)
				position = r.Extent().End
			}
			for plan.TakeUseless(position, 64*miB) != nil {
				continue
			}
		}
	}
	return float64(sent) / (200 * miB), 200 / float64(rounds)
}

func TestPlanCoversTheLog(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	between := func(low, high int64) int64 { return low + rng.Int64N(high-low+1) }
	runsOf := func(bytes int64) func(int64) (int64, int64, int64) {
		return func(total int64) (int64, int64, int64) { return 0, 10 + total/bytes%2*990, 100 * kiB }
	}
	for name, test := range map[string]struct {
		next               func(total int64) (hole, offsets, bytes int64)
		overhead, perRound float64
	}{
		"small batches": {func(int64) (int64, int64, int64) { return 0, 16, 16 * kiB }, 1.04, 14},
		"100 kB":        {func(int64) (int64, int64, int64) { return 0, 100, 100_000 }, 1.03, 14},
		"1 MB":          {func(int64) (int64, int64, int64) { return 0, 1000, 1_000_000 }, 1.03, 13},
		"random batches": {func(int64) (int64, int64, int64) {
			n := between(1, 200)
			return 0, n, n * kiB
		}, 1.12, 10},
		"random large batches": {func(int64) (int64, int64, int64) {
			n := between(100, 1000)
			return 0, n, n * kiB
		}, 1.4, 7},
		"compacted":                 {func(int64) (int64, int64, int64) { return between(0, 300), 50, between(5, 50) * kiB }, 1.15, 8},
		"100-fold in runs of 1 MB":  {runsOf(miB), 1.5, 5},
		"100-fold in runs of 6 MB":  {runsOf(6 * miB), 1.5, 4},
		"100-fold in runs of 50 MB": {runsOf(50 * miB), 1.5, 3},
	} {
		t.Run(name, func(t *testing.T) {
			rng = rand.New(rand.NewPCG(1, 2))
			overhead, perRound := readModel(t, newModelLog(test.next), rng)
			t.Logf("%.2f bytes per byte, %.1f MiB per round", overhead, perRound)
			require.Less(t, overhead, test.overhead)
			require.Greater(t, perRound, test.perRound)
		})
	}
}

func TestPlanNeverReturnsARangeAboveThePosition(t *testing.T) {
	plan := readahead.NewPlan(readahead.Extent{End: 100, Bytes: 100 * kiB, Batches: 10})
	add := func(position int64, kind readahead.Kind) *readahead.Range {
		r := plan.Next(position, 10_000, 100*kiB)
		require.Equal(t, kind, r.Kind)
		plan.Add(r)
		return r
	}
	first, second := add(100, readahead.Exact), add(100, readahead.Guess)
	require.Nil(t, plan.Take(100), "in flight")
	plan.Complete(second, readahead.Extent{First: 200, End: 300, Bytes: 100 * kiB, Batches: 10}, readahead.Edges{})
	plan.Complete(first, readahead.Extent{First: 100, End: 199, Bytes: 99 * kiB, Batches: 10}, readahead.Edges{})
	require.Same(t, first, plan.Take(100))
	require.Nil(t, plan.Take(199))
	gap := add(199, readahead.Gap)
	require.EqualValues(t, 199, gap.Offset)
	require.True(t, gap.Blocks(199))

	require.Nil(t, plan.TakeUseless(199, miB))
	require.Same(t, second, plan.TakeUseless(300, miB))
}

func TestPlanUsesTheLowerStartOfARangeAndItsConfirmation(t *testing.T) {
	const position, far = 100, 1 << 30
	for name, test := range map[string]struct{ first, second int64 }{
		"both agree":           {far, far},
		"the first has jumped": {far, 110},
		"the second has":       {110, far},
	} {
		plan := readahead.NewPlan(readahead.Extent{End: position, Bytes: 100 * kiB, Batches: 10})
		plan.ConfirmGaps()
		fetch := func(base int64) *readahead.Range {
			r := plan.Next(position, 2*far, 100*kiB)
			require.EqualValues(t, position, r.Offset, name)
			plan.Add(r)
			require.Nil(t, plan.Confirmation(position), name)
			extent, edges := readahead.MeasureRange(batchtest.Data(base, base).Bytes(), position)
			plan.Complete(r, extent, edges)
			return r
		}

		want := fetch(test.first)
		require.Nil(t, plan.Take(position), name)
		require.Nil(t, plan.TakeUseless(position, miB), name)
		confirmation := fetch(test.second)
		require.Equal(t, want.Extent().Bytes, confirmation.MaxBytes, name)
		if test.second < test.first {
			want = confirmation
		}
		require.Same(t, want, plan.Take(position), name)
		require.Nil(t, plan.Take(position), name)
	}
}
