package inspect

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/segment"
)

// maxUnclaimed limits the transactions that have a fence but no batch yet. A larger hole is a loss.
const maxUnclaimed = 1000

// fenceLedger checks that missing offsets and transactions pair up. A transaction's fence lies before its
// first batch, and after its producer's previous marker.
//
// If the ledger starts above offset 0, a producer's first transaction may have its fence before that
// start, and must not take another's. So the ledger pairs twice: once to give every missing offset a
// transaction, and once to give a missing offset to every transaction that certainly began since the
// start. If both succeed, one pairing does both (the Mendelsohn-Dulmage theorem).
type fenceLedger struct {
	from, next int64 // the start, and the offset after the latest batch
	open       map[int64]bool
	lastMarker map[int64]int64 // by producer ID, like open

	holes     int            // runs of missing offsets
	unclaimed missingOffsets // by any transaction
	spare     missingOffsets // unclaimed by those that certainly began since the start

	refuted       bool // fences cannot explain this log
	fenced        bool // a transaction with data has a missing offset
	certainFenced bool // and it certainly began since the start
	inherited     bool // a transaction has none, but may have begun before the start
}

func newFenceLedger(from int64) *fenceLedger {
	return &fenceLedger{from: from, next: from, open: map[int64]bool{}, lastMarker: map[int64]int64{}}
}

// reach records that the offsets from the latest batch up to end are missing.
func (l *fenceLedger) reach(end int64) {
	if end-l.next > int64(maxUnclaimed-len(l.unclaimed)) {
		l.refuted = true
	}
	if l.next < end {
		l.holes++
	}
	for ; !l.refuted && l.next < end; l.next++ {
		l.unclaimed = append(l.unclaimed, l.next)
		l.spare = append(l.spare, l.next)
	}
}

func (l *fenceLedger) add(b *segment.Batch) {
	l.reach(b.FirstOffset)
	if b.Compacted() { // the cleaner leaves holes too, so their number proves nothing
		l.refuted = true
	}
	l.next = b.LastOffset() + 1
	isMarker := b.Kind == abortset.Commit || b.Kind == abortset.Abort
	if l.refuted || !isMarker && b.Kind != abortset.Transactional {
		return
	}
	producer := b.ProducerID()
	if !l.open[producer] {
		l.begin(b)
	}
	if isMarker {
		delete(l.open, producer)
		l.lastMarker[producer] = b.FirstOffset
	}
}

// begin takes the first batch of a transaction.
func (l *fenceLedger) begin(b *segment.Batch) {
	l.open[b.ProducerID()] = true
	earliest, hadMarker := l.lastMarker[b.ProducerID()]
	certain := hadMarker || l.from == 0
	claimed := l.unclaimed.claim(earliest)
	switch {
	case certain && !l.spare.claim(earliest):
		l.refuted = true
	case !certain && !claimed:
		l.inherited = true
	case b.IsControl(): // no evidence: the missing offset may have held the transaction's only record
	default:
		l.fenced = true
		l.certainFenced = l.certainFenced || certain
	}
}

// balanced reports whether every missing offset so far has its transaction.
func (l *fenceLedger) balanced() bool { return !l.refuted && len(l.unclaimed) == 0 }

// showsFences reports whether there is evidence that the broker writes fences at all. On one
// that does not, every producer's first transaction looks inherited.
func (l *fenceLedger) showsFences() bool { return l.certainFenced || l.fenced && !l.inherited }

// missingOffsets is sorted.
type missingOffsets []int64

// claim removes the lowest offset from earliest on, which later transactions are the least able to use.
func (m *missingOffsets) claim(earliest int64) bool {
	i, _ := slices.BinarySearch(*m, earliest)
	if i == len(*m) {
		return false
	}
	*m = slices.Delete(*m, i, i+1)
	return true
}
