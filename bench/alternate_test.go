package bench

import (
	"testing"
	"time"

	"example.com/readcommitted/bench/internal/usage"
)

// alternate returns the CPU time per call of f and of g, in nanoseconds. They take
// turns, so that other load on the machine affects them equally. A turn should be
// long enough that a garbage collection usually ends in the turn that caused it.
func alternate(b *testing.B, callsPerTurn int, f, g func()) (fTime, gTime float64) {
	if usage.CPU() == 0 {
		b.Skip("this platform does not report CPU time")
	}
	turn := func(call func()) time.Duration {
		before := usage.CPU()
		for range callsPerTurn {
			call()
		}
		return usage.CPU() - before
	}
	var fTotal, gTotal time.Duration
	for b.Loop() {
		fTotal += turn(f)
		gTotal += turn(g)
	}
	b.ReportMetric(0, "ns/op")
	calls := float64(b.N * callsPerTurn)
	return float64(fTotal) / calls, float64(gTotal) / calls
}
