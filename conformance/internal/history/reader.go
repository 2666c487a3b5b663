package history

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Reader tracks the records seen by a read_committed consumer or by the log
// reader, which reads at read_uncommitted.
type Reader struct {
	c       *Checker
	name    string
	isLog   bool
	closed  bool
	next    []int64 // next expected offset, by partition
	last    map[streamKey]uint64
	open    []map[int64][]*part // log reader only: parts without a marker, by partition and producer ID
	digests []Digests           // ordered by partition
}

// NewReader registers a read_committed consumer that reads every partition from the
// start.
func (c *Checker) NewReader(name string) *Reader { return c.add(&Reader{name: name}) }

// NewLogReader registers the log reader. It must be called exactly once.
func (c *Checker) NewLogReader() *Reader { return c.add(&Reader{isLog: true}) }

func (c *Checker) add(r *Reader) *Reader {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.c = c
	r.next = make([]int64, c.partitions)
	r.last = map[streamKey]uint64{}
	for range c.partitions {
		r.digests = append(r.digests, Digests{})
		r.open = append(r.open, map[int64][]*part{})
	}
	c.readers = append(c.readers, r)
	return r
}

// Close excludes the reader from lag and pruning decisions.
func (r *Reader) Close() {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	r.closed = true
}

// Digests returns the digests of the records received from partition. The reader
// must be idle.
func (r *Reader) Digests(partition int) Digests { return r.digests[partition] }

// Read checks records delivered to a read_committed consumer, in delivery order.
// at must not be earlier than the time of delivery.
func (r *Reader) Read(partition int, at time.Time, records []Record) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	for _, record := range records {
		if p, v := r.locate(partition, record); p != nil {
			r.checkDelivery(p, v, record.Offset, at)
		}
	}
}

// Advance records that the reader's position in partition has reached next.
func (r *Reader) Advance(partition int, next int64) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	r.next[partition] = max(r.next[partition], next)
}

// locate checks a record's value, order and offset, and returns its part. p is
// nil if the record cannot be checked further.
func (r *Reader) locate(partition int, record Record) (p *part, v Value) {
	c := r.c
	if record.Offset < r.next[partition] {
		c.report(Anomaly{Backwards, r.name, partition, record.Offset, fmt.Sprintf("offset >= %d", r.next[partition]), fmt.Sprintf("offset %d", record.Offset)})
		return nil, v
	}
	r.next[partition] = record.Offset + 1
	r.digests[partition].Add(record.Offset, record.Value)
	v, err := Parse(record.Value)
	key := streamKey{v.Producer, partition}
	st := c.streams[key]
	switch {
	case err != nil:
		c.report(Anomaly{Garbage, r.name, partition, record.Offset, "a value written by this workload", err.Error()})
		return nil, v
	case v.Run != c.run, st == nil, v.Partitions>>partition&1 == 0, v.Sequence >= st.next:
		c.report(Anomaly{Garbage, r.name, partition, record.Offset, "a record written to this partition by this workload", v.String() + ", which does not belong here"})
		return nil, v
	case v.Sequence <= r.last[key]:
		c.report(Anomaly{
			Duplicate, r.name, partition, record.Offset,
			fmt.Sprintf("a record of producer %d with a sequence number above %d", v.Producer, r.last[key]), fmt.Sprintf("%s, sequence number %d", v, v.Sequence),
		})
		return nil, v
	}
	r.checkGap(st, r.last[key], v.Sequence, record.Offset)
	r.last[key] = v.Sequence
	p = st.find(v.Sequence)
	if p == nil {
		c.unchecked++
		return nil, v
	}
	c.checkOffset(p, v, r.name, record.Offset)
	return p, v
}

// checkOffset compares a record's offset with its acknowledgement and with
// earlier reads of its batch.
func (c *Checker) checkOffset(p *part, v Value, reader string, offset int64) {
	for i := range p.batches {
		b := &p.batches[i]
		if v.Sequence < b.first || v.Sequence >= b.first+uint64(b.n) {
			continue
		}
		base := offset - int64(v.Sequence-b.first)
		switch {
		case b.acked >= 0 && b.acked != base:
			c.reportOnce(p, Moved, reader, offset, fmt.Sprintf("%s at offset %d, where it was acknowledged", v, offset-base+b.acked), fmt.Sprintf("offset %d", offset))
		case b.seen >= 0 && b.seen != base:
			c.reportOnce(p, Moved, reader, offset, fmt.Sprintf("%s at offset %d, where it was read before", v, offset-base+b.seen), fmt.Sprintf("offset %d", offset))
		case b.seen < 0:
			b.seen = base
		}
	}
}

// checkDelivery checks that a read_committed consumer was allowed to receive v.
func (r *Reader) checkDelivery(p *part, v Value, offset int64, at time.Time) {
	c, t := r.c, p.txn
	early := func(when string) {
		c.reportOnce(p, EarlyRead, r.name, offset, "no records before the commit is sent", when+": "+v.String())
	}
	if !slices.ContainsFunc(p.deliveries, func(s readerOffset) bool { return s.reader == r.name }) {
		p.deliveries = append(p.deliveries, readerOffset{r.name, offset})
	}
	switch {
	case !v.Ending.mayBeVisible(), t.state == aborting, p.outcome == Aborted:
		c.reportOnce(p, AbortedRead, r.name, offset, "no records of an uncommitted transaction", v.String())
	case t.state == open:
		early("read while the transaction was open")
	case at.Before(t.commitSent):
		early(fmt.Sprintf("read %v before the commit was sent", t.commitSent.Sub(at)))
	}
	// Another reader may have skipped p while its outcome was unknown.
	c.checkPart(p)
}

// checkGap checks the records strictly between sequence numbers last and seq,
// which the reader skipped before reaching offset.
func (r *Reader) checkGap(st *stream, last, seq uint64, offset int64) {
	for i := st.search(last + 1); i < len(st.parts) && st.parts[i].first < seq; i++ {
		p := st.parts[i]
		from := max(p.first, last+1)
		to := min(p.last, seq-1)
		switch {
		case from > to:
		case r.isLog:
			r.markMissing(p, from, to)
		case p.txn.state == aborting || p.outcome == Aborted: // aborted records are meant to be skipped
		case from > p.first || to < p.last:
			r.c.reportOnce(p, Torn, r.name, offset, fmt.Sprintf("all or none of its %d records in the partition", p.last-p.first+1),
				fmt.Sprintf("sequence numbers %d to %d are missing", from, to))
		default:
			p.skips = append(p.skips, readerOffset{r.name, offset})
			r.c.checkPart(p)
		}
	}
	if st.pruned > last {
		r.c.unchecked += int(min(st.pruned, seq-1) - last)
	}
}

// markMissing records that sequence numbers [from, to] are absent from the log.
func (r *Reader) markMissing(p *part, from, to uint64) {
	for i := range p.batches {
		if b := &p.batches[i]; b.first <= to && b.first+uint64(b.n) > from {
			b.missed = true
			if b.acked >= 0 {
				r.c.checkMissing(p, b)
			}
		}
	}
}

// checkMissing handles an acknowledged batch that is absent from the log. A
// broker may hide aborted records at read_uncommitted, so an aborted batch is
// not lost. A batch whose commit was never acknowledged is assumed to be aborted
// and hidden, unless the broker has returned other aborted records.
func (c *Checker) checkMissing(p *part, b *batch) {
	maybeAborted := p.txn.state == committing && p.txn.ending != NonTransactional && p.inLog == 0 && !c.showsAborted
	if p.txn.state == aborting || p.outcome == Aborted || !p.txn.ending.mayBeVisible() || maybeAborted {
		c.hidden += b.n
		return
	}
	c.reportOnce(p, Lost, "", b.acked, fmt.Sprintf("the records acknowledged at offset %d", b.acked), "the records are missing from the log")
}

// Finish checks for missing records and markers after the reader has read the
// whole partition, up to offset end.
func (r *Reader) Finish(partition int, end int64) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	for key, st := range r.c.streams {
		if key.partition != partition {
			continue
		}
		r.checkGap(st, r.last[key], math.MaxUint64, end)
		if r.isLog {
			for _, p := range st.parts {
				if p.txn.state == committed && p.outcome == Undecided {
					r.c.reportOnce(p, LostCommit, "", -1, "a COMMIT marker, because the commit was acknowledged", "no marker before the end of the log")
				}
			}
		}
	}
}

// ReadLog passes one producer's records to the log reader, in offset order.
func (r *Reader) ReadLog(partition int, producerID int64, records []Record) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	open := r.open[partition]
	for _, record := range records {
		p, _ := r.locate(partition, record)
		if p == nil {
			continue
		}
		p.inLog++
		if p.txn.ending == NonTransactional {
			p.outcome = Committed
			r.c.checkPart(p)
			continue
		}
		if all := open[producerID]; len(all) == 0 || all[len(all)-1] != p {
			open[producerID] = append(all, p)
		}
	}
}

// ReadMarker passes a marker to the log reader. The outcome applies to all records
// that the producer wrote since its previous marker.
func (r *Reader) ReadMarker(partition int, producerID, offset int64, outcome TxnOutcome) {
	c := r.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r.next[partition] = max(r.next[partition], offset+1)
	for _, p := range r.open[partition][producerID] {
		if p.outcome != Undecided && p.outcome != outcome {
			c.reportOnce(p, Torn, "", offset, "all records in the partition are "+p.outcome.String(), "some records are "+outcome.String())
		}
		p.outcome = outcome
		c.showsAborted = c.showsAborted || outcome == Aborted
		c.checkPart(p)
	}
	delete(r.open[partition], producerID)
}
