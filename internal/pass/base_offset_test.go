package pass_test

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// moved returns the batch of the offsets from base to last, with a corrupt base offset.
func moved(base, last, to int64) batchtest.Batch {
	return batchtest.Data(base, last).Set(0, binary.BigEndian.AppendUint64(nil, uint64(to))...)
}

func TestCorruptBaseOffset(t *testing.T) {
	type log = batchtest.Log
	d := batchtest.Data
	for name, test := range map[string]struct {
		fetch, highWatermark int64
		log                  log
		kept, blamed         []int64 // base offsets; the offsets of the error
	}{
		"raised":                        {2, 100, log{d(2, 2), moved(3, 3, 67), d(4, 4), d(5, 5)}, []int64{2}, []int64{3, 3}},
		"first in its response":         {3, 100, log{moved(3, 3, 67), d(4, 4), d(5, 5)}, nil, []int64{3, 3}},
		"before a truncated batch":      {3, 100, log{moved(3, 3, 67), d(4, 4).Cut(20)}, nil, []int64{3, 3}},
		"by less than its size":         {10, 100, log{moved(10, 19, 12), d(20, 29), d(30, 30)}, nil, []int64{10, 19}},
		"and fetched inside it":         {15, 100, log{moved(10, 19, 12), d(20, 29), d(30, 30)}, nil, []int64{15, 19}},
		"onto the next batch":           {2, 100, log{moved(2, 2, 3), d(3, 3), d(4, 4)}, nil, []int64{2, 3}},
		"between gaps":                  {0, 100, log{d(0, 0), moved(3, 3, 67), d(9, 9), d(20, 20)}, []int64{0}, []int64{1, 8}},
		"beyond the high watermark":     {2, 4, log{d(2, 2), moved(3, 3, 67)}, []int64{2}, []int64{3, -1}},
		"across it":                     {10, 20, log{moved(10, 19, 11)}, nil, []int64{10, -1}},
		"after the seek":                {4, 100, log{moved(3, 3, 67), d(4, 4), d(5, 5)}, []int64{4, 5}, nil},
		"after a seek into its offsets": {20, 100, log{moved(10, 19, 12), d(20, 29), d(30, 30)}, []int64{20, 30}, nil},
		"fetched at the raised offset":  {5, 100, log{moved(3, 3, 5), d(4, 4), d(5, 5), d(6, 6)}, []int64{5, 6}, nil},
		"after a seek to the last":      {4, 5, log{moved(3, 3, 67), d(4, 4)}, []int64{4}, nil},

		"lowered":                        {2, 100, log{d(2, 2), d(3, 3), moved(4, 4, 3), d(5, 5)}, []int64{2, 3}, []int64{3, 3}},
		"lowered into the first batch":   {12, 100, log{d(10, 19), moved(20, 29, 16), d(30, 30)}, []int64{10}, []int64{16, 25}},
		"either one":                     {0, 100, log{d(0, 0), d(8, 8), moved(12, 12, 4), d(13, 13)}, []int64{0}, []int64{1, 12}},
		"either one, after a seek":       {4, 100, log{d(8, 8), moved(12, 12, 4)}, nil, []int64{4, -1}},
		"an offset twice":                {10, 100, log{d(10, 12), d(10, 11), d(12, 12)}, []int64{10}, []int64{10, 11}},
		"the same, fetched inside":       {11, 100, log{d(10, 12), d(10, 12), d(13, 13)}, nil, []int64{11, 12}},
		"written during the Fetch":       {2, 3, log{d(2, 2), d(3, 3), d(4, 9)}, []int64{2, 3, 4}, nil},
		"the same after a compacted gap": {0, 3, log{d(3, 9)}, []int64{3}, nil},
		"no high watermark":              {0, -1, log{d(3, 9)}, []int64{3}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			res := scan(pass.Options{Offset: test.fetch, HighWatermark: test.highWatermark}, test.log)
			require.Equal(t, test.kept, bases(res))
			if test.blamed == nil {
				require.NoError(t, res.Err)
				return
			}
			require.ErrorIs(t, res.Err, batchdecode.ErrCorrupt)
			base, last := pass.BatchOffsets(res.Err)
			require.Equal(t, test.blamed, []int64{base, last})
		})
	}
}

func TestOtherReadersOfAResponseCheckBaseOffsets(t *testing.T) {
	records := batchtest.Log{moved(3, 3, 67), batchtest.Data(4, 4), batchtest.Data(5, 5)}.Bytes()
	_, err := pass.Headers(3, records, nil)
	require.ErrorIs(t, err, batchdecode.ErrCorrupt)
	_, err = pass.NewBatchReader(records, 3).Next()
	require.ErrorIs(t, err, batchdecode.ErrCorrupt)

	response, err := pass.Headers(4, records, nil)
	require.NoError(t, err)
	require.EqualValues(t, 6, response.End())
	first, err := pass.NewBatchReader(records, 4).Next()
	require.NoError(t, err)
	require.EqualValues(t, 4, first.BaseOffset())
}

// randomLog returns 30 batches, and the offsets of each one's records.
func randomLog(random *rand.Rand, compacted bool) (log []batchtest.Batch, records [][]int64, end int64) {
	for range 30 {
		if compacted {
			end += random.Int64N(2) * random.Int64N(40)
		}
		base, last := end, end+random.Int64N(6)
		var kept []int64
		for offset := base; offset <= last; offset++ {
			if !compacted || offset == last || random.IntN(2) == 0 {
				kept = append(kept, offset)
			}
		}
		log = append(log, batchtest.Data(base, last).Keep(kept...))
		records = append(records, kept)
		end = last + 1
	}
	return log, records, end
}

// serve returns the log from the first batch whose header reaches an offset, as Kafka does.
func serve(log []batchtest.Batch, offset int64) (response []byte) {
	for _, b := range log {
		raw := b.Bytes()
		if header, _, _ := batchdecode.NextUnchecked(raw); response != nil || header.LastOffset() >= offset {
			response = append(response, raw...)
		}
	}
	return response
}

func TestRandomHealthyLogsHaveNoCorruptBaseOffset(t *testing.T) {
	for _, seed := range testseed.Series(t, 200) {
		random := rand.New(rand.NewPCG(seed, 0))
		log, records, end := randomLog(random, true)
		var got []int64
		for next := int64(0); next < end; {
			response := serve(log, next)
			response = response[:min(len(response), len(batchtest.WholeBatches(response)[0])+random.IntN(600))]
			if random.IntN(2) == 0 {
				response = batchtest.Rebuild(response, next, 0)
			}
			res := new(pass.Scanner).Scan(pass.Options{Offset: next, HighWatermark: end}, response, nil)
			decoded, err := decode(new(pass.Decoder), res)
			require.NoError(t, err, "seed %d", seed)
			got = append(got, offsets(decoded)...)
			next = res.Next
		}
		require.Equal(t, slices.Concat(records...), got, "seed %d", seed)
	}
}

// The reader follows each error's advice. It may lose the next batch too, if either can be the corrupt one.
func TestRandomRaisedBaseOffsets(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{"only the raised batch is lost": 70})
	for _, seed := range testseed.Series(t, 500) {
		random := rand.New(rand.NewPCG(seed, 0))
		compacted := random.IntN(2) == 0
		log, records, end := randomLog(random, compacted)
		i := random.IntN(len(log) - 2)
		raised, _, _ := batchdecode.Next(log[i].Bytes())
		following, _, _ := batchdecode.Next(log[i+1].Bytes())
		to := raised.BaseOffset() + following.BaseOffset() - raised.LastOffset() + random.Int64N(1<<random.IntN(10)) // the two overlap
		log[i] = log[i].Set(0, binary.BigEndian.AppendUint64(nil, uint64(to))...)

		var got []int64
		failures := 0
		for next := int64(0); next < end; {
			res := new(pass.Scanner).Scan(pass.Options{Offset: next, HighWatermark: end}, serve(log, next), nil)
			decoded, err := decode(new(pass.Decoder), res)
			for _, r := range decoded {
				require.Equal(t, batchtest.Value(r.Offset), r.Value, "seed %d: a wrong offset", seed)
			}
			got = append(got, offsets(decoded)...)
			next = res.Next
			if e, failed := errors.AsType[*batchdecode.Error](err); failed {
				require.GreaterOrEqual(t, e.LastOffset, next, "seed %d: %v", seed, err)
				next = e.LastOffset + 1
				failures++
			}
		}

		require.Equal(t, 1, failures, "seed %d", seed)
		want := slices.Concat(slices.Delete(slices.Clone(records), i, i+1)...)
		if !coverage.NewCase().Applies("only the raised batch is lost", len(got) == len(want)) {
			require.True(t, compacted || to == following.BaseOffset(), "seed %d", seed)
			want = slices.Concat(slices.Delete(records, i, i+2)...)
		}
		require.Equal(t, want, got, "seed %d", seed)
	}
}
