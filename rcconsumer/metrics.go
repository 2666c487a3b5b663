package rcconsumer

import (
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/internal/pass"
)

// Metrics is the result of [Consumer.Metrics]. Later versions may add fields to
// it and to its element types.
type Metrics struct {
	// Partitions lists the consumed partitions in no particular order. It omits
	// revoked partitions, and is empty once the consumer is closed.
	Partitions []PartitionMetrics
	// Topics has the counters of every topic consumed since New. Of the topics that
	// were deleted or purged over a minute ago, only the latest 100 keep their entries.
	// The others are added up under the name "", so sums over all topics never decrease.
	Topics map[string]TopicTotals
	// Anomalies counts the anomalies since New by Kind; see [Anomaly]. Every kind
	// has an entry.
	Anomalies map[string]int64
	// LastDelivery is when a poll last returned records, or zero. [Consumer.Records]
	// does not read the clock for each record, so its time may be as late as the
	// next call of Metrics or Health.
	LastDelivery time.Time
}

// PartitionMetrics is a consistent snapshot of one partition.
type PartitionMetrics struct {
	PartitionLag
	// HeldBackFor is how long the current last stable offset has been seen below
	// the high watermark, or 0. Unlike StableSince, it excludes any idle time
	// before the transaction.
	HeldBackFor time.Duration
}

// TopicTotals holds a topic's counters. They count like [PartitionStats], but
// include partitions that were revoked or removed, so they never decrease.
type TopicTotals struct {
	DeliveredRecords, DeliveredBytes int64
	AbortedRecords                   int64
	CommitMarkers, AbortMarkers      int64 // 0 at read_uncommitted
}

// Metrics returns a snapshot for a metrics exporter, such as package rcprom. It
// sends no requests and may be called at any time from any goroutine.
func (c *Consumer) Metrics() Metrics {
	m := Metrics{LastDelivery: c.activity.lastDelivery()}
	open := c.ctx.Err() == nil
	for _, p := range c.allPartitions() {
		p.lockPassive()
		p.flushTotalsLocked()
		if open && !p.group.revoked() && !p.closed {
			m.Partitions = append(m.Partitions, p.metricsLocked(time.Now()))
		}
		p.unlock()
	}
	m.Topics, m.Anomalies = c.totals.snapshot()
	return m
}

func (p *partition) metricsLocked(now time.Time) PartitionMetrics {
	m := PartitionMetrics{PartitionLag: p.lagLocked(now)}
	if !p.heldSince.IsZero() {
		m.HeldBackFor = now.Sub(p.heldSince)
	}
	return m
}

// flushTotalsLocked adds the deliveries since its last call to the totals. It
// runs when they are read and when the partition closes, which spares polls a
// shared counter.
func (p *partition) flushTotalsLocked() {
	p.totals.addDelivered(p.topic, p.stats.DeliveredRecords-p.flushed.DeliveredRecords, p.stats.DeliveredBytes-p.flushed.DeliveredBytes)
	p.flushed = p.stats
}

// totals holds the counters that outlive partitions.
type totals struct {
	mu        sync.Mutex
	topics    map[string]TopicTotals
	anomalies map[string]int64
}

func newTotals() *totals {
	return &totals{
		topics:    make(map[string]TopicTotals),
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

func (t *totals) names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(t.topics)), func(topic string) bool { return topic == "" })
}

// forget moves the counters of topics to the entry without a name.
func (t *totals) forget(topics map[string]bool) {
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

func (t *totals) snapshot() (map[string]TopicTotals, map[string]int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.topics), maps.Clone(t.anomalies)
}
