package report

import (
	"fmt"
	"math"

	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"

	"example.com/readcommitted/bench/internal/result"
)

// minPairs is the number of shared rounds from which a ratio has a confidence interval.
const minPairs = 3

// ratio compares a client with another. It is zero unless both were measured.
type ratio struct {
	value float64
	// margin is the distance to the upper end of the 95 % confidence interval, or 0 if there is
	// none. The lower end is closer.
	margin float64
}

func (r ratio) String() string {
	if r.margin == 0 {
		return fmt.Sprintf("%.2f", r.value)
	}
	return fmt.Sprintf("%.2f ±%.2f", r.value, r.margin)
}

// ratio returns the geometric mean of the ratios within each round, in which the machine's drift
// cancels. With too few shared rounds, it compares the medians.
func (m metric) ratio(c, base result.Cell) ratio {
	var logs []float64
	for _, run := range c.Runs {
		for _, other := range base.Runs {
			if run.Round > 0 && run.Round == other.Round && m.of(run) > 0 && m.of(other) > 0 {
				logs = append(logs, math.Log(m.of(run)/m.of(other)))
			}
		}
	}
	if len(logs) < minPairs {
		return quotient(m.median(c), m.median(base))
	}
	n := float64(len(logs))
	mean, deviation := stat.MeanStdDev(logs, nil)
	t := distuv.StudentsT{Sigma: 1, Nu: n - 1}.Quantile(0.975)
	return ratio{value: math.Exp(mean), margin: math.Exp(mean+t*stat.StdErr(deviation, n)) - math.Exp(mean)}
}

func quotient(value, base float64) ratio {
	if base <= 0 {
		return ratio{}
	}
	return ratio{value: value / base}
}
