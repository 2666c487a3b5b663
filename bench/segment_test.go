package bench

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/segment"
)

const segmentBytes = 100e6

// BenchmarkVerifySpeed reports how many times faster "rcc segment verify" is than
// DumpLogSegments without --deep-iteration, less that tool's time for an empty log.
func BenchmarkVerifySpeed(b *testing.B) {
	kafkatest.LocalTier(b, "needs Kafka's jars")
	java, classPath, err := localkafka.Java(b.Context(), localkafka.DefaultVersion)
	require.NoError(b, err)
	dump := func(b *testing.B, files ...string) float64 {
		return seconds(b, java, "-cp", classPath, localkafka.DumpLogSegments(localkafka.DefaultVersion), "--files", strings.Join(files, ","))
	}
	rcc, empty := buildRcc(b), filepath.Join(b.TempDir(), "00000000000000000000.log")
	require.NoError(b, os.WriteFile(empty, nil, 0o600))
	for _, records := range []int{1, 10, 100, 1000} {
		b.Run(fmt.Sprint("records=", records), func(b *testing.B) {
			const segments = 10
			dir, files := writeLog(b, records, segments)
			var speedup, rate []float64
			for b.Loop() {
				ours := seconds(b, rcc, "segment", "verify", dir)
				speedup = append(speedup, (dump(b, files...)-dump(b, empty))/ours)
				rate = append(rate, segments*segmentBytes/1e9/ours)
			}
			b.ReportMetric(stats.Percentile(speedup, 50), "speedup")
			b.ReportMetric(stats.Percentile(rate, 50), "GB/s")
		})
	}
}

// BenchmarkVerifyMemory needs 5 GB of disk.
func BenchmarkVerifyMemory(b *testing.B) {
	kafkatest.LocalTier(b, "writes 5 GB")
	rcc := buildRcc(b)
	for _, segments := range []int{1, 10, 50} {
		b.Run(fmt.Sprint("MB=", segments*100), func(b *testing.B) {
			dir, _ := writeLog(b, 10, segments)
			var peak int64
			for b.Loop() {
				run := runMeasured(b, rcc, "segment", "verify", dir)
				require.Contains(b, run.output, ": 0 corrupt, 0 warnings")
				peak = max(peak, run.peakKiB)
			}
			b.ReportMetric(float64(peak)*1024/1e6, "peak-MB")
		})
	}
}

// seconds times a command and discards its output.
func seconds(b *testing.B, name string, args ...string) float64 {
	began := time.Now()
	require.NoError(b, exec.CommandContext(b.Context(), name, args...).Run())
	return time.Since(began).Seconds()
}

// writeLog repeats the pass benchmark's response with 10 % aborted.
func writeLog(b *testing.B, records, segments int) (dir string, files []string) {
	dir = filepath.Join(b.TempDir(), "orders-0")
	require.NoError(b, os.Mkdir(dir, 0o700))
	template := workload{codec: batchtest.None, records: records, aborted: 10}.response()
	span := int64(batchesPerTxn * records)
	var offset int64
	var log, index []byte
	for range segments {
		name := filepath.Join(dir, fmt.Sprintf("%020d", offset))
		for log, index = log[:0], index[:0]; len(log) < segmentBytes; offset += template.HighWatermark {
			for rest := template.RecordBatches; len(rest) > 0; {
				batch, next, err := batchdecode.NextUnchecked(rest)
				require.NoError(b, err)
				log = append(binary.BigEndian.AppendUint64(log, uint64(offset+batch.BaseOffset())), batch.Bytes()[8:]...)
				rest = next
			}
			for _, t := range template.AbortedTransactions {
				first := offset + t.FirstOffset
				index = segment.IndexEntry{ProducerID: t.ProducerID, FirstOffset: first, LastOffset: first + span, LastStableOffset: first + span + 1}.AppendTo(index)
			}
		}
		require.NoError(b, os.WriteFile(name+".log", log, 0o600))
		require.NoError(b, os.WriteFile(name+".txnindex", index, 0o600))
		files = append(files, name+".log", name+".txnindex")
	}
	return dir, files
}
