package abortset_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
)

// Outcomes of compaction for one batch.
const (
	kept    = iota
	removed // leaves an offset gap
	emptied // a marker becomes an empty control batch
	outcomes
)

// States of the transaction index after compaction.
const (
	exact  = iota // keeps entries whose marker is intact, as Kafka's cleaner does
	pruned        // keeps only entries that still have data, the required minimum
	stale         // keeps entries even after their marker is removed, a broker bug
	numIndexStates
)

// tally counts responses by outcome. The uncompacted log defines the correct
// verdicts.
type tally struct {
	responses          int
	setLost, setLeaked int // Set dropped committed data, or delivered aborted data
	lost, leaked       int // the same for Response
	anomalous          int // an anomaly was reported
	falseAlarms        int // an anomaly was reported although Set was correct
}

// The test enumerates every fetch window of every small log, under every
// possible removal of data batches and of markers that have no data left. The
// logs have no open transactions, because the cleaner stops at the LSO.
//
// With an index that Kafka's cleaner can produce, Set and Response are always
// correct and there are no anomalies. With a stale index, the Java client's
// algorithm drops committed data. Response recovers that data unless a gap
// separates it from its marker or the marker is outside the window, and reports
// the stale entries as Contradicted.
func TestCompactedLogs(t *testing.T) {
	tests := []struct {
		length     int
		healthy    tally // exact or pruned index
		stale      tally
		staleToEnd tally // stale index, only windows that reach the log end
	}{
		{length: 1, healthy: tally{responses: 1}, stale: tally{responses: 1}, staleToEnd: tally{responses: 1}},
		{length: 2, healthy: tally{responses: 117}, stale: tally{responses: 117}, staleToEnd: tally{responses: 78}},
		{length: 3, healthy: tally{responses: 6066}, stale: tally{responses: 6066}, staleToEnd: tally{responses: 3033}},
		{
			length: 4, healthy: tally{responses: 223310},
			stale:      tally{responses: 223310, setLost: 16, lost: 8, anomalous: 8},
			staleToEnd: tally{responses: 89324, setLost: 8, lost: 0, anomalous: 8},
		},
		{
			length: 5, healthy: tally{responses: 6797205},
			stale:      tally{responses: 6797205, setLost: 1352, lost: 692, anomalous: 660},
			staleToEnd: tally{responses: 2265735, setLost: 580, lost: 32, anomalous: 548},
		},
		{
			length: 6, healthy: tally{responses: 183295287},
			stale:      tally{responses: 183295287, setLost: 69712, lost: 36424, anomalous: 33328},
			staleToEnd: tally{responses: 52370082, setLost: 26200, lost: 2672, anomalous: 23560},
		},
	}
	for _, test := range tests {
		t.Run(fmt.Sprintf("length=%d", test.length), func(t *testing.T) {
			skipLongLogs(t, test.length, 5)
			var c compactor
			c.visit = func(m *modelLog) {
				m.eachWindow(func(from, to int) { c.read(m, from, to) })
			}
			eachLog(test.length, 1, func(m *modelLog) {
				if m.lso == test.length {
					c.outcome = make([]int, test.length)
					c.compact(m, 0, 0)
				}
			})
			require.Equal(t, test.healthy, c.tallies[exact], "exact")
			require.Equal(t, test.healthy, c.tallies[pruned], "pruned")
			require.Equal(t, test.stale, c.tallies[stale], "stale")
			require.Equal(t, test.staleToEnd, c.staleToEnd, "stale, windows that reach the log end")
		})
	}
}

// compactor enumerates the possible compactions of a log and counts wrong
// verdicts.
type compactor struct {
	visit func(*modelLog)

	tallies    [numIndexStates]tally
	staleToEnd tally

	outcome  []int // indexed by position
	batches  []abortset.Batch
	want     []abortset.Verdict
	list     []abortset.AbortedTransaction
	set      abortset.Set
	response abortset.Response
}

// compact enumerates the outcomes for the batches from position i on. Data is
// kept or removed. A marker with no data left may also be removed or emptied.
// Only logs that lose at least one data batch are visited.
func (c *compactor) compact(m *modelLog, i, numRemoved int) {
	if i == len(m.log) {
		if numRemoved > 0 {
			c.visit(m)
		}
		return
	}
	c.outcome[i] = kept
	c.compact(m, i+1, numRemoved)
	switch {
	case m.log[i].isData():
		c.outcome[i] = removed
		c.compact(m, i+1, numRemoved+1)
	case !c.hasData(m, i):
		c.outcome[i] = removed
		c.compact(m, i+1, numRemoved)
		c.outcome[i] = emptied
		c.compact(m, i+1, numRemoved)
	}
}

// hasData reports whether the transaction ended by the marker at position i has
// a data batch left.
func (c *compactor) hasData(m *modelLog, i int) bool {
	for j := i - 1; j >= 0; j-- {
		if m.log[j].producer() != m.log[i].producer() {
			continue
		}
		if m.log[j].isMarker() {
			return false
		}
		if c.outcome[j] == kept {
			return true
		}
	}
	return false
}

// read filters a window of the compacted log once per index state.
func (c *compactor) read(m *modelLog, from, to int) {
	c.fetch(m, from, to)
	for index := range c.tallies {
		c.listFrom(m, from, index)
		one := c.filter()
		c.tallies[index].add(one)
		if index == stale && to == len(m.log) {
			c.staleToEnd.add(one)
		}
	}
}

// fetch fills c.batches and c.want with a window of the compacted log.
func (c *compactor) fetch(m *modelLog, from, to int) {
	c.batches = c.batches[:0]
	c.want = c.want[:0]
	for i := from; i < to; i++ {
		if c.outcome[i] == removed {
			continue
		}
		b := m.batches[i]
		if c.outcome[i] == emptied {
			b.Kind = abortset.EmptyControl
		}
		c.batches = append(c.batches, b)
		c.want = append(c.want, m.want[i])
	}
}

// listFrom fills c.list with the index entries for a fetch at position from.
func (c *compactor) listFrom(m *modelLog, from, index int) {
	c.list = c.list[:0]
	for _, a := range m.aborted {
		if a.marker >= from && c.indexed(m, a, index) {
			c.list = append(c.list, abortset.AbortedTransaction{ProducerID: a.producer, FirstOffset: int64(a.first)})
		}
	}
}

func (c *compactor) indexed(m *modelLog, a abortedTxn, index int) bool {
	switch index {
	case exact:
		return c.outcome[a.marker] == kept
	case pruned:
		return c.hasData(m, a.marker)
	}
	return true
}

func (c *compactor) filter() tally {
	one := tally{responses: 1}
	verdicts, anomalies := c.response.Judge(c.batches, c.list)
	one.lost, one.leaked = compareVerdicts(verdicts, c.want)
	one.anomalous = min(1, len(anomalies))

	c.set.Reset(c.list)
	for i, b := range c.batches { // reuse the slice returned by Response
		verdicts[i] = c.set.Judge(b)
	}
	one.setLost, one.setLeaked = compareVerdicts(verdicts, c.want)
	if one.setLost+one.setLeaked == 0 {
		one.falseAlarms = one.anomalous
	}
	return one
}

func (t *tally) add(one tally) {
	t.responses += one.responses
	t.setLost += one.setLost
	t.setLeaked += one.setLeaked
	t.lost += one.lost
	t.leaked += one.leaked
	t.anomalous += one.anomalous
	t.falseAlarms += one.falseAlarms
}

// compareVerdicts reports, as 0 or 1, whether verdicts lose committed data and whether
// they leak aborted data.
func compareVerdicts(verdicts, want []abortset.Verdict) (lost, leaked int) {
	for i, v := range verdicts {
		if v == abortset.Drop && want[i] == abortset.Deliver {
			lost = 1
		}
		if v == abortset.Deliver && want[i] == abortset.Drop {
			leaked = 1
		}
	}
	return lost, leaked
}
