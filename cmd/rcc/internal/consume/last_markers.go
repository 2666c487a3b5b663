package consume

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/stated"
)

// This file gives --last the consumer's verdicts, so that it counts the records that the consumer will return.
//
// The consumer's limits apply to whole responses, whose sizes the search cannot know. So near a limit, it leaves a
// record uncounted. If the consumer returns that record after all, rcc prints too many records instead of too few.
//
// A position is a distance in bytes from the end of the search, and is negative below it.

// markerLimit says how far the consumer reads for a transaction's marker.
type markerLimit struct {
	bytes int64
	time  time.Duration // for all look-aheads of a partition together
	// oneResponse is set if the consumer does not wait, and so may not even reach a marker within bytes.
	oneResponse bool
}

func (f *lastFinder) markerLimit() markerLimit {
	switch f.spec.markerMode {
	case requireMarkers:
		const none = math.MaxInt64 / 2
		return markerLimit{bytes: none, time: none}
	case trustAbortedList: // only a marker in the same response overrules the list
		const defaultResponseBytes = 1 << 20
		return markerLimit{bytes: int64(cmp.Or(f.leaders.MaxPartitionBytes, defaultResponseBytes)), oneResponse: true}
	default:
		return markerLimit{bytes: max(markerwait.MaxBytes, int64(f.app.Config.ReplicaFetchBytes)), time: markerwait.MaxTime}
	}
}

// searchedBatch is a batch of a response, with the verdict of that response's list.
type searchedBatch struct {
	pass.Batch
	txnRole
	kept *pass.Kept // nil if it has no records
}

// txnRole is the part of a batch in a transaction.
type txnRole struct {
	kind       abortset.Kind
	producer   int64
	epoch      int16
	entry      *stated.Outcome // the one that covers it, or nil
	listed     bool
	listedFrom int64 // the first offset of the list's transaction
}

// endsTxn includes a marker that compaction has emptied.
func (r txnRole) endsTxn() bool {
	return r.kind == abortset.Commit || r.kind == abortset.Abort || r.kind == abortset.EmptyControl
}

// scan returns the valid batches that reach an offset, and the error of the one after them.
func (f *lastFinder) scan(p *leader.Partition, fetched *leader.Fetched, offset int64) (batches []searchedBatch, err error) {
	// At read_uncommitted, the scan keeps the batches that a marker of a later response may commit.
	result := new(pass.Scanner).Scan(pass.Options{Offset: offset, ReadUncommitted: true}, fetched.RecordBatches, nil)
	var list []abortset.AbortedTransaction
	firstOffsets := make(map[int64][]int64) // by producer
	for _, a := range fetched.AbortedTransactions {
		list = append(list, abortset.AbortedTransaction{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
		firstOffsets[a.ProducerID] = append(firstOffsets[a.ProducerID], a.FirstOffset)
	}
	for _, offsets := range firstOffsets {
		slices.Sort(offsets)
	}
	var set abortset.Set
	set.Reset(list)

	for raw, next := fetched.RecordBatches, offset; next < result.Next; {
		var b searchedBatch
		b.Batch, raw, _ = batchdecode.NextUnchecked(raw) // the scan has validated it
		b.producer = b.ProducerID()
		b.epoch = b.ProducerEpoch()
		if !f.spec.uncommitted {
			if b.kind, err = pass.KindOf(b.Batch); err != nil {
				return batches, err
			}
		}
		b.listed = set.Judge(abortset.Batch{BaseOffset: b.BaseOffset(), LastOffset: b.LastOffset(), ProducerID: b.producer, Kind: b.kind}) == abortset.Drop
		if b.listed {
			i, _ := slices.BinarySearch(firstOffsets[b.producer], b.LastOffset()+1)
			b.listedFrom = firstOffsets[b.producer][i-1]
		}
		b.entry = f.entryFor(p, b.Batch)
		if len(result.Kept) > 0 && result.Kept[0].Last == b.LastOffset() {
			b.kept = &result.Kept[0]
			result.Kept = result.Kept[1:]
		}
		if b.LastOffset() >= offset {
			batches = append(batches, b)
			next = b.LastOffset() + 1
		}
	}
	return batches, result.Err
}

// txnOutcomes holds what the offsets from backwardSearch.hi on show of each producer's transaction below them.
type txnOutcomes struct {
	limit markerLimit
	// markersOnly is set if no list decides. The consumer waits or stops where a marker cannot, so such records count.
	markersOnly bool

	// find returns the outcome of a transaction whose marker was never written. It is nil if the consumer looks for none.
	find func(offsetRun) (committed, found bool)

	gaps       int                 // the offset gaps so far, each of which may have had any producer's marker
	markers    map[int64]marker    // the producer's next
	data       map[int64]laterData // its next, unless its marker comes first
	listedFrom map[int64]int64     // one list counts for the whole transaction, because the others may omit it

	// The look-ahead continues at this offset and position, unless it has ended for good.
	next, position int64
	ended          bool
}

type marker struct {
	kind     abortset.Kind
	position int64
	gaps     int // txnOutcomes.gaps there
}

type laterData struct {
	epoch int16
	gaps  int
	// unmarked is set if data of another epoch follows it before any marker.
	unmarked bool
}

func (f *lastFinder) newOutcomes(ctx context.Context, p *leader.Partition, end int64) txnOutcomes {
	return txnOutcomes{
		limit: f.markerLimit(), markersOnly: f.spec.markerMode == requireMarkers, find: f.outcomeFinder(ctx, p),
		markers: make(map[int64]marker), data: make(map[int64]laterData), listedFrom: make(map[int64]int64), next: end,
	}
}

// prepend applies the run before all that it has seen, and reports whether the consumer returns its records.
func (o *txnOutcomes) prepend(run offsetRun) (returned bool) {
	switch {
	case run.gap && !o.markersOnly:
		o.gaps++
		o.ended = true
		return false
	case run.endsTxn():
		o.markers[run.producer] = marker{run.kind, run.position, o.gaps}
		delete(o.data, run.producer)
		delete(o.listedFrom, run.producer)
		return false
	case !run.needsMarker():
		return !run.listed
	case run.listed:
		o.listedFrom[run.producer] = run.listedFrom
	}

	later, follows := o.data[run.producer]
	if !follows {
		later = laterData{epoch: run.epoch, gaps: o.gaps}
	}
	later.unmarked = later.unmarked || later.epoch != run.epoch
	later.epoch = run.epoch
	o.data[run.producer] = later
	if run.entry != nil && (later.unmarked || !o.markerDecides(run)) {
		return run.entry.Committed
	}
	if run.entry != nil && !run.entry.Committed && o.limit.oneResponse { // the marker may be in the consumer's next response
		return false
	}
	if later.unmarked && later.gaps == o.gaps && o.find != nil {
		if committed, found := o.find(run); found {
			return committed
		}
	}

	switch m := o.markers[run.producer]; {
	case m.gaps != o.gaps: // it may be of another transaction
		return o.markersOnly || !o.listed(run)
	case m.kind == abortset.Abort:
		// However far it is: from a start inside this transaction, the consumer may reach it, and print nothing.
		return false
	case m.kind == abortset.Commit && m.position-run.position <= o.limit.bytes:
		return true
	default:
		return o.markersOnly || !o.listed(run)
	}
}

// markerDecides reports whether the consumer goes by the producer's next marker, even if an entry covers the run.
func (o *txnOutcomes) markerDecides(run offsetRun) bool {
	m := o.markers[run.producer]
	reached := (m.kind == abortset.Commit || m.kind == abortset.Abort) && m.position-run.position <= o.limit.bytes
	return reached && (m.gaps == o.gaps || o.listed(run) == (m.kind == abortset.Abort))
}

func (o *txnOutcomes) listed(run offsetRun) bool {
	from, named := o.listedFrom[run.producer]
	return run.listed || (named && from < run.first+run.count)
}

// append applies the batches of a response that are new to the look-ahead.
func (o *txnOutcomes) append(batches []searchedBatch) {
	for _, b := range batches {
		o.ended = o.ended || (b.BaseOffset() > o.next && !o.markersOnly)
		if o.ended || b.LastOffset() < o.next {
			continue
		}
		_, marked := o.markers[b.producer]
		switch {
		case marked:
		case b.endsTxn():
			o.markers[b.producer] = marker{b.kind, o.position, o.gaps}
		case b.kind == abortset.Transactional:
			o.appendData(b.txnRole)
		}
		o.next = b.LastOffset() + 1
		o.position += int64(len(b.Bytes()))
	}
}

func (o *txnOutcomes) appendData(b txnRole) {
	if _, named := o.listedFrom[b.producer]; b.listed && !named {
		o.listedFrom[b.producer] = b.listedFrom
	}
	first, follows := o.data[b.producer]
	if !follows {
		first = laterData{epoch: b.epoch, gaps: o.gaps}
	}
	first.unmarked = first.unmarked || first.epoch != b.epoch
	o.data[b.producer] = first
}

// openRuns returns each producer's last run of a window, if the window does not show how its transaction ends.
func (o *txnOutcomes) openRuns(runs []offsetRun) (open []offsetRun) {
	seen := make(map[int64]bool)
	for _, run := range slices.Backward(runs) {
		if run.gap && !o.markersOnly {
			break
		}
		if run.needsMarker() && !seen[run.producer] {
			open = append(open, run)
		}
		seen[run.producer] = seen[run.producer] || run.needsMarker() || run.endsTxn()
	}
	return open
}

// awaits reports whether the consumer would read beyond the look-ahead for the marker of any of the runs.
func (o *txnOutcomes) awaits(open []offsetRun) bool {
	return !o.ended && o.limit.time > 0 && slices.ContainsFunc(open, func(run offsetRun) bool {
		_, marked := o.markers[run.producer]
		return !marked && o.position-run.position <= o.limit.bytes
	})
}

// lookAhead finds the outcomes of the windows' transactions that end after the search's end. Like the consumer, it
// reads at read_committed first, because only those responses have lists.
func (f *lastFinder) lookAhead(ctx context.Context, searches []*backwardSearch) {
	for _, isolation := range []int8{broker.ReadCommitted, broker.ReadUncommitted} {
		var cursors []*leader.Cursor
		var readers []*backwardSearch
		var timeout time.Duration
		for _, s := range searches {
			if cur := s.beginLookAhead(ctx, isolation); cur != nil {
				cursors = append(cursors, cur)
				readers = append(readers, s)
				timeout = max(timeout, s.outcomes.limit.time)
			}
		}

		readCtx, cancel := context.WithTimeout(ctx, timeout)
		f.leaders.Read(readCtx, isolation, cursors)
		cancel()
		for i, s := range readers {
			s.endLookAhead(cursors[i])
		}
	}
}

// beginLookAhead returns a read that ends once no run of the window awaits a marker, or nil if none is needed.
func (s *backwardSearch) beginLookAhead(ctx context.Context, isolation int8) *leader.Cursor {
	o, end := &s.outcomes, s.highWatermark
	if isolation == broker.ReadCommitted {
		end = s.lastStable
	}
	if s.window.abandoned || s.partition.Err != nil || o.next >= end {
		return nil
	}
	open := o.openRuns(s.window.records)
	if !o.awaits(open) || (!o.markersOnly && !s.finder.keepsMarkers(ctx, s.partition.Leader)) {
		return nil
	}

	// The copy keeps a failure from ending the search.
	cur := &leader.Cursor{Partition: new(*s.partition), Next: o.next, End: end, Size: minWindowBytes}
	deadline := time.Now().Add(o.limit.time)
	cur.Consume = func(fetched *leader.Fetched) error {
		batches, err := s.finder.scan(s.partition, fetched, cur.Next)
		o.append(batches)
		o.limit.time = time.Until(deadline)
		cur.Next = o.next
		if !o.awaits(open) {
			cur.End = cur.Next
			return nil
		}
		cur.Grow()
		return err
	}
	return cur
}

func (s *backwardSearch) endLookAhead(cur *leader.Cursor) {
	if s.outcomes.markersOnly {
		s.partition.Err = cur.Err
	} else if cur.Err != nil { // the lists decide, also in the later windows, which would only wait again
		s.outcomes.ended = true
	}
}

// keepsMarkers asks each broker once. Like the consumer, it takes one that does not respond for Apache Kafka.
func (f *lastFinder) keepsMarkers(ctx context.Context, node int32) bool {
	if keeps, known := f.keepingMarkers[node]; known {
		return keeps
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	client := f.leaders.Kgo
	resp, err := broker.RequestVersions(ctx, client, client.Broker(int(node)))
	if f.keepingMarkers == nil {
		f.keepingMarkers = make(map[int32]bool)
	}
	f.keepingMarkers[node] = err != nil || broker.KeepsMarkers(resp)
	return f.keepingMarkers[node]
}
