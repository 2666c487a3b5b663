// Package paired compares two clients that were measured in the same rounds.
package paired

import (
	"math"

	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"
)

// MinRounds is the number of rounds from which a ratio has a confidence interval.
const MinRounds = 3

// Mean returns the geometric mean of the ratios within each round, in which the machine's drift
// cancels. margin is the distance to the upper end of the 95 % confidence interval, or 0 with too
// few rounds. The lower end is closer.
func Mean(ratios []float64) (mean, margin float64) {
	var logs []float64
	for _, r := range ratios {
		logs = append(logs, math.Log(r))
	}
	logMean, deviation := stat.MeanStdDev(logs, nil)
	mean = math.Exp(logMean)
	if len(logs) < MinRounds {
		return mean, 0
	}
	n := float64(len(logs))
	t := distuv.StudentsT{Sigma: 1, Nu: n - 1}.Quantile(0.975)
	return mean, math.Exp(logMean+t*stat.StdErr(deviation, n)) - mean
}
