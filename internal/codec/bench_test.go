//go:build unix

package codec_test

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func cpuNanoseconds(b *testing.B) float64 {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkAgainstKgo reports the CPU time of Decompress and DecompressInto as
// ratios to kgo's. The three take turns, so that other load affects them equally.
func BenchmarkAgainstKgo(b *testing.B) {
	control := kgo.DefaultDecompressor()
	arena := make([]byte, 2<<20)
	for _, p := range producers(b) {
		for _, size := range batchSizes {
			b.Run(fmt.Sprintf("%s/%d", p.name, size), func(b *testing.B) {
				src := p.compress(events(size))
				calls := 2_000_000 / (size + 1000)
				measure := func(f func() ([]byte, error)) float64 {
					start := cpuNanoseconds(b)
					for range calls {
						if _, err := f(); err != nil {
							b.Fatal(err)
						}
					}
					return cpuNanoseconds(b) - start
				}
				var base, fresh, into float64
				for b.Loop() {
					base += measure(func() ([]byte, error) { return control.Decompress(src, kgo.CompressionCodecType(p.codec)) })
					fresh += measure(func() ([]byte, error) { return d.Decompress(p.codec, src, 0) })
					into += measure(func() ([]byte, error) { return d.DecompressInto(arena, p.codec, src, 0) })
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(base/float64(b.N*calls), "kgo-ns/batch")
				b.ReportMetric(fresh/base, "new/kgo")
				b.ReportMetric(into/base, "into/kgo")
			})
		}
	}
}
