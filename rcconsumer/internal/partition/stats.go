package partition

import (
	"maps"
	"slices"
	"sync"

	"example.com/readcommitted/internal/pass"
)

// Stats has the fields of the consumer's PartitionStats.
type Stats struct {
	DeliveredBatches, DeliveredRecords, DeliveredBytes int64
	AbortedBatches, AbortedRecords, AbortedBytes       int64
	ControlBatches                                     int64
	FetchedBytes                                       int64
	Anomalies                                          int64
}

// AddScan adds a scan of fetched bytes.
func (s *Stats) AddScan(c pass.Counts, fetched int) {
	s.AbortedBatches += c.AbortedBatches
	s.AbortedRecords += c.AbortedRecords
	s.AbortedBytes += c.AbortedBytes
	s.ControlBatches += c.ControlBatches
	s.FetchedBytes += int64(fetched)
}

// AddDelivered adds records returned from a batch. The batch and its bytes are
// added only with its first records.
func (s *Stats) AddDelivered(k *pass.Kept, records int, first bool) {
	if k.Control || records == 0 {
		return
	}
	s.DeliveredRecords += int64(records)
	if first {
		s.DeliveredBatches++
		s.DeliveredBytes += int64(len(k.Batch.Bytes()))
	}
}

// Work counts the steps whose number must not grow with the other partitions. Tests compare it, where times would be noisy.
type Work struct {
	DecodedRecords int64
	Offers         int64 // to a plan
	Locks          int64
	Plans          int64 // of all fetchers; only in a sum
}

// AddWorkTo adds the partition's counts to a sum.
func (p *State) AddWorkTo(sum *Work) {
	p.lockPassive()
	defer p.unlock()
	sum.DecodedRecords += p.work.DecodedRecords
	sum.Offers += p.work.Offers
	sum.Locks += p.work.Locks
}

// FlushTotals adds the deliveries since its last call to the totals. It
// runs when they are read and when the partition closes, which spares polls a
// shared counter.
func (p *State) FlushTotals() {
	p.lockPassive()
	defer p.unlock()
	p.flushTotalsLocked()
}

func (p *State) flushTotalsLocked() {
	p.env.Totals.addDelivered(p.topic, p.stats.DeliveredRecords-p.flushed.DeliveredRecords, p.stats.DeliveredBytes-p.flushed.DeliveredBytes)
	p.flushed = p.stats
}

// TopicTotals has the fields of the consumer's TopicTotals.
type TopicTotals struct {
	DeliveredRecords, DeliveredBytes int64
	AbortedRecords                   int64
	CommitMarkers, AbortMarkers      int64
	ExpiredWaits, FoundOutcomes      int64
}

// Totals holds the counters that outlive partitions.
type Totals struct {
	mu        sync.Mutex
	topics    map[string]TopicTotals
	anomalies map[string]int64
}

// NewTotals returns totals that are all zero.
func NewTotals() *Totals {
	return &Totals{
		topics:    make(map[string]TopicTotals),
		anomalies: map[string]int64{"missing": 0, "contradicted": 0, "duplicate": 0, "leaked": 0, "unmarked": 0, kindUndecidable: 0},
	}
}

func (t *Totals) addDelivered(topic string, records, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.topics[topic]
	sum.DeliveredRecords += records
	sum.DeliveredBytes += bytes
	t.topics[topic] = sum
}

func (t *Totals) addScan(topic string, res *pass.Result, anomalies []Anomaly) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.topics[topic]
	sum.AbortedRecords += res.Counts.AbortedRecords
	sum.CommitMarkers += res.Markers.Commit
	sum.AbortMarkers += res.Markers.Abort
	sum.ExpiredWaits += int64(res.Wait.Expired)
	t.topics[topic] = sum
	for _, a := range anomalies {
		t.anomalies[a.Kind]++
	}
}

func (t *Totals) addFound(topic string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.topics[topic]
	sum.FoundOutcomes++
	t.topics[topic] = sum
}

// Names returns the topics that have counters.
func (t *Totals) Names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(t.topics)), func(topic string) bool { return topic == "" })
}

// Forget moves the counters of topics to the entry without a name.
func (t *Totals) Forget(topics map[string]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for topic := range topics {
		old, ok := t.topics[topic]
		if !ok {
			continue
		}
		sum := t.topics[""]
		sum.DeliveredRecords += old.DeliveredRecords
		sum.DeliveredBytes += old.DeliveredBytes
		sum.AbortedRecords += old.AbortedRecords
		sum.CommitMarkers += old.CommitMarkers
		sum.AbortMarkers += old.AbortMarkers
		sum.ExpiredWaits += old.ExpiredWaits
		sum.FoundOutcomes += old.FoundOutcomes
		t.topics[""] = sum
		delete(t.topics, topic)
	}
}

// Snapshot returns copies of the counters by topic, and of the anomalies by kind.
func (t *Totals) Snapshot() (map[string]TopicTotals, map[string]int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.topics), maps.Clone(t.anomalies)
}
