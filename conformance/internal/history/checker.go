package history

import (
	"cmp"
	"slices"
	"sync"
)

// Checker detects anomalies in one history.
type Checker struct {
	run        uint64
	partitions int

	mu        sync.Mutex
	streams   map[streamKey]*stream
	readers   []*Reader
	ackedEnds []int64 // by partition, one past the highest acknowledged offset
	counts    map[anomalyKey]int
	anomalies []Anomaly
	unchecked int
	hidden    int

	showsAborted bool // the log contains records of an aborted transaction
}

// NewChecker returns a checker for the history with the given run ID and
// partition count.
func NewChecker(run uint64, partitions int) *Checker {
	return &Checker{
		run: run, partitions: partitions, streams: map[streamKey]*stream{}, ackedEnds: make([]int64, partitions), counts: map[anomalyKey]int{},
	}
}

// maxAnomalies limits the anomalies stored per kind and reader.
const maxAnomalies = 3

// reportOnce records an anomaly in p, at most once per kind and reader.
func (c *Checker) reportOnce(p *part, kind Kind, reader string, offset int64, expected, observed string) {
	a := anomalyKey{kind, reader}
	if slices.Contains(p.reported, a) {
		return
	}
	p.reported = append(p.reported, a)
	c.report(Anomaly{kind, reader, p.partition, offset, p.txn.String() + ": " + expected, observed})
}

func (c *Checker) report(a Anomaly) {
	key := anomalyKey{a.Kind, a.Reader}
	c.counts[key]++
	if c.counts[key] <= maxAnomalies {
		c.anomalies = append(c.anomalies, a)
	}
}

// Report records an anomaly that the caller detected.
func (c *Checker) Report(a Anomaly) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report(a)
}

// Anomalies returns the first few anomalies of each kind and reader, and the
// total number detected.
func (c *Checker) Anomalies() (first []Anomaly, total int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.counts {
		total += n
	}
	return slices.Clone(c.anomalies), total
}

// HasAnomaly reports whether any of the named readers saw an anomaly. The log reader's
// name is "".
func (c *Checker) HasAnomaly(readers ...string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.anomalies, func(a Anomaly) bool { return slices.Contains(readers, a.Reader) })
}

// Unchecked returns the number of records left unchecked because their
// transactions were pruned, and the number of aborted records that the broker
// hid at read_uncommitted.
func (c *Checker) Unchecked() (unchecked, hidden int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unchecked, c.hidden
}

// Lag returns the largest lag of any active reader in any partition, measured in
// offsets from the last acknowledged record.
func (c *Checker) Lag() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	lag := int64(0)
	for _, r := range c.readers {
		for partition, end := range c.ackedEnds {
			if !r.closed {
				lag = max(lag, end-r.next[partition])
			}
		}
	}
	return lag
}

// Signature returns the distinct kinds of the anomalies, sorted. It is used to
// recognize the same failure in another history.
func Signature(anomalies []Anomaly) []Kind {
	var kinds []Kind
	for _, a := range anomalies {
		kinds = append(kinds, a.Kind)
	}
	slices.SortFunc(kinds, func(a, b Kind) int { return cmp.Compare(a, b) })
	return slices.Compact(kinds)
}
