package model

import (
	"fmt"
	"slices"
	"sort"
	"strings"
)

// TxnOutcome is the outcome of the transaction that a batch belongs to.
type TxnOutcome int8

// Batch outcomes. Every control batch, including a marker, has outcome Control.
const (
	NonTransactional TxnOutcome = iota
	Committed
	Aborted
	Open
	Control
)

func (f TxnOutcome) String() string {
	return [...]string{"plain", "committed", "aborted", "open", "control"}[f]
}

// Transaction is the part of a transaction that was written to one partition.
type Transaction struct {
	ProducerID  int64
	Epoch       int16 // highest producer epoch of the data batches
	First, Last int64 // offsets of the data, both inclusive
	Marker      int64 // offset of the marker, or -1 if the log has none
	MarkerEpoch int16
	Outcome     TxnOutcome // Committed, Aborted or Open
	Batches     []int      // indexes into Log.Batches
}

// Log is the content of a partition, read at read_uncommitted.
type Log struct {
	Partition Partition
	Start     int64 // log start offset
	End       int64 // high watermark at the time of the read, exclusive
	Batches   []Batch

	// Complete is true if the log starts at the partition's first record, so the
	// first batch of every transaction is known.
	Complete bool
	// Produced is true for the result of [NewProducedLog], which has outcomes but no markers.
	Produced bool

	Transactions []Transaction   // ordered by first offset
	outcomes     []TxnOutcome    // parallel to Batches
	txnIndex     []int           // index into Transactions for each batch, or -1
	markers      map[int64][]int // ascending indexes of commit and abort markers, by producer ID
}

// NewLog groups batches into transactions and determines their outcomes. The
// batches must be in offset order.
func NewLog(p Partition, start, end int64, batches []Batch) *Log {
	l := &Log{
		Partition: p, Start: start, End: end, Batches: batches, Complete: start == 0,
		outcomes: make([]TxnOutcome, len(batches)), txnIndex: make([]int, len(batches)), markers: map[int64][]int{},
	}
	open := map[int64]int{} // producer ID to transaction index
	for i := range batches {
		l.txnIndex[i] = -1
		switch b := &batches[i]; {
		case b.Control():
			l.outcomes[i] = Control
			l.endTxn(i, open)
		case b.Transactional():
			l.extendTxn(i, open)
		}
	}
	return l
}

func (l *Log) extendTxn(i int, open map[int64]int) {
	b := &l.Batches[i]
	index, ok := open[b.ProducerID]
	if !ok {
		index = len(l.Transactions)
		open[b.ProducerID] = index
		l.Transactions = append(l.Transactions, Transaction{ProducerID: b.ProducerID, Epoch: b.Epoch, First: b.Base, Marker: -1, Outcome: Open})
	}
	txn := &l.Transactions[index]
	txn.Last = b.Last
	txn.Epoch = max(txn.Epoch, b.Epoch)
	txn.Batches = append(txn.Batches, i)
	l.outcomes[i] = Open
	l.txnIndex[i] = index
}

func (l *Log) endTxn(i int, open map[int64]int) {
	b := &l.Batches[i]
	if b.Kind != CommitMarker && b.Kind != AbortMarker {
		return
	}
	l.markers[b.ProducerID] = append(l.markers[b.ProducerID], i)
	index, ok := open[b.ProducerID]
	if !ok {
		return
	}
	delete(open, b.ProducerID)
	txn := &l.Transactions[index]
	txn.Marker = b.Base
	txn.MarkerEpoch = b.Epoch
	txn.Outcome = Committed
	if b.Kind == AbortMarker {
		txn.Outcome = Aborted
	}
	l.txnIndex[i] = index
	for _, k := range txn.Batches {
		l.outcomes[k] = txn.Outcome
	}
}

// Outcome returns the outcome of batch i.
func (l *Log) Outcome(i int) TxnOutcome { return l.outcomes[i] }

// Transaction returns the transaction that batch i belongs to or ends, or nil.
func (l *Log) Transaction(i int) *Transaction {
	if l.txnIndex[i] < 0 {
		return nil
	}
	return &l.Transactions[l.txnIndex[i]]
}

// Search returns the index of the first batch that ends at or after offset, or
// len(l.Batches) if there is none.
func (l *Log) Search(offset int64) int {
	return sort.Search(len(l.Batches), func(i int) bool { return l.Batches[i].Last >= offset })
}

// Find returns the index of the batch with the given base offset.
func (l *Log) Find(base int64) (int, bool) {
	i := l.Search(base)
	return i, i < len(l.Batches) && l.Batches[i].Base == base
}

// containing returns the index of the batch that contains offset.
func (l *Log) containing(offset int64) (int, bool) {
	i := l.Search(offset)
	return i, i < len(l.Batches) && l.Batches[i].Base <= offset
}

// openTxn returns the producer's open transaction, or nil.
func (l *Log) openTxn(producerID int64) *Transaction {
	for i := range l.Transactions {
		if txn := &l.Transactions[i]; txn.ProducerID == producerID && txn.Outcome == Open {
			return txn
		}
	}
	return nil
}

// LSO returns the expected last stable offset once every marker is replicated:
// the first offset of the oldest open transaction, or End if none is open. It is
// never below Start.
func (l *Log) LSO() int64 {
	for _, txn := range l.Transactions {
		if txn.Outcome == Open {
			return max(txn.First, l.Start)
		}
	}
	return l.End
}

// VisibleOffsets returns the offsets of the committed and non-transactional records in
// [from, to).
func (l *Log) VisibleOffsets(from, to int64) ([]int64, error) {
	return l.collect(from, to, func(f TxnOutcome) bool { return f == NonTransactional || f == Committed })
}

// DataOffsets returns the offsets in [from, to) that a read_uncommitted consumer
// receives.
func (l *Log) DataOffsets(from, to int64) ([]int64, error) {
	return l.collect(from, to, func(f TxnOutcome) bool { return f != Control })
}

func (l *Log) collect(from, to int64, include func(TxnOutcome) bool) ([]int64, error) {
	var out []int64
	for i := l.Search(from); i < len(l.Batches) && l.Batches[i].Base < to; i++ {
		if !include(l.outcomes[i]) {
			continue
		}
		offsets, err := l.Batches[i].Offsets()
		if err != nil {
			return out, fmt.Errorf("batch at %d: %w", l.Batches[i].Base, err)
		}
		for _, o := range offsets {
			if from <= o && o < to {
				out = append(out, o)
			}
		}
	}
	return out, nil
}

// RequiredAborts returns the aborted transactions that a response containing all of
// [from, to) must list: those with a batch in the range and a marker at or after
// from.
func (l *Log) RequiredAborts(from, to int64) []AbortedTxn {
	return l.abortedTxns(from, func(txn *Transaction) bool {
		k := sort.Search(len(txn.Batches), func(k int) bool { return l.Batches[txn.Batches[k]].Last >= from })
		return k < len(txn.Batches) && l.Batches[txn.Batches[k]].Base < to
	})
}

// RequiredAbortsFor returns the aborted transactions that v must list: those with a
// batch in v. A broker that omits a transaction's batches need not list it.
func (l *Log) RequiredAbortsFor(v *FetchObservation) []AbortedTxn {
	var out []AbortedTxn
	seen := map[AbortedTxn]bool{}
	for i := range v.Batches {
		index, ok := l.Find(v.Batches[i].Base)
		if !ok || l.Outcome(index) != Aborted || v.Batches[i].Last < v.FetchOffset {
			continue
		}
		if e := (AbortedTxn{l.Transaction(index).ProducerID, l.Transaction(index).First}); !seen[e] {
			seen[e] = true
			out = append(out, e)
		}
	}
	return out
}

// AllowedAborts returns the aborted transactions that a response for fetch offset from
// may list: all those with a marker at or after from.
func (l *Log) AllowedAborts(from int64) []AbortedTxn {
	return l.abortedTxns(from, func(*Transaction) bool { return true })
}

func (l *Log) abortedTxns(from int64, include func(*Transaction) bool) []AbortedTxn {
	var out []AbortedTxn
	for i := range l.Transactions {
		if txn := &l.Transactions[i]; txn.Outcome == Aborted && txn.Marker >= from && include(txn) {
			out = append(out, AbortedTxn{txn.ProducerID, txn.First})
		}
	}
	return out
}

// Markers returns the indexes of a producer's commit and abort markers. The
// caller must not modify the slice.
func (l *Log) Markers(producerID int64) []int { return l.markers[producerID] }

// nextMarker returns the index of the producer's first marker after offset.
func (l *Log) nextMarker(producerID, offset int64) (index int, ok bool) {
	all := l.markers[producerID]
	k := l.markersUpTo(producerID, offset)
	if k == len(all) {
		return 0, false
	}
	return all[k], true
}

// markersUpTo returns the number of the producer's markers at or before offset.
func (l *Log) markersUpTo(producerID, offset int64) int {
	all := l.markers[producerID]
	return sort.Search(len(all), func(k int) bool { return l.Batches[all[k]].Base > offset })
}

// MergeOlder returns l extended with the deleted batches that an older snapshot of the
// partition still has, so that earlier responses can be checked.
func (l *Log) MergeOlder(older *Log) *Log {
	if older == nil || older.Start >= l.Start || older.End < l.Start {
		return l // nothing was deleted, or there is a gap between the snapshots
	}
	var deleted []Batch
	for _, b := range older.Batches {
		if b.Base < l.Start && (len(l.Batches) == 0 || b.Last < l.Batches[0].Base) {
			deleted = append(deleted, b)
		}
	}
	merged := NewLog(l.Partition, older.Start, l.End, slices.Concat(deleted, l.Batches))
	merged.Complete = older.Complete
	return merged
}

// String formats the log on one line, for example "0..2 aborted pid 7/0 | 3
// abort marker pid 7/0 | 4 plain".
func (l *Log) String() string { return l.FormatRange(0, len(l.Batches)) }

// FormatRange is like String for the batches with indexes in [from, to).
func (l *Log) FormatRange(from, to int) string {
	parts := make([]string, 0, to-from)
	for i := max(from, 0); i < min(to, len(l.Batches)); i++ {
		parts = append(parts, l.formatBatch(i))
	}
	return strings.Join(parts, " | ")
}

func (l *Log) formatBatch(i int) string {
	b := &l.Batches[i]
	span := fmt.Sprint(b.Base)
	if b.Last > b.Base {
		span = fmt.Sprintf("%d..%d", b.Base, b.Last)
	}
	switch {
	case b.Control():
		return fmt.Sprintf("%s %s pid %d/%d", span, b.Kind, b.ProducerID, b.Epoch)
	case b.Transactional():
		return fmt.Sprintf("%s %s pid %d/%d", span, l.outcomes[i], b.ProducerID, b.Epoch)
	}
	return span + " plain"
}
