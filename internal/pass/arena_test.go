//go:build !race

package pass_test

import (
	"fmt"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func TestAllocationsPerBatch(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection empties the pools
	batch := batchtest.Data(0, 99).Each(func(r batchtest.Record) batchtest.Record {
		r.Headers = []kmsg.Header{{Key: "trace", Value: r.Key}, {Key: "span"}}
		return r
	})
	for codec, want := range map[batchtest.Codec]float64{
		batchtest.None: 2, batchtest.Snappy: 3, batchtest.LZ4: 3, batchtest.Zstd: 3, batchtest.ZstdStream: 3,
	} {
		k := scan(pass.Options{}, batchtest.Log{batch.Codec(codec)}).Kept[0]
		var d pass.Decoder
		var records []*kgo.Record
		decode := func() { records, _ = d.Append(records[:0], k) }
		require.Equal(t, want, testing.AllocsPerRun(20, decode), "%s", codec)
		fresh := records
		require.Len(t, fresh, 100)

		d.Arena = new(pass.Arena)
		records = nil
		decode()
		require.Zero(t, testing.AllocsPerRun(20, func() { d.Arena.Reset(); decode() }), "%s with an arena", codec)
		require.Equal(t, fresh, records)
	}
}

// The keys overflow the cache, and the counts straddle the slab size.
func TestHeadersVaryBetweenRecords(t *testing.T) {
	key := func(offset int64, i int) string { return fmt.Sprintf("%*d", i%200, int(offset)*i) }
	count := func(offset int64) int { return int(offset * offset % 700) }
	batch := batchtest.Data(0, 39).Each(func(r batchtest.Record) batchtest.Record {
		for i := range count(r.Offset) {
			r.Headers = append(r.Headers, kmsg.Header{Key: key(r.Offset, i), Value: r.Key})
		}
		return r
	})
	records, err := decode(new(pass.Decoder), scan(pass.Options{}, batchtest.Log{batch}))
	require.NoError(t, err)
	for _, r := range records {
		require.Equal(t, count(r.Offset), cap(r.Headers), "an append must not reach the next record")
		for i, h := range r.Headers {
			require.Equal(t, kgo.RecordHeader{Key: key(r.Offset, i), Value: r.Key}, h)
		}
	}
}
