package bench

import (
	"hash/crc32"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// BenchmarkScan reports the speed of filtering without decoding, beside its
// physical limit: one CRC-32C call per batch, with the batch boundaries known in
// advance. The response is in the CPU cache for both. As in the consumer, the scan
// checks the markers and allocates the index of the kept batches.
func BenchmarkScan(b *testing.B) {
	for _, records := range []int{1, 10, 100} {
		for _, aborted := range []int{0, 50} {
			c := workload{codec: batchtest.None, records: records, aborted: aborted}
			b.Run(c.String(), func(b *testing.B) {
				rp := c.response()
				var scanner pass.Scanner
				o := pass.Options{Audit: new(pass.Audit), Input: markerwait.Input{LastStableOffset: rp.LastStableOffset, HighWatermark: rp.HighWatermark}}
				next := func() int64 {
					o.Wait = markerwait.NewLimited(abortset.DefaultReplicaFetchBytes) // it would skip batches that it has seen
					return scanner.Scan(o, rp.RecordBatches, rp.AbortedTransactions).Next
				}
				scan := func() { sink += next() }
				require.Equal(b, rp.HighWatermark, next())

				b.ReportAllocs()
				scanTime, crcTime := alternate(b, 64, scan, bareCRC(b, rp.RecordBatches))
				size := float64(len(rp.RecordBatches))
				b.ReportMetric(size/scanTime, "scan-GB/s")
				b.ReportMetric(size/crcTime, "crc-GB/s")
				b.ReportMetric(crcTime/scanTime, "scan/crc")
			})
		}
	}
}

// bareCRC returns a function that computes the checksum of each batch.
func bareCRC(b *testing.B, records []byte) func() {
	const uncovered = 21 // the CRC covers a batch from its attributes on
	var covered [][]byte
	for len(records) > 0 {
		batch, rest, err := batchdecode.Next(records)
		require.NoError(b, err)
		covered = append(covered, batch.Bytes()[uncovered:])
		records = rest
	}
	table := crc32.MakeTable(crc32.Castagnoli)
	return func() {
		for _, data := range covered {
			sink += int64(crc32.Checksum(data, table))
		}
	}
}
