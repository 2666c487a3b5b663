package report

import (
	"fmt"

	"example.com/readcommitted/bench/internal/paired"
	"example.com/readcommitted/bench/internal/result"
)

// ratio compares a client with another. It is zero unless both were measured.
type ratio struct {
	value  float64
	margin float64 // see paired.Mean
}

func (r ratio) String() string {
	if r.margin == 0 {
		return fmt.Sprintf("%.2f", r.value)
	}
	return fmt.Sprintf("%.2f ±%.2f", r.value, r.margin)
}

// ratio compares the runs of each round. With too few shared rounds, it compares the medians.
func (m metric) ratio(c, base result.Cell) ratio {
	var ratios []float64
	for _, run := range c.Runs {
		for _, other := range base.Runs {
			if run.Round > 0 && run.Round == other.Round && m.of(run) > 0 && m.of(other) > 0 {
				ratios = append(ratios, m.of(run)/m.of(other))
			}
		}
	}
	if len(ratios) < paired.MinRounds {
		return quotient(m.median(c), m.median(base))
	}
	mean, margin := paired.Mean(ratios)
	return ratio{value: mean, margin: margin}
}

func quotient(value, base float64) ratio {
	if base <= 0 {
		return ratio{}
	}
	return ratio{value: value / base}
}
