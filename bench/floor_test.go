package bench

import (
	"hash/crc32"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// BenchmarkFloor bounds the gain from a faster parser. Beside the two passes, it
// runs one that only computes the CRC and allocates the delivered records.
func BenchmarkFloor(b *testing.B) {
	for _, aborted := range []int{0, 50, 90} {
		c := workload{codec: batchtest.None, records: 100, aborted: aborted}
		b.Run(c.String(), func(b *testing.B) {
			rp := c.response()
			fp, _ := impls()[0].pass(rp)
			compare(b, rp, floor(len(fp.Records), c.records))
		})
	}
}

func floor(delivered, perBatch int) impl {
	table, timestamp := crc32.MakeTable(crc32.Castagnoli), time.UnixMilli(0)
	return impl{"floor", func(rp *kmsg.FetchResponseTopicPartition) (kgo.FetchPartition, int64) {
		data := rp.RecordBatches
		records := make([]*kgo.Record, 0, delivered)
		for len(records) < delivered {
			slab := make([]kgo.Record, perBatch)
			for i := range slab {
				r := &slab[i]
				r.Key = data
				r.Value = data
				r.Timestamp = timestamp
				r.Topic = "t"
				records = append(records, r)
			}
		}
		return kgo.FetchPartition{Records: records}, int64(crc32.Checksum(data, table))
	}}
}
