package markertest

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// This file has the logs of TestRandomFaultyLogs.

// txnFault is what a replica gets wrong about a transaction.
type txnFault uint8

const (
	intactTxn     txnFault = iota
	wrongList              // every list omits its abort, or names its commit
	omittedEarly           // the lists of its first offsets omit its abort
	removedMarker          // a gap has taken the marker's place
	unwrittenMarker
)

type faultyTxn struct {
	producer, first, marker int64
	epoch                   int16
	aborted                 bool
	fault                   txnFault
	offsets                 []int64
}

// faultyLog is a replica with overlapping transactions.
type faultyLog struct {
	log       batchtest.Log
	txns      []*faultyTxn
	committed []int64 // in order
	start     int64
	lsos      []int64 // each lasts until the consumer has caught up
}

// drawFaultyLog returns a log whose transactional records have the given size.
func drawFaultyLog(r *rand.Rand, faulty bool, size int) *faultyLog {
	l := new(faultyLog)
	faults := []txnFault{intactTxn, intactTxn, intactTxn}
	for faulty && (len(faults) == 3 || r.IntN(3) == 0) {
		faults = append(faults, pick(r, wrongList, omittedEarly, removedMarker, unwrittenMarker))
	}

	producers, length, batches, bumps := 1+r.Int64N(3), 2+r.IntN(8), 10+r.IntN(30), r.IntN(2) == 0
	open, epochs, offset := map[int64]*faultyTxn{}, map[int64]int16{}, int64(0)
	for len(l.log) < batches || len(open) > 0 {
		id := r.Int64N(producers)
		switch t := open[id]; {
		case t != nil && (r.IntN(length) == 0 || len(l.log) >= batches):
			delete(open, id)
			if bumps || t.fault == unwrittenMarker {
				epochs[id]++
			}
			offset += l.end(t, offset, epochs[id])
		case len(l.log) >= batches:
		case r.IntN(8) == 0:
			l.log = append(l.log, batchtest.Data(offset, offset))
			l.committed = append(l.committed, offset)
			offset++
		default:
			if t == nil {
				t = &faultyTxn{producer: id, first: offset, epoch: epochs[id], aborted: r.IntN(2) == 0, fault: pick(r, faults...)}
				open[id] = t
				l.txns = append(l.txns, t)
			}
			l.log = append(l.log, batchtest.Data(offset, offset).Txn(id).Epoch(t.epoch).Size(size))
			t.offsets = append(t.offsets, offset)
			offset++
		}
	}
	l.log = append(l.log, batchtest.Data(offset, offset))
	l.committed = append(l.committed, offset)
	slices.Sort(l.committed)

	for _, t := range l.txns {
		if t.first > 0 && r.IntN(4) == 0 {
			l.lsos = append(l.lsos, t.first)
		}
	}
	l.lsos = append(l.lsos, offset+1)
	l.start = r.Int64N(2) * r.Int64N(l.lsos[0])
	return l
}

// end ends a transaction, and returns the offsets that this has taken.
func (l *faultyLog) end(t *faultyTxn, offset int64, epoch int16) int64 {
	t.marker = offset
	marker := batchtest.Abort(offset, t.producer)
	if !t.aborted {
		marker = batchtest.Commit(offset, t.producer)
		l.committed = append(l.committed, t.offsets...)
	}
	switch t.fault {
	case unwrittenMarker:
		return 0
	case removedMarker:
	default:
		l.log = append(l.log, marker.Epoch(epoch))
	}
	return 1
}

func (l *faultyLog) String() string {
	text := fmt.Sprintf("start %d, LSOs %v", l.start, l.lsos)
	for _, t := range l.txns {
		text += fmt.Sprintf("\n%+v", *t)
	}
	return text
}

// list returns the aborted transactions for a response from an offset on.
func (l *faultyLog) list(offset int64) (list []kmsg.FetchResponseTopicPartitionAbortedTransaction) {
	for _, t := range l.txns {
		listed := t.aborted != (t.fault == wrongList)
		switch {
		case t.fault == unwrittenMarker, t.fault == omittedEarly && offset < t.first+2:
		case listed && t.marker >= offset:
			list = append(list, batchtest.Aborted(t.producer, t.first)...)
		}
	}
	return list
}

// misjudgedByAnyList returns the records that the Java client's rule gets wrong for some fetch offset.
func (l *faultyLog) misjudgedByAnyList() (wrong []int64) {
	for _, t := range l.txns {
		for _, offset := range t.offsets {
			for from := l.start; from <= offset; from++ {
				if l.drops(from, t.producer, offset) != t.aborted {
					wrong = append(wrong, offset)
					break
				}
			}
		}
	}
	return wrong
}

// drops reports whether a response from an offset on lists a producer's record, with no abort marker in between.
func (l *faultyLog) drops(from, producer, offset int64) bool {
	return slices.ContainsFunc(l.list(from), func(a kmsg.FetchResponseTopicPartitionAbortedTransaction) bool {
		return a.ProducerID == producer && a.FirstOffset <= offset && !slices.ContainsFunc(l.txns, func(t *faultyTxn) bool {
			hasMarker := t.fault != removedMarker && t.fault != unwrittenMarker
			return t.producer == producer && t.aborted && hasMarker && max(from, a.FirstOffset) <= t.marker && t.marker < offset
		})
	})
}

// has reports whether any transaction has one of the faults.
func (l *faultyLog) has(faults ...txnFault) bool {
	return slices.ContainsFunc(l.txns, func(t *faultyTxn) bool { return slices.Contains(faults, t.fault) })
}

// endOf returns the offset that shows the end of a transaction: its marker, or else its producer's next data, or -1.
func (l *faultyLog) endOf(t *faultyTxn) int64 {
	if t.fault != removedMarker && t.fault != unwrittenMarker {
		return t.marker
	}
	for _, next := range l.txns {
		if next.producer == t.producer && next.first > t.first {
			return next.first
		}
	}
	return -1
}

// beginningOf returns the offset from which a reader takes the producer's batches for those of t. Without a new
// epoch, a transaction whose marker is removed looks like a part of the next.
func (l *faultyLog) beginningOf(t *faultyTxn) int64 {
	for _, earlier := range l.txns {
		if earlier.fault == removedMarker && earlier.epoch == t.epoch && l.endOf(earlier) == t.first {
			return l.beginningOf(earlier)
		}
	}
	return t.first
}

// hasGap reports whether a marker between two offsets is removed.
func (l *faultyLog) hasGap(from, to int64) bool {
	return slices.ContainsFunc(l.txns, func(t *faultyTxn) bool { return t.fault == removedMarker && from < t.marker && t.marker < to })
}

// mayBeListed reports whether any response can list a batch of t.
func (l *faultyLog) mayBeListed(t *faultyTxn) bool {
	return slices.ContainsFunc(l.txns, func(u *faultyTxn) bool {
		return u.producer == t.producer && l.beginningOf(t) <= u.first && u.first <= t.first && slices.ContainsFunc(u.offsets, func(offset int64) bool {
			return slices.ContainsFunc(rctest.OffsetRange(l.start, u.marker), func(from int64) bool { return l.drops(from, t.producer, offset) })
		})
	})
}
