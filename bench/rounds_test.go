package bench

import (
	"math/rand/v2"
	"slices"
	"testing"

	"example.com/readcommitted/bench/internal/paired"
	"example.com/readcommitted/bench/internal/stats"
)

// contender is a client, and a function that measures it once.
type contender struct {
	name    string
	measure func() float64
}

// compareRounds measures all contenders in each iteration, in random order. It reports their
// medians, and their ratios to the first with the margins of the 95 % confidence intervals.
func compareRounds(b *testing.B, unit string, all ...contender) {
	values := make([][]float64, len(all))
	ratios := make([][]float64, len(all))
	for round := 0; b.Loop(); round++ {
		for _, i := range rand.Perm(len(all)) {
			values[i] = append(values[i], all[i].measure())
		}
		for i := range all {
			ratios[i] = append(ratios[i], values[i][round]/values[0][round])
		}
	}
	b.ReportMetric(0, "ns/op")
	for i, c := range all {
		b.ReportMetric(stats.Percentile(values[i], 50), c.name+"-"+unit)
		if i > 0 && slices.Min(values[i]) > 0 && slices.Min(values[0]) > 0 {
			mean, margin := paired.Mean(ratios[i])
			b.ReportMetric(mean, c.name+"/"+all[0].name)
			b.ReportMetric(margin, c.name+"/"+all[0].name+"±")
		}
	}
}
