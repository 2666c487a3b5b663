package segment

import (
	"context"
	"fmt"
	"time"
)

// Verify is like [Log.Scan], but also recomputes the transaction index and reports
// each difference with its effect on consumers. It checks that the offset index
// leads to the right batches. It accepts an entry that refers to
// data that was compacted or deleted. Its memory grows only with the number of
// producers, files and hidden transactions.
//
// Adjacent entries that are invalid or match no abort marker are one problem. After 100 such
// problems in a file, one more counts the rest.
//
// The wrong LSOs and harmless differences of a segment are one problem, which is reported
// last. It is corrupt only if it hides an aborted transaction. A marker that is certainly
// missing is corrupt too.
func (l *Log) Verify(ctx context.Context, v Visitor) (Summary, error) {
	return l.newVerifyingScan(v, true).run(ctx)
}

func (l *Log) newVerifyingScan(v Visitor, strict bool) *scan {
	c := &indexCheck{strict: strict, committedTo: make(map[int64]int64), abortedTo: make(map[int64]int64)}
	c.scan = l.newScan(v.withTransaction(c.check))
	c.scan.index = c
	c.scan.verifyOffsets = strict
	c.scan.classifier.verifying = strict
	return c.scan
}

// indexCheck merges a segment's index with its abort markers. A nil check does
// nothing.
type indexCheck struct {
	scan        *scan
	strict      bool            // differences count as corruption
	committedTo map[int64]int64 // the end of each producer's committed data
	abortedTo   map[int64]int64 // the offset after each producer's last abort marker
	wrong       []*wrongEntries // in the order of their segments

	segment     *logSegment
	reader      *indexReader
	next, limit int64 // bounds of the next entry's last offset
	entry       IndexEntry
	pending     bool // entry is valid and not yet matched
	bad         badEntries
	reopened    file
}

// report reports p after the bad entries that precede it.
func (c *indexCheck) report(p *Problem) {
	if !c.bad.full() {
		c.endRun()
	}
	c.emit(p)
}

func (c *indexCheck) emit(p *Problem) {
	if !c.strict {
		p.Corrupt = false
		p.Doubt = 0
	}
	c.scan.visitor.report(*p)
}

func (c *indexCheck) begin(segment int) {
	if c != nil {
		s := c.scan.segments[segment]
		c.segment = s
		c.reader = s.newIndexReader()
		c.bad = badEntries{}
		c.next = s.base
		c.limit = c.scan.limit(segment)
		c.advance()
	}
}

// advance moves to the next entry that is valid by itself.
func (c *indexCheck) advance() {
	const effect = "consumers may receive aborted records or skip committed ones"
	for {
		var problem *Problem
		c.entry, problem, c.pending = c.reader.read()
		switch e := &c.entry; {
		case !c.pending:
			return
		case c.reader.failed:
			c.report(problem)
		case problem != nil:
			c.reject(func() *Problem { return problem })
		case c.reader.version != 0:
			c.reject(func() *Problem { return c.reader.unknownVersion(*e) })
		case e.FirstOffset < 0 || e.FirstOffset > e.LastOffset:
			c.reject(func() *Problem {
				return e.problem(fmt.Sprintf("invalid range %d to %d", e.FirstOffset, e.LastOffset), effect)
			})
		case !c.inOrder(e.LastOffset):
			c.reject(func() *Problem {
				return e.problem(fmt.Sprintf("last offset %d is out of order or outside the segment", e.LastOffset), effect)
			})
		default:
			c.next = e.LastOffset + 1
			return
		}
	}
}

// inOrder reports whether the last offset of the entry just read fits between its neighbours.
func (c *indexCheck) inOrder(last int64) bool {
	if last < c.next || last >= c.limit {
		return false
	}
	following := c.reader.peekLastOffset()
	return following < max(c.next, 1) || following >= last // a last offset of 0 is padding, and says nothing about this entry
}

// skipTo drops the entries whose markers were unreadable.
func (c *indexCheck) skipTo(offset int64) {
	for c != nil && c.pending && c.entry.LastOffset < offset {
		c.advance()
	}
}

func (c *indexCheck) end() {
	if c == nil {
		return
	}
	r := c.scan.reader
	c.rejectBelow(r.next)
	if !r.active && !c.scan.lostTail {
		c.rejectBelow(c.limit)
	}
	if c.pending && !c.scan.lostTail {
		c.report(&Problem{File: c.entry.File, Position: c.entry.Position, Reason: "entries beyond the end of the log; normal while a broker writes"})
	}
	c.skipTo(c.limit)
	c.endRun()
}

// rejectBelow reports the entries below offset, which matched no abort marker.
func (c *indexCheck) rejectBelow(offset int64) {
	for ; c.pending && c.entry.LastOffset < offset; c.advance() {
		e := c.entry
		c.reject(func() *Problem {
			return e.problem(fmt.Sprintf("offset %d is no abort marker of producer %d", e.LastOffset, e.ProducerID), skipEffect(e))
		})
	}
}

func skipEffect(e IndexEntry) string {
	return fmt.Sprintf("consumers may skip committed records of producer %d from offset %d", e.ProducerID, e.FirstOffset)
}

// reportLeak reports a problem that exposes the records of t up to an offset.
func (c *indexCheck) reportLeak(p *Problem, t *Transaction, upTo int64) {
	first, last := max(t.firstSeen, c.scan.StartOffset), min(upTo, t.LastOffset)
	if first <= last {
		p.Index.Hidden = []HiddenRange{{t.ProducerID, first, last}}
	}
	p.Effect = fmt.Sprintf("consumers may receive aborted records of producer %d at offsets %d to %d", t.ProducerID, t.firstSeen, last)
	c.report(p)
}

func (c *indexCheck) check(t *Transaction) {
	if t.Outcome == Committed && t.Records > 0 {
		c.committedTo[t.ProducerID] = t.LastOffset + 1
	}
	c.rejectBelow(t.MarkerOffset)
	c.checkHidden(t)
	if t.Outcome == Aborted && !c.reader.failed {
		c.match(t)
		c.abortedTo[t.ProducerID] = t.MarkerOffset + 1
	}
}

// match checks the entry of an aborted transaction.
func (c *indexCheck) match(t *Transaction) {
	if !c.pending && t.Records > 0 && c.scan.reader.active {
		c.awaitEntry()
	}
	if c.pending && c.entry.LastOffset == t.MarkerOffset && c.entry.ProducerID == t.ProducerID {
		c.compare(c.entry, t)
		c.advance()
	} else if t.Records > 0 {
		at := IndexEntry{File: c.reader.path, Position: c.reader.position}
		if c.pending {
			at = c.entry
		}
		reason := fmt.Sprint("no entry for the abort marker at offset ", t.MarkerOffset)
		if c.reader.err != nil {
			at.Position = -1
			reason = "the file is missing, so there is " + reason
		}
		c.reportLeak(at.problem(reason, ""), t, t.LastOffset)
	}
}

// maxIndexDelay limits the time between a running broker's writes of a marker and of
// its index entry.
const maxIndexDelay = time.Second

// awaitEntry looks for a new entry in the index of the active segment.
func (c *indexCheck) awaitEntry() {
	for log, began := c.scan.reader, time.Now(); ; time.Sleep(maxIndexDelay / 100) {
		info, err := log.f.Stat()
		mayFollow := err == nil && max(time.Since(began), time.Since(info.ModTime())) < maxIndexDelay && log.atEnd()
		c.close()
		c.reopened = openFile(c.reader.path)
		if c.reopened.size >= c.reader.position+indexEntryLen {
			c.reader.reopen(c.reopened)
			c.advance()
			return
		}
		if !mayFollow {
			return
		}
	}
}

func (c *indexCheck) close() {
	if c != nil {
		c.reopened.close()
	}
}

// compare accepts lower offsets than the recomputed ones if the log no longer has them.
func (c *indexCheck) compare(e IndexEntry, t *Transaction) {
	differs := func(field string, got, want int64, effect string) *Problem {
		return e.problem(fmt.Sprintf("the entry for the marker at offset %d has %s %d instead of %d", e.LastOffset, field, got, want), effect)
	}
	lastUnseen := c.scan.classifier.lastUnseen
	var wrong *Problem
	switch {
	case t.LastOffset >= c.scan.StartOffset && e.FirstOffset > t.firstSeen: // a rebuilt index omits deleted batches
		c.reportLeak(differs("first offset", e.FirstOffset, t.FirstOffset, ""), t, e.FirstOffset-1)
	case e.FirstOffset < c.committedTo[e.ProducerID]:
		c.report(differs("first offset", e.FirstOffset, t.FirstOffset, skipEffect(e)))
	case e.FirstOffset >= t.openSince() || e.FirstOffset <= lastUnseen:
	case e.FirstOffset < c.abortedTo[e.ProducerID] && t.Records > 0: // a consumer drops the entry at the earlier marker
		c.reportLeak(differs("first offset", e.FirstOffset, t.FirstOffset, ""), t, t.LastOffset)
	default:
		wrong = differs("first offset", e.FirstOffset, t.FirstOffset, "")
	}
	tooLow := e.LastStableOffset < t.LastStableOffset && (e.LastStableOffset > lastUnseen || e.LastStableOffset < 0)
	if tooLow || e.LastStableOffset > t.LastStableOffset {
		wrong = differs("LSO", e.LastStableOffset, t.LastStableOffset, "")
	}
	if wrong != nil {
		c.addWrongEntry(e, wrong, t.LastStableOffset)
	}
}
