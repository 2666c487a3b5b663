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
	indexes
)

// tally counts responses by outcome. The uncompacted log defines the correct
// verdicts.
type tally struct {
	responses          int
	setLost, setLeaked int // Set dropped committed data, or delivered aborted data
	lost, leaked       int // the same for Response
	anomalous          int // an anomaly was reported
	unprovoked         int // an anomaly was reported although Set was correct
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
		length  int
		healthy tally // exact or pruned index
		stale   tally
		whole   tally // stale index, only windows that reach the log end
	}{
		{length: 1, healthy: tally{responses: 1}, stale: tally{responses: 1}, whole: tally{responses: 1}},
		{length: 2, healthy: tally{responses: 117}, stale: tally{responses: 117}, whole: tally{responses: 78}},
		{length: 3, healthy: tally{responses: 6066}, stale: tally{responses: 6066}, whole: tally{responses: 3033}},
		{
			length: 4, healthy: tally{responses: 223310},
			stale: tally{responses: 223310, setLost: 16, lost: 8, anomalous: 8},
			whole: tally{responses: 89324, setLost: 8, lost: 0, anomalous: 8},
		},
		{
			length: 5, healthy: tally{responses: 6797205},
			stale: tally{responses: 6797205, setLost: 1352, lost: 692, anomalous: 660},
			whole: tally{responses: 2265735, setLost: 580, lost: 32, anomalous: 548},
		},
		{
			length: 6, healthy: tally{responses: 183295287},
			stale: tally{responses: 183295287, setLost: 69712, lost: 36424, anomalous: 33328},
			whole: tally{responses: 52370082, setLost: 26200, lost: 2672, anomalous: 23560},
		},
	}
	for _, test := range tests {
		t.Run(fmt.Sprintf("length=%d", test.length), func(t *testing.T) {
			if test.length > longestLog() || test.length == 6 && *exhaustive < 6 {
				t.Skip("takes long; -exhaustive", test.length, "runs it")
			}
			var c compactor
			c.visit = func(w *world) {
				w.eachWindow(func(from, to int) { c.read(w, from, to) })
			}
			eachWorld(test.length, 1, func(w *world) {
				if w.stable == test.length {
					c.left = make([]int, test.length)
					c.compact(w, 0, 0)
				}
			})
			require.Equal(t, test.healthy, c.tallies[exact], "exact")
			require.Equal(t, test.healthy, c.tallies[pruned], "pruned")
			require.Equal(t, test.stale, c.tallies[stale], "stale")
			require.Equal(t, test.whole, c.whole, "stale, windows that reach the log end")
		})
	}
}

// compactor enumerates the possible compactions of a log and counts wrong
// verdicts.
type compactor struct {
	visit func(*world)

	tallies [indexes]tally
	whole   tally

	left     []int // indexed by position
	batches  []abortset.Batch
	fates    []abortset.Verdict
	list     []abortset.AbortedTransaction
	set      abortset.Set
	response abortset.Response
}

// compact enumerates the outcomes for the batches from position i on. Data is
// kept or removed. A marker with no data left may also be removed or emptied.
// Only logs that lose at least one data batch are visited.
func (c *compactor) compact(w *world, i, gone int) {
	if i == len(w.log) {
		if gone > 0 {
			c.visit(w)
		}
		return
	}
	c.left[i] = kept
	c.compact(w, i+1, gone)
	switch {
	case w.log[i].isData():
		c.left[i] = removed
		c.compact(w, i+1, gone+1)
	case !c.hasData(w, i):
		c.left[i] = removed
		c.compact(w, i+1, gone)
		c.left[i] = emptied
		c.compact(w, i+1, gone)
	}
}

// hasData reports whether the transaction ended by the marker at position i has
// a data batch left.
func (c *compactor) hasData(w *world, i int) bool {
	for j := i - 1; j >= 0; j-- {
		if w.log[j].producer() != w.log[i].producer() {
			continue
		}
		if w.log[j].isMarker() {
			return false
		}
		if c.left[j] == kept {
			return true
		}
	}
	return false
}

// read filters a window of the compacted log once per index state.
func (c *compactor) read(w *world, from, to int) {
	c.fetch(w, from, to)
	for index := range c.tallies {
		c.listFrom(w, from, index)
		one := c.judge()
		c.tallies[index].add(one)
		if index == stale && to == len(w.log) {
			c.whole.add(one)
		}
	}
}

// fetch fills c.batches and c.want with a window of the compacted log.
func (c *compactor) fetch(w *world, from, to int) {
	c.batches, c.fates = c.batches[:0], c.fates[:0]
	for i := from; i < to; i++ {
		if c.left[i] == removed {
			continue
		}
		b := w.batches[i]
		if c.left[i] == emptied {
			b.Kind = abortset.EmptyControl
		}
		c.batches, c.fates = append(c.batches, b), append(c.fates, w.fate[i])
	}
}

// listFrom fills c.list with the index entries for a fetch at position from.
func (c *compactor) listFrom(w *world, from, index int) {
	c.list = c.list[:0]
	for _, a := range w.aborted {
		if a.marker >= from && c.indexed(w, a, index) {
			c.list = append(c.list, abortset.AbortedTransaction{ProducerID: a.producer, FirstOffset: int64(a.first)})
		}
	}
}

func (c *compactor) indexed(w *world, a aborted, index int) bool {
	switch index {
	case exact:
		return c.left[a.marker] == kept
	case pruned:
		return c.hasData(w, a.marker)
	}
	return true
}

func (c *compactor) judge() tally {
	one := tally{responses: 1}
	verdicts, anomalies := c.response.Judge(c.batches, c.list)
	one.lost, one.leaked = differ(verdicts, c.fates)
	one.anomalous = min(1, len(anomalies))

	c.set.Reset(c.list)
	for i, b := range c.batches { // reuse the slice returned by Response
		verdicts[i] = c.set.Judge(b)
	}
	one.setLost, one.setLeaked = differ(verdicts, c.fates)
	if one.setLost+one.setLeaked == 0 {
		one.unprovoked = one.anomalous
	}
	return one
}

func (y *tally) add(one tally) {
	y.responses += one.responses
	y.setLost += one.setLost
	y.setLeaked += one.setLeaked
	y.lost += one.lost
	y.leaked += one.leaked
	y.anomalous += one.anomalous
	y.unprovoked += one.unprovoked
}

// differ reports, as 0 or 1, whether verdicts lose committed data and whether
// they leak aborted data.
func differ(verdicts, fates []abortset.Verdict) (lost, leaked int) {
	for i, v := range verdicts {
		if v == abortset.Drop && fates[i] == abortset.Deliver {
			lost = 1
		}
		if v == abortset.Deliver && fates[i] == abortset.Drop {
			leaked = 1
		}
	}
	return lost, leaked
}
