package markerwait

import (
	"maps"
	"slices"
	"time"
	"unsafe"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/scanned"
)

// Without a limit, one large or slow transaction delays its partition for as long as its download takes, and one
// missing marker stops it. So a limited Wait gives up on a distant marker, and lets the lists decide:
//
//	producer 7    ? ? ? ? ? ? ? ? ? ? ? ? ? ? ? ? ? ? ?     A
//	              |---------|                       |
//	              ReplicaFetchBytes                 MaxBytes, or MaxTime
//
// A replica that has caught up can omit the transaction from the lists of its first ReplicaFetchBytes, which it has
// appended together with an earlier marker; see catchup.Doubt. So those bytes are read in any case, and every list
// counts for all batches that wait.

// The limits of a wait, from a transaction's first waiting batch.
const (
	MaxBytes = 32 << 20
	MaxTime  = 5 * time.Second
)

// txnWait is the wait of a transaction that was open at the end of a response. The txnLedger cannot hold this,
// because it forgets transactions and goes back.
type txnWait struct {
	producer int64
	// Between first and end, the producer has only data of this transaction. last is the last offset of that data.
	first, last, end int64
	epoch            int16
	ended            bool  // the batch at end has ended it
	bytes            int64 // of the log between first and end, as far as it was read

	// listedTo is the end of the latest response at read_committed, and listedBytes the part of bytes below it.
	listedTo, listedBytes int64
	// A list has named the transaction for its batches between these offsets.
	abortedFrom, abortedTo int64

	// began is on the clock of the Wait. It counts only if started is set: a transaction beyond the LSO does not wait.
	began   time.Duration
	started bool

	reachedLogEnd bool // a later response has reached the end of the log without its marker
	reported      bool // a list has omitted it, and another has not
	decided       bool // the lists have decided some of its batches
}

func (t *txnWait) contains(h *abortset.Batch) bool {
	return t.first <= h.LastOffset && h.LastOffset < t.end
}

// continuesWith reports whether a batch of its producer is no sign of its end.
func (t *txnWait) continuesWith(h *abortset.Batch) bool {
	return h.Kind == abortset.Transactional && h.ProducerEpoch == t.epoch
}

func (t *txnWait) named(h *abortset.Batch) bool {
	return t.abortedFrom <= h.LastOffset && h.BaseOffset < t.abortedTo
}

func (t *txnWait) start(now time.Duration) {
	if !t.started {
		t.started = true
		t.began = now
	}
}

// follow applies a batch of the producer, from a response that was fetched at from. It reports whether the batch
// belongs to the transaction.
func (t *txnWait) follow(h *abortset.Batch, from int64) bool {
	// After a seek forwards, the skipped offsets may have the marker.
	continues := !t.ended && from <= t.end && t.end <= h.LastOffset
	switch {
	case !continues && !t.contains(h):
		return false
	case !t.continuesWith(h):
		// This can be below end, in what was an offset gap on another replica.
		t.ended = true
		t.end = h.BaseOffset
		t.last = min(t.last, t.end-1)
		t.abortedTo = min(t.abortedTo, t.end)
		return false
	default:
		t.last = max(t.last, h.LastOffset)
		return true
	}
}

// name records that a list has the transaction for the batches between two offsets.
func (t *txnWait) name(from, to int64) {
	if from > t.abortedTo || to < t.abortedFrom {
		// An offset gap in between may hide markers, and with them a committed transaction.
		t.abortedFrom = from
		t.abortedTo = to
	}
	t.abortedFrom = min(t.abortedFrom, from)
	t.abortedTo = max(t.abortedTo, to)
}

// waitLimit measures the waits of one partition. It is a cache: a forgotten transaction waits again. The zero value is
// an infinite limit, which no wait reaches.
type waitLimit struct {
	finite            bool
	replicaFetchBytes int64

	txns  map[int64][]*txnWait
	count int // of txns, as of the latest trim
	// The batches below trustedBelow do not wait, because no read gets beyond it.
	trustedBelow int64
	// listsUsed is set once the lists have decided any batch. Until then, an audit could find nothing.
	listsUsed bool
}

// observeLimit applies a response to the limit once the ledger has it. It may be repeated.
func (w *Wait) observeLimit(r *listedResponse, isNew bool) {
	if !w.limit.finite { // no byte and no list counts
		return
	}
	w.limit.observeBatches(r, &w.ledger)
	if isNew {
		w.limit.observeEnd(w.in.HighWatermark)
	}
	w.limit.observeList(r, !w.in.HidesMarkers, w.clock.now)
}

func (l *waitLimit) observeBatches(r *listedResponse, ledger *txnLedger) {
	sb, from := &r.batches, r.from
	firstOpen := scanned.IndexOf(sb.Headers, ledger.firstOpen())
	followed := 0 // the waits that a later batch can change
	for t := range l.all {
		if !t.ended || t.end > from {
			followed++
		}
	}

	for i := 0; i < len(sb.Headers); i++ {
		if followed == 0 && i < firstOpen { // usually most of a response
			i = firstOpen - 1
			continue
		}
		h := &sb.Headers[i]
		if !isOfTxn(h) {
			continue
		}
		known := false
		for _, t := range l.txns[h.ProducerID] {
			wasOpen := !t.ended
			known = t.follow(h, from) || known
			if wasOpen && t.ended {
				followed--
			}
		}
		if known || i < firstOpen || !sb.NeedsMarker(i) {
			continue
		}
		if _, open := ledger.find(h); open {
			l.add(h, max(from, h.BaseOffset))
		}
	}

	for t := range l.all {
		if !t.ended && from <= t.end && t.end < sb.End() {
			t.bytes += sb.SizeFrom(t.end)
			t.end = sb.End()
		}
	}
}

// add begins a transaction with a batch. Nothing from end on has been counted.
func (l *waitLimit) add(h *abortset.Batch, end int64) *txnWait {
	t := &txnWait{producer: h.ProducerID, first: h.BaseOffset, last: h.LastOffset, end: end, epoch: h.ProducerEpoch, listedTo: h.BaseOffset}
	if l.txns == nil {
		l.txns = make(map[int64][]*txnWait)
	}
	l.txns[h.ProducerID] = append(l.txns[h.ProducerID], t)
	return t
}

func (l *waitLimit) all(yield func(*txnWait) bool) {
	for _, txns := range l.txns {
		for _, t := range txns {
			if !yield(t) {
				return
			}
		}
	}
}

// observeEnd notes the waiting transactions that have been read up to a high watermark. It must precede
// observeList: a broker reads that offset before the records, so the response that begins a wait may have an old one.
func (l *waitLimit) observeEnd(highWatermark int64) {
	for t := range l.all {
		t.reachedLogEnd = t.reachedLogEnd || (l.finite && t.started && !t.ended && t.end >= highWatermark)
	}
}

// observeList follows observeBatches. showsEnds is set if a transaction cannot end without a trace, so that the
// verdict of an earlier list extends into this response, whose own list may omit the transaction.
func (l *waitLimit) observeList(r *listedResponse, showsEnds bool, now time.Duration) {
	sb, from, end := &r.batches, r.from, r.batches.End()
	batches, all := responseIndex{headers: sb.Headers}, responseIndex{headers: r.headers}
	inView := func(t *txnWait) bool { return t.first < end && from <= t.end }
	for t := range l.all {
		if showsEnds && t.abortedTo > 0 && from <= t.abortedTo {
			t.abortedTo = batches.reach(t, t.abortedTo)
		}
		if r.stable && inView(t) {
			t.start(now)
			t.listedBytes += sb.SizeFrom(t.listedTo)
			t.listedTo = max(t.listedTo, end)
		}
	}
	if !r.stable || len(l.txns) == 0 {
		return
	}

	// The list has the transactions whose markers are in the response or after it, and so also the producer's earlier
	// and later ones.
	start := min(from, r.headers[0].BaseOffset)
	for _, a := range r.list {
		for _, t := range l.txns[a.ProducerID] {
			if !inView(t) || a.FirstOffset >= end {
				continue
			}
			first, to := max(t.first, a.FirstOffset), min(t.end, all.reach(t, max(start, a.FirstOffset)))
			if first < to {
				t.name(first, to)
			}
		}
	}
}

// find returns the wait of a batch, or nil.
func (l *waitLimit) find(h *abortset.Batch) *txnWait {
	for _, t := range l.txns[h.ProducerID] {
		if t.contains(h) {
			return t
		}
	}
	return nil
}

// await returns the wait of a batch whose transaction has no marker below seen.
func (w *Wait) await(h *abortset.Batch) *txnWait {
	t, seen := w.limit.find(h), w.ledger.seen
	if t == nil {
		t = w.limit.add(h, seen)
	}

	if t.ended {
		// The ledger has forgotten the marker. With the old bytes and time, the lists would decide just before it.
		t.ended = false
		t.end = seen
		t.bytes = 0
		t.started = false
		t.reachedLogEnd = false
	}
	t.end = max(t.end, seen)
	t.last = max(t.last, h.LastOffset)
	t.start(w.clock.now)
	if p := &w.clock.past; p.waited > 0 && p.producerID == h.ProducerID && p.lastOffset == h.LastOffset && p.leaderEpoch == w.in.LeaderEpoch {
		t.began = min(t.began, w.clock.now-p.waited)
	}
	return t
}

// findNamed returns the wait of a batch if any list has had its transaction, or nil.
func (l *waitLimit) findNamed(h *abortset.Batch) *txnWait {
	for _, t := range l.txns[h.ProducerID] {
		if t.named(h) {
			return t
		}
	}
	return nil
}

// decided reports whether the lists have decided a part of the transaction of a batch.
func (l *waitLimit) decided(h *abortset.Batch) bool {
	return slices.ContainsFunc(l.txns[h.ProducerID], func(t *txnWait) bool { return t.decided && t.contains(h) })
}

// restart forgets all that responses have shown from an offset on, and all lists. A transaction that the lists have
// decided stays so, or its rest could be held.
func (l *waitLimit) restart(offset int64) {
	l.retain(func(t *txnWait) bool {
		if !t.decided || t.first >= offset || (t.ended && t.end < offset) {
			return false
		}
		end := min(t.end, offset)
		*t = txnWait{producer: t.producer, first: t.first, last: min(t.last, end-1), end: end, epoch: t.epoch, listedTo: end, decided: true}
		return true
	})
	l.trustedBelow = 0
}

// maxIdleTxns bounds the transactions outside the offsets that are being read. Without markers, none would ever end.
const maxIdleTxns = 256

// trim forgets the transactions that no batch from an offset on needs. seen is that of the ledger.
func (l *waitLimit) trim(below, seen int64) {
	idle := 0
	l.retain(func(t *txnWait) bool {
		switch passed := t.last < below; {
		case t.ended && (passed || (!t.decided && t.abortedTo == 0)): // the ledger has all that is left to know
			return false
		case passed && !t.decided:
			return false
		case passed, t.first >= seen:
			idle++
			return idle <= maxIdleTxns
		default:
			return true
		}
	})
}

func (l *waitLimit) retain(keep func(*txnWait) bool) {
	peak := len(l.txns)
	l.count = 0
	for producer, txns := range l.txns {
		txns = slices.DeleteFunc(txns, func(t *txnWait) bool { return !keep(t) })
		l.count += len(txns)
		if len(txns) == 0 {
			delete(l.txns, producer)
		} else {
			l.txns[producer] = txns
		}
	}
	if len(l.txns) < peak/2 { // a map never shrinks
		l.txns = maps.Collect(maps.All(l.txns))
	}
}

// bytes returns the memory of the waits, with their shares of the map.
func (l *waitLimit) bytes() int { return l.count * (int(unsafe.Sizeof(txnWait{})) + 64) }
