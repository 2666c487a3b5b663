package partition

import (
	"cmp"
	"container/heap"
	"math"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
)

// TurnOrder decides which partition a poll serves next, so that none starves. Turns differ in
// size, because a batch is finished before another is decoded. So each turn has a cost, and the
// partition with the lowest total goes next.
//
// Live partitions, which had caught up and got a few new records, go first for as long as they
// have credit. The other turns earn it: a live partition gets as much as a ready one, and all
// live partitions together get at least half.
//
// The zero value is empty. It is not safe for concurrent use.
type TurnOrder struct {
	// No partition is in both lists.
	ready readyHeap
	live  List

	// clock is the highest total with which a turn has begun. A partition that had nothing to
	// return starts from there, so it saves up no turns. Empty turns do not count, or polls
	// during a pause would level all totals.
	clock int64
	// arrivals counts the additions to ready.
	arrivals uint64
	// liveCredit is negative while the live partitions have had more than their share.
	liveCredit int64
}

// turnState is a partition's place in a TurnOrder.
type turnState struct {
	total   int64  // the cost of its turns that were not live
	began   int64  // its total when Next last returned it
	arrival uint64 // orders equal totals
	place   int    // its index in TurnOrder.ready plus 1, or 0
}

// FullTurn is the cost of a turn that fills a poll, or that returns TurnBytes.
type FullTurn int64

// TurnBytes is the size of a full turn: on the wire for a poll, and decoded for Records.
const TurnBytes = 1 << 20

// FullTurnOf returns the full turn of a poll.
func FullTurnOf(poll fetchbuf.Limit) FullTurn {
	return FullTurn(max(1, min(int64(poll.Records), poll.Bytes/pass.RecordSize)))
}

// Cost weighs a turn by its records or by its bytes, whichever has the larger part of a full turn.
func (full FullTurn) Cost(records int, bytes int64) int64 {
	return max(int64(records), int64(full)*bytes/TurnBytes)
}

// NoCeiling admits any partition to TurnOrder.Next.
const NoCeiling = math.MaxInt64

// Empty reports whether no partition is queued.
func (o *TurnOrder) Empty() bool { return len(o.ready) == 0 && o.live.Len() == 0 }

// HasLive reports whether a live partition is queued.
func (o *TurnOrder) HasLive() bool { return o.live.Len() > 0 }

// Add queues a partition that has something new to return, and reports whether its place is new.
func (o *TurnOrder) Add(p *State, live bool) bool {
	if !live && p.turn.place == 0 {
		p.turn.total = max(p.turn.total, o.clock)
	}
	return o.Requeue(p, live)
}

// Requeue is like Add, for a partition that had more to return after its turn.
func (o *TurnOrder) Requeue(p *State, live bool) bool {
	if live {
		o.removeReady(p)
		return o.live.Add(p)
	}
	if p.turn.place > 0 || o.live.contains(p) {
		return false
	}
	o.arrivals++
	p.turn.arrival = o.arrivals
	heap.Push(&o.ready, p)
	return true
}

// Remove removes a partition if it is queued.
func (o *TurnOrder) Remove(p *State) {
	o.removeReady(p)
	o.live.Remove(p)
}

func (o *TurnOrder) removeReady(p *State) {
	if p.turn.place > 0 {
		heap.Remove(&o.ready, p.turn.place-1)
	}
}

// NextLive removes and returns a live partition whose turn it is, or nil.
func (o *TurnOrder) NextLive() *State {
	// Live partitions that alone exceed the application's capacity would starve the backlogs.
	if o.liveCredit < 0 && len(o.ready) > 0 {
		return nil
	}
	return o.live.Pop()
}

// Next removes and returns the partition whose turn it is, or nil. It passes over the ready
// partitions whose totals exceed ceiling.
func (o *TurnOrder) Next(ceiling int64) (p *State, live bool) {
	if p := o.NextLive(); p != nil {
		return p, true
	}
	if len(o.ready) == 0 || o.ready[0].turn.total > ceiling {
		return o.live.Pop(), true
	}
	p = o.ready[0]
	o.removeReady(p)
	p.turn.began = p.turn.total
	return p, false
}

// Charge records the cost of a turn, and returns the partition's total.
func (o *TurnOrder) Charge(p *State, live bool, cost int64, full FullTurn) (total int64) {
	if live {
		p.turn.total = max(p.turn.total, o.clock) // it may be requeued as ready
		if len(o.ready) > 0 {
			o.liveCredit -= cost
		}
		return p.turn.total
	}

	if cost > 0 {
		o.clock = max(o.clock, p.turn.began)
	}
	p.turn.total += cost
	ready := int64(len(o.ready))
	if p.turn.place > 0 {
		heap.Fix(&o.ready, p.turn.place-1)
	} else {
		ready++
	}

	// The cap keeps live partitions from saving up credit during a long backlog, and then starving it.
	earned := cost * max(int64(o.live.Len()), ready) / ready
	o.liveCredit = min(o.liveCredit, int64(full)) + earned
	return p.turn.total
}

// readyHeap implements heap.Interface, and keeps turnState.place up to date.
type readyHeap []*State

func (h *readyHeap) Len() int { return len(*h) }

func (h *readyHeap) Less(i, j int) bool {
	a, b := &(*h)[i].turn, &(*h)[j].turn
	return cmp.Or(cmp.Compare(a.total, b.total), cmp.Compare(a.arrival, b.arrival)) < 0
}

func (h *readyHeap) Swap(i, j int) {
	all := *h
	all[i], all[j] = all[j], all[i]
	all[i].turn.place = i + 1
	all[j].turn.place = j + 1
}

func (h *readyHeap) Push(x any) {
	p := x.(*State) //nolint:forcetypeassert // Requeue pushes only partitions
	*h = append(*h, p)
	p.turn.place = len(*h)
}

func (h *readyHeap) Pop() any {
	last := len(*h) - 1
	p := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	p.turn.place = 0
	return p
}
