package markerwait

import (
	"maps"
	"slices"
	"sort"
	"unsafe"

	"example.com/readcommitted/abortset"
)

// ending is how a transaction has ended in the log.
type ending uint8

const (
	committed ending = iota
	aborted
	markerGone // see MarkerEvidence
)

// txn is a producer's data from offset first up to end. No marker of that producer was read in between.
type txn struct {
	first, end int64
	// unbrokenFrom follows the last offset gap before end. A batch below it may have had an earlier marker.
	unbrokenFrom int64
	reportedAt   int64 // the batch at which the list has contradicted the marker, or end
	ending       ending
	evidence     MarkerEvidence // for markerGone
}

// producerTxns holds the transactions of one producer.
type producerTxns struct {
	id    int64
	ended []txn // in offset order
	found int   // the latest result of firstAfter; batches are judged in order, so the next is usually close
	// If hasOpen is set, the producer's batches from first to last have no marker yet.
	hasOpen     bool
	epoch       int16 // of the last
	first, last int64
}

// txnLedger records where and how the transactions of one replica's log end. It is a cache: it may forget any
// transaction, and learns it again after a restart at one of its batches. The zero value is empty.
type txnLedger struct {
	producers map[int64]*producerTxns
	// recent caches entries of producers by their low bits. Each batch needs two lookups, and most logs have few producers.
	recent  [16]*producerTxns
	peak    int   // the largest size of producers, whose memory never shrinks
	overlap int   // the most open transactions, while the ledger has had that many producers
	seen    int64 // follows the last observed batch
	gapEnd  int64 // follows the last offset gap below seen
	bytes   int   // as of the latest retain

	bookmarks []bookmark // above seen, the farthest first
}

// restart makes the observation continue at an offset. Only ended transactions stay known.
func (l *txnLedger) restart(offset int64) {
	for _, p := range l.producers {
		// An open transaction would take a later marker for its own after a jump forwards. After a jump back, the
		// producer's earlier batches would open no transaction, and Wait.decide would loop forever.
		p.hasOpen = false
	}
	l.seen = offset
	l.gapEnd = 0
}

// observe records the batches that reach seen. They must come from a read that began at or below it.
func (l *txnLedger) observe(sb *batchRun) {
	for i := range sb.Headers {
		h := &sb.Headers[i]
		if h.LastOffset < l.seen {
			// A batch that is fetched again must not move seen back, or open its ended transaction again.
			continue
		}

		if h.BaseOffset > l.seen {
			// A marker may have been in the gap. Without this note, the producer's next marker would decide the earlier
			// batches, and could release aborted records.
			l.gapEnd = h.BaseOffset
		}
		l.seen = h.LastOffset + 1

		if !isOfTxn(h) {
			continue
		}
		p := l.lookUp(h.ProducerID)
		if p != nil && p.hasOpen {
			l.endIfShown(p, h)
		}
		if sb.NeedsMarker(i) {
			l.addData(p, h)
		}
	}

	l.dropReachedBookmarks()
}

// endIfShown ends a producer's open transaction if its next batch shows an end.
func (l *txnLedger) endIfShown(p *producerTxns, h *abortset.Batch) {
	switch evidence := MarkerEvidenceOf(h, p.epoch, l.gapEnd > p.last); {
	case evidence.Certain():
		// If the transaction stayed open, the outcome of the producer's next one would decide its records.
		t := p.endAt(h.BaseOffset, l.gapEnd)
		t.ending = markerGone
		t.evidence = evidence
		// On a healthy log, compaction has removed the records too. So every copy of them must be read again before it
		// counts as undecidable.
		t.unbrokenFrom = t.end
	case h.Kind == abortset.Commit:
		p.endAt(h.BaseOffset, l.gapEnd).ending = committed
	case h.Kind == abortset.Abort:
		p.endAt(h.BaseOffset, l.gapEnd).ending = aborted
	}
}

// endAt ends the open transaction at an offset, and returns its entry.
func (p *producerTxns) endAt(end, unbrokenFrom int64) *txn {
	p.hasOpen = false
	i := p.firstAfter(p.first)
	if i < len(p.ended) { // it is known from before a restart
		p.ended = slices.Replace(p.ended, i, p.firstAfter(end), txn{})
	} else {
		p.ended = append(p.ended, txn{})
	}
	t := &p.ended[i]
	t.first = p.first
	t.end = end
	t.unbrokenFrom = unbrokenFrom
	t.reportedAt = end
	return t
}

// lookUp returns the entry of a producer, or nil.
func (l *txnLedger) lookUp(id int64) *producerTxns {
	slot := &l.recent[uint64(id)%uint64(len(l.recent))]
	if *slot == nil || (*slot).id != id {
		*slot = l.producers[id]
	}
	return *slot
}

// producer returns the entry of a producer, which it adds if necessary.
func (l *txnLedger) producer(id int64) *producerTxns {
	p := l.producers[id]
	if p == nil {
		if l.producers == nil {
			l.producers = make(map[int64]*producerTxns)
		}
		p = &producerTxns{id: id}
		l.producers[id] = p
	}
	return p
}

func (l *txnLedger) addData(p *producerTxns, h *abortset.Batch) {
	if p == nil {
		p = l.producer(h.ProducerID)
	}
	if !p.hasOpen {
		p.hasOpen = true
		p.first = h.BaseOffset
	}
	p.last = h.BaseOffset
	p.epoch = h.ProducerEpoch
}

// firstAfter returns the index of the first transaction that ends above an offset.
func (p *producerTxns) firstAfter(offset int64) int {
	if n := len(p.ended); n == 0 || p.ended[n-1].end <= offset {
		return n
	}
	i := p.found + 1
	if i >= len(p.ended) || p.ended[i-1].end > offset || p.ended[i].end <= offset {
		i = sort.Search(len(p.ended), func(i int) bool { return p.ended[i].end > offset })
	}
	p.found = i
	return i
}

// find returns the transaction of a data batch if it has ended. Otherwise open reports that it
// has no marker below seen. With neither, the ledger does not know the batch.
func (l *txnLedger) find(h *abortset.Batch) (ended *txn, open bool) {
	p := l.lookUp(h.ProducerID)
	if p == nil {
		return nil, false
	}
	if i := p.firstAfter(h.BaseOffset); i < len(p.ended) && p.ended[i].first <= h.BaseOffset {
		return &p.ended[i], false
	}
	return nil, p.hasOpen && p.first <= h.BaseOffset
}

// firstOpen returns the lowest offset of an open transaction, or seen.
func (l *txnLedger) firstOpen() int64 {
	first := l.seen
	for t := range l.open {
		first = min(first, t.first)
	}
	return first
}

// changeReplica keeps the part of each transaction that has no offset gap. In a gap, another replica may
// still have a marker, so the marker after the gap could give the earlier batches the wrong outcome, or make
// them undecidable on a healthy log.
func (l *txnLedger) changeReplica() {
	// A bookmark would skip offsets at which only the new replica has the marker.
	l.bookmarks = nil
	for _, p := range l.producers {
		p.first = max(p.first, l.gapEnd)
		// If all its batches precede the gap, nothing is left of the transaction. No marker might ever end it, so it
		// would keep its memory.
		p.hasOpen = p.hasOpen && p.first <= p.last
		for i := range p.ended {
			p.ended[i].first = max(p.ended[i].first, p.ended[i].unbrokenFrom)
		}
	}
}

// overlapBytes holds a producer and a few of its transactions.
const overlapBytes, maxOverlap = 384, 1 << 14

// trim forgets the transactions that end below an offset. Beyond limit bytes it forgets the shortest too,
// which cost least to read again, but never that of the batch keep. Overlapping transactions raise the limit: if
// they did not fit, the log would be read once for each.
func (l *txnLedger) trim(below int64, limit int, keep *abortset.Batch) {
	const (
		// An open transaction has no final length yet, so it is forgotten after the ended ones.
		openBonus = 1 << 32
		// Each round multiplies the shortest length that stays by 8. The last reaches 1<<60, the highest such
		// value in an int64, and ends the loop even if the ledger is still above the limit.
		rounds = 21
	)
	for id, p := range l.producers {
		// Where markers are missing, open transactions would pile up although their batches have been decided.
		p.hasOpen = p.hasOpen && (p.last >= below || id == keep.ProducerID)
		if id != keep.ProducerID { // retain would do the same, but slowly
			p.ended = slices.Delete(p.ended, 0, p.firstAfter(below-1))
		}
	}
	for round := range rounds {
		shortest := int64(1) << (3 * round)
		l.retain(func(t txnRange) bool {
			// If the transaction of keep were forgotten, its wait would start over, and might never end.
			needed := t.producer == keep.ProducerID && t.first <= keep.BaseOffset && keep.BaseOffset < t.end
			long := t.end-t.first >= shortest || (t.open && t.end-t.first >= shortest/openBonus)
			return needed || (long && t.end >= below)
		})
		if l.bytes <= limit+overlapBytes*min(l.overlap, maxOverlap) {
			return
		}
	}
}

// txnRange has the offsets of a transaction. Unlike a txn, it is small enough to be passed in registers.
type txnRange struct {
	producer, first, end int64
	open                 bool
}

// retain forgets the other transactions, and frees their memory.
func (l *txnLedger) retain(keep func(txnRange) bool) {
	const producerBytes = int(unsafe.Sizeof(producerTxns{})) + 64 // with its share of the map
	l.peak = max(l.peak, len(l.producers))
	l.bytes = 0
	clear(l.recent[:])
	open := 0
	for id, p := range l.producers {
		p.hasOpen = p.hasOpen && keep(txnRange{producer: id, first: p.first, end: l.seen, open: true})
		p.retainEnded(keep)
		if len(p.ended) < cap(p.ended)/4 {
			p.ended = slices.Clone(p.ended)
		}

		if !p.hasOpen && len(p.ended) == 0 {
			delete(l.producers, id)
			continue
		}
		if p.hasOpen {
			open++
		}
		l.bytes += producerBytes + cap(p.ended)*int(unsafe.Sizeof(txn{}))
	}

	l.overlap = min(max(l.overlap, open), len(l.producers))
	if len(l.producers) < l.peak/2 {
		l.producers = maps.Collect(maps.All(l.producers))
		l.peak = 0
	}
}

// retainEnded usually keeps all, so it copies no element before the first that goes, as slices.DeleteFunc would.
func (p *producerTxns) retainEnded(keep func(txnRange) bool) {
	for i := range p.ended {
		if !keep(p.rangeOf(&p.ended[i])) {
			rest := slices.DeleteFunc(p.ended[i:], func(t txn) bool { return !keep(p.rangeOf(&t)) })
			p.ended = p.ended[:i+len(rest)]
			return
		}
	}
}

func (p *producerTxns) rangeOf(t *txn) txnRange {
	return txnRange{producer: p.id, first: t.first, end: t.end}
}
