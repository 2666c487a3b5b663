package rcconsumer

import (
	"maps"
	"slices"
	"sync"

	"example.com/readcommitted/internal/pass"
)

// partitionStats has the fields of the consumer's PartitionStats.
type partitionStats struct {
	DeliveredBatches, DeliveredRecords, DeliveredBytes int64
	AbortedBatches, AbortedRecords, AbortedBytes       int64
	ControlBatches                                     int64
	FetchedBytes                                       int64
	Anomalies                                          int64
}

// AddScan adds a scan of fetched bytes.
func (s *partitionStats) AddScan(c pass.Counts, fetched int) {
	s.AbortedBatches += c.AbortedBatches
	s.AbortedRecords += c.AbortedRecords
	s.AbortedBytes += c.AbortedBytes
	s.ControlBatches += c.ControlBatches
	s.FetchedBytes += int64(fetched)
}

// AddDelivered adds records returned from a batch. The batch and its bytes are
// added only with its first records.
func (s *partitionStats) AddDelivered(k *pass.Kept, records int, first bool) {
	if k.Control || records == 0 {
		return
	}
	s.DeliveredRecords += int64(records)
	if first {
		s.DeliveredBatches++
		s.DeliveredBytes += int64(len(k.Batch.Bytes()))
	}
}

// FlushTotals adds the deliveries since its last call to the totals. It
// runs when they are read and when the partition closes, which spares polls a
// shared counter.
func (p *partition) FlushTotals() {
	p.lockPassive()
	defer p.unlock()
	p.flushTotalsLocked()
}

func (p *partition) flushTotalsLocked() {
	p.env.Totals.addDelivered(p.topic, p.stats.DeliveredRecords-p.flushed.DeliveredRecords, p.stats.DeliveredBytes-p.flushed.DeliveredBytes)
	p.flushed = p.stats
}

// topicTotals has the fields of the consumer's TopicTotals.
type topicTotals struct {
	DeliveredRecords, DeliveredBytes int64
	AbortedRecords                   int64
	CommitMarkers, AbortMarkers      int64
}

// totals holds the counters that outlive partitions.
type totals struct {
	mu        sync.Mutex
	topics    map[string]topicTotals
	anomalies map[string]int64
}

// newTotals returns totals that are all zero.
func newTotals() *totals {
	return &totals{
		topics:    make(map[string]topicTotals),
		anomalies: map[string]int64{"missing": 0, "contradicted": 0, "duplicate": 0, "leaked": 0},
	}
}

func (t *totals) addDelivered(topic string, records, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.topics[topic]
	sum.DeliveredRecords += records
	sum.DeliveredBytes += bytes
	t.topics[topic] = sum
}

func (t *totals) addScan(topic string, res *pass.Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.topics[topic]
	sum.AbortedRecords += res.Counts.AbortedRecords
	sum.CommitMarkers += res.Markers.Commit
	sum.AbortMarkers += res.Markers.Abort
	t.topics[topic] = sum
	for _, a := range res.Anomalies {
		t.anomalies[a.Kind.String()]++
	}
}

// Names returns the topics that have counters.
func (t *totals) Names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(t.topics)), func(topic string) bool { return topic == "" })
}

// Forget moves the counters of topics to the entry without a name.
func (t *totals) Forget(topics map[string]bool) {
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
		t.topics[""] = sum
		delete(t.topics, topic)
	}
}

// Snapshot returns copies of the counters by topic, and of the anomalies by kind.
func (t *totals) Snapshot() (map[string]topicTotals, map[string]int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.topics), maps.Clone(t.anomalies)
}
