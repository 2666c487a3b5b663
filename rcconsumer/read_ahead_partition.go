package rcconsumer

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// partitionAhead is a partition's state of read-ahead. It is guarded by partition.mu.
type partitionAhead struct {
	// stream is the latest stream of the partition, or nil. It counts only while the cursor has
	// the stream's generation.
	stream *aheadStream
	// scanned is the record bytes of the responses that have shown a backlog. It belongs to cursor
	// generation gen, so a seek starts over.
	scanned   int64
	gen       uint64
	notBefore time.Time // after a range that brought no records
}

// record adds a response of the given bytes that was scanned under generation gen.
func (pa *partitionAhead) record(gen uint64, bytes int) {
	if pa.gen != gen {
		pa.gen = gen
		pa.scanned = 0
	}
	pa.scanned += int64(bytes)
}

// readsAheadLocked reports whether a run fetches the partition.
func (p *partition) readsAheadLocked() bool {
	return p.ahead.stream != nil && p.ahead.stream.gen == p.cursor.Gen()
}

// earnedAheadLocked reports whether the application has consumed a response since the last seek.
func (p *partition) earnedAheadLocked() bool {
	return p.ahead.gen == p.cursor.Gen() && p.ahead.scanned > int64(p.queue.Bytes())
}

// backlogLocked estimates the bytes below the end offset. It returns 0 for a partition that is
// not to be read ahead.
func (p *partition) backlogLocked(l readahead.Limits, sample readahead.Extent, now time.Time) int64 {
	fetchable := p.hasValidOffsetLocked() && !p.pauses.IsPaused(p.topic, p.id)
	if !p.cursor.ExpectsData(p.pos.end()) || !fetchable || p.topicID.Suspect() || p.failures.fetch.Active() {
		return 0
	}
	backlog := sample.Estimate(p.pos.end() - p.cursor.Offset())
	if backlog < l.MinBacklog() || now.Before(p.ahead.notBefore) {
		return 0
	}
	return backlog
}

// measureLocked measures the records that the fetcher has just scanned. Many of them, with more to
// come, are a sample of the topic's backlog.
func (p *partition) measureLocked(pr *partitionResponse) {
	l, records := pr.aheadLimits, pr.part.RecordBatches
	p.extent = readahead.Measure(records, pr.target.offset)
	if !l.Enabled() || p.extent.Empty() || int64(len(records)) < l.MinRange() || !p.cursor.ExpectsData(p.pos.end()) {
		return
	}
	p.ahead.record(p.cursor.Gen(), len(records))
	if pr.samples == nil {
		pr.samples = make(map[string]readahead.Extent)
	}
	pr.samples[p.topic] = p.extent
}
