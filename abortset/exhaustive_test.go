package abortset_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
)

var exhaustive = flag.Int("exhaustive", 0, "maximum number of batches in the enumerated logs (0 uses each test's default)")

// skipLongLogs skips a test of logs that are longer than maxLogLength.
func skipLongLogs(t *testing.T, length, full int) {
	if length > maxLogLength(full) {
		t.Skipf("slow; run with -exhaustive=%d", length)
	}
}

// maxLogLength returns the longest log that a test enumerates. Each extra batch
// multiplies the run time by 10 or more, so -short omits the last.
func maxLogLength(full int) int {
	switch {
	case *exhaustive > 0:
		return *exhaustive
	case testing.Short():
		return full - 1
	}
	return full
}

// wantWindows is the expected number of checks for each log length. It guards
// against the enumeration shrinking by accident.
var wantWindows = map[int]int{1: 5, 2: 136, 3: 2085, 4: 25760, 5: 283717, 6: 2903880, 7: 28208693, 8: 263326912}

// The test enumerates every fetch window of every small two-producer log, with
// the shortest and the longest list that a correct broker may send. Set and
// Response must match the transaction outcomes and report no anomaly.
func TestAllSmallLogs(t *testing.T) {
	for length := 1; length <= max(6, *exhaustive); length++ {
		t.Run(fmt.Sprintf("length=%d", length), func(t *testing.T) {
			skipLongLogs(t, length, 6)
			var c windowChecker
			eachLog(length, 1, func(m *modelLog) {
				m.eachWindow(func(from, to int) {
					c.check(t, m, from, to, to)
					if to < length {
						c.check(t, m, from, to, length)
					}
				})
			})
			require.Equal(t, wantWindows[length], c.windows)
		})
	}
}

// windowChecker holds the reusable state and the counter for checking windows.
type windowChecker struct {
	set      abortset.Set
	response abortset.Response
	list     []abortset.AbortedTransaction
	windows  int
}

// check checks the window [from, to), listing the aborted transactions that
// start below bound.
func (c *windowChecker) check(t *testing.T, m *modelLog, from, to, bound int) {
	c.windows++
	c.list = m.list(c.list[:0], from, bound)
	batches, want := m.batches[from:to], m.want[from:to]
	verdicts, anomalies := c.response.Judge(batches, c.list)
	if len(anomalies) > 0 || !slices.Equal(want, verdicts) {
		require.Fail(t, "Response", "%v from %d to %d, list %v: %v, want %v, anomalies %v", m.log, from, to, c.list, verdicts, want, anomalies)
	}
	c.set.Reset(c.list)
	for i, b := range batches {
		if v := c.set.Judge(b); v != want[i] {
			require.Fail(t, "Set", "%v from %d to %d, list %v, batch %d: %v, want %v", m.log, from, to, c.list, i, v, want[i])
		}
	}
}
