package partition

import (
	"sync"
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/waitroom"
)

// earlierWait is what a partition's wait has left at the end of an assignment.
type earlierWait struct {
	past markerwait.Past
	// headStart is the part of its time that it had when the partition last advanced; see WaitClaim.Carried.
	headStart time.Duration
	// barren has the start offsets from which that assignment would have had a large wait before any record.
	barren offsetRange
}

// offsetRange has the offsets from first up to, but not including, end. The zero value is empty.
type offsetRange struct{ first, end int64 }

func (r offsetRange) contains(offset int64) bool { return r.first <= offset && offset < r.end }

// resumesWaitLocked reports whether the partition's first response is known to bring only a large wait, because an
// earlier assignment began at the same offset. It is also true while that offset is still being looked up.
//
// Such a partition takes a turn for its first response too. Otherwise the first responses of many partitions could use
// up each short assignment, and no wait would ever get its second.
func (p *State) resumesWaitLocked() bool {
	turn := &p.wait.turn
	if turn.barren == (offsetRange{}) || p.stats.FetchedBytes > 0 || turn.wasAtEnd {
		return false
	}
	if p.cursor.State() == cursor.Fetching {
		return turn.barren.contains(p.cursor.Decided())
	}
	return p.cursor.State() != cursor.Stopped
}

// barrenLocked returns earlierWait.barren for the assignment that is about to end.
func (p *State) barrenLocked() offsetRange {
	switch {
	case p.resumesWaitLocked(): // it has had no turn
		return p.wait.turn.barren
	case p.demandLocked() == waitroom.Turn && p.stats.DeliveredBytes == 0 && !p.queue.Deliverable():
		return offsetRange{first: p.wait.turn.firstOffset, end: p.cursor.Decided() + 1}
	default:
		return offsetRange{}
	}
}

// earlierWaits carries an earlierWait from one assignment of a partition to the next. The zero value is empty. It is
// safe for concurrent use.
type earlierWaits struct {
	mu    sync.Mutex
	waits map[Key]earlierWait
}

// maxEarlierWaits bounds the memory for partitions that never return.
const maxEarlierWaits = 1 << 14

func (e *earlierWaits) put(k Key, w earlierWait) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.waits == nil || len(e.waits) == maxEarlierWaits {
		e.waits = make(map[Key]earlierWait)
	}
	e.waits[k] = w
}

func (e *earlierWaits) take(k Key) earlierWait {
	e.mu.Lock()
	defer e.mu.Unlock()
	w := e.waits[k]
	delete(e.waits, k)
	return w
}
