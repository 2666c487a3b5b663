package markerwait

import (
	"slices"
	"unsafe"

	"example.com/readcommitted/abortset"
)

// While a long transaction waits, the ledger may forget the short ones inside it, and must then go back to learn
// them again. The next long transaction would be skimmed from its start, so n that overlap would cost n downloads:
//
//	producer 7    ?                 C
//	producer 8          ?                 C
//	short ones     =C =C =C =C =C =C =C =C
//	               ^                 ^
//	               restart           bookmark: 8 is open
//
// A bookmark lets that skim continue where the previous one has ended.

// bookmark is the state of a txnLedger before it went back, without the ended transactions.
type bookmark struct {
	seen, gapEnd int64
	open         []openTxn
}

// openTxn is the open transaction of a producerTxns.
type openTxn struct {
	producer, first, last int64
	epoch                 int16
}

// open yields the open transactions.
func (l *txnLedger) open(yield func(openTxn) bool) {
	for id, p := range l.producers {
		if p.hasOpen && !yield(openTxn{producer: id, first: p.first, last: p.last, epoch: p.epoch}) {
			return
		}
	}
}

// maxBookmarks allows for going back again before a bookmark is reached, as with nested transactions or a seek.
const maxBookmarks = 4

// addBookmark precedes a restart at a lower offset.
func (l *txnLedger) addBookmark() {
	b := bookmark{seen: l.seen, gapEnd: l.gapEnd, open: slices.Collect(l.open)}
	if len(b.open) == 0 {
		return
	}

	if len(l.bookmarks) == maxBookmarks { // the farthest is the least likely to be needed
		l.bookmarks = slices.Delete(l.bookmarks, 0, 1)
	}
	l.bookmarks = append(l.bookmarks, b)
}

// dropReachedBookmarks follows each rise of seen.
func (l *txnLedger) dropReachedBookmarks() {
	l.bookmarks = slices.DeleteFunc(l.bookmarks, func(b bookmark) bool { return b.seen <= l.seen })
}

// bookmarkOf returns the farthest bookmark at which the transaction of a batch was still open, or nil. A later
// transaction of the same producer does not count, because skipping to its bookmark would pass the batch's marker.
func (l *txnLedger) bookmarkOf(h *abortset.Batch) *bookmark {
	for i, b := range l.bookmarks {
		if slices.ContainsFunc(b.open, func(t openTxn) bool { return t.producer == h.ProducerID && t.first <= h.BaseOffset }) {
			return &l.bookmarks[i]
		}
	}
	return nil
}

// skipAhead moves seen past the offsets that are known to have no marker for a batch.
func (l *txnLedger) skipAhead(h *abortset.Batch) {
	b := l.bookmarkOf(h)
	if b == nil {
		return
	}

	l.restart(b.seen) // the other open transactions may end in the skipped offsets
	// A gap in the skipped offsets may hide a lost marker. If it were forgotten, a later marker would decide.
	l.gapEnd = b.gapEnd
	for _, t := range b.open {
		p := l.producer(t.producer)
		p.hasOpen = true
		p.first = t.first
		p.last = t.last
		p.epoch = t.epoch
	}

	l.dropReachedBookmarks()
	l.retain(func(txnRange) bool { return true }) // counts the memory of those producers
}

// gapFollows reports whether an offset gap is known between a batch and its marker, which has not been read.
func (l *txnLedger) gapFollows(h *abortset.Batch) bool {
	b := l.bookmarkOf(h)
	return h.BaseOffset < l.gapEnd || (b != nil && h.BaseOffset < b.gapEnd)
}

// bookmarkBytes returns the memory of the bookmarks. Each is a fraction of a ledger that trim has bounded.
func (l *txnLedger) bookmarkBytes() (n int) {
	for _, b := range l.bookmarks {
		n += cap(b.open) * int(unsafe.Sizeof(openTxn{}))
	}
	return n
}
