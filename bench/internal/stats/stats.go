// Package stats summarizes samples.
package stats

import (
	"slices"
)

// Percentile sorts values and returns the one at the nearest rank, or zero if
// there are none. percent is between 1 and 100.
func Percentile[T ~int64 | ~float64](values []T, percent int) T {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[(len(values)*percent-1)/100]
}
