package abortset_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/catchup"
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
// the shortest and the longest complete list. Set and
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

// The test divides every small log into appends in every way, and builds Kafka's transaction index for
// each. Every batch has one byte, so the longest append is exactly the limit. No certain verdict may be
// wrong, whether the doubt begins with the window or before it.
func TestAllSmallLogsOfAFollower(t *testing.T) {
	var c followerChecker
	for length := 1; length <= maxLogLength(6); length++ {
		eachLog(length, 1, func(m *modelLog) {
			if len(m.aborted) < 2 { // no entry can hide another
				return
			}
			for division := range 1 << (length - 1) {
				lsos, longest := m.indexedLSOs(division)
				m.eachWindow(func(from, to int) { c.check(t, m, lsos, longest, from, to) })
			}
		})
	}
	require.Positive(t, c.hidden, "windows in which Response alone delivers aborted data")
}

// indexedLSOs returns the LSO in the index entry of each aborted transaction, and the length of the longest
// append. Bit i of division is set if an append ends after position i.
func (m *modelLog) indexedLSOs(division int) (lsos []int, longest int) {
	var ongoing []int // the positions at which the transactions begin
	var open [3]bool
	begin := 0
	for end := 1; end <= len(m.log); end++ {
		if end < len(m.log) && division&(1<<(end-1)) == 0 {
			continue
		}
		for i := begin; i < end; i++ {
			e := m.log[i]
			if e.kind() == abortset.Transactional && !open[e.producer()] {
				ongoing = append(ongoing, i)
			}
			open[e.producer()] = e.kind() == abortset.Transactional
		}
		for i := begin; i < end; i++ {
			e := m.log[i]
			own := slices.IndexFunc(ongoing, func(first int) bool { return m.log[first].producer() == e.producer() && first < i })
			if !e.isMarker() || own < 0 {
				continue
			}
			lso := i + 1
			if other := slices.IndexFunc(ongoing, func(first int) bool { return m.log[first].producer() != e.producer() }); other >= 0 {
				lso = ongoing[other]
			}
			if e.kind() == abortset.Abort {
				lsos = append(lsos, lso)
			}
			ongoing = slices.Delete(ongoing, own, own+1)
		}
		longest = max(longest, end-begin)
		begin = end
	}
	return lsos, longest
}

type followerChecker struct {
	response abortset.Response
	list     []abortset.AbortedTransaction
	hidden   int
}

func (c *followerChecker) check(t *testing.T, m *modelLog, lsos []int, appendBytes, from, to int) {
	c.list = c.list[:0]
	for i, txn := range m.aborted {
		if txn.marker >= from && txn.first < to {
			c.list = append(c.list, abortset.AbortedTransaction{ProducerID: txn.producer, FirstOffset: int64(txn.first)})
		}
		if lsos[i] >= to {
			break
		}
	}
	batches, want := m.batches[from:to], m.want[from:to]
	verdicts, _ := c.response.Judge(batches, c.list)
	if !slices.Equal(want, verdicts) {
		c.hidden++
	}
	for start := range from + 1 {
		d := catchup.Doubt{ReplicaFetchBytes: appendBytes}
		for _, b := range m.batches[start:to] {
			d.Observe(b, 1)
		}
		n := d.CertainEnd(batches, verdicts, 0)
		if !slices.Equal(want[:n], verdicts[:n]) {
			require.Fail(t, "Doubt", "%v with LSOs %v from %d to %d, observed from %d: %v", m.log, lsos, from, to, start, verdicts[:n])
		}
	}
}
