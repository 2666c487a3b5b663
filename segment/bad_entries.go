package segment

import "fmt"

// maxBadRuns is the number of runs of bad entries that get a problem each, for one .txnindex.
const maxBadRuns = 100

// badEntries sums up adjacent entries of one .txnindex that are invalid or match no abort
// marker. The log does not bound their number: a padded file has millions.
type badEntries struct {
	first *Problem // of the current run; nil if there is none
	count int64
	last  int64 // position of the run's last entry
	runs  int   // reported so far
}

// full reports whether the current run takes all remaining bad entries, adjacent or not.
func (b *badEntries) full() bool { return b.runs >= maxBadRuns }

// reject adds the current entry to a run. It calls describe only for a run's first entry.
func (c *indexCheck) reject(describe func() *Problem) {
	if c.entry.Position != c.bad.last+indexEntryLen && !c.bad.full() {
		c.endRun()
	}
	if c.bad.first == nil {
		c.bad.first = describe()
	}
	c.bad.count++
	c.bad.last = c.entry.Position
}

// endRun reports the current run, if there is one.
func (c *indexCheck) endRun() {
	p := c.bad.first
	if p == nil {
		return
	}
	if c.bad.count > 1 {
		p.Reason = fmt.Sprintf("%d bad entries, the last at byte %d; the first: %s", c.bad.count, c.bad.last, p.Reason)
		p.Effect = "consumers may fail, receive aborted records or skip committed ones"
	}
	c.bad = badEntries{runs: c.bad.runs + 1}
	c.emit(p)
}
