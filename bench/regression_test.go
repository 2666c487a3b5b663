package bench

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

// TestSpeedupOverKgo detects large performance regressions. Its thresholds are
// far below the measured ratios so that it passes on slow or busy machines.
func TestSpeedupOverKgo(t *testing.T) {
	if raceDetector {
		t.Skip("the race detector distorts timings")
	}
	for _, tt := range []struct {
		workload
		minSpeedup float64
	}{
		{workload{batchtest.None, 100, 0}, 0.6},
		{workload{batchtest.None, 100, 90}, 3},
		{workload{batchtest.LZ4, 100, 90}, 3},
		{workload{batchtest.Zstd, 100, 0}, 0.6},
		{workload{batchtest.Zstd, 100, 50}, 1.3},
		{workload{batchtest.Zstd, 100, 90}, 3},
		{workload{batchtest.Zstd, 100, 100}, 10},
	} {
		t.Run(tt.String(), func(t *testing.T) {
			require.Greater(t, speedup(tt.response()), tt.minSpeedup, "speedup over kgo")
		})
	}
}

// A list of a million aborted transactions must cost a linear scan, not a search
// per batch.
func TestSpeedupWithLongAbortedList(t *testing.T) {
	if raceDetector {
		t.Skip("the race detector distorts timings")
	}
	for _, kind := range []string{ahead, foreign} {
		t.Run(kind, func(t *testing.T) {
			require.Greater(t, speedup(listWorkload{1_000_000, kind}.response()), 3.0, "speedup over kgo")
		})
	}
}

// speedup returns kgo's best time divided by this library's best time, over
// alternating runs.
func speedup(rp *kmsg.FetchResponseTopicPartition) float64 {
	both := impls()
	best := make([]time.Duration, len(both))
	for range 15 {
		for i, im := range both {
			start := time.Now()
			fp, next := im.pass(rp)
			sink += sum(fp.Records) + next
			if elapsed := time.Since(start); best[i] == 0 || elapsed < best[i] {
				best[i] = elapsed
			}
		}
	}
	return float64(best[0]) / float64(best[1])
}
