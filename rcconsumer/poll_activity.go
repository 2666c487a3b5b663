package rcconsumer

import (
	"sync/atomic"
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// pollActivity records when the application polls, for fetchers, Health and Metrics. It is safe
// for concurrent use.
type pollActivity struct {
	start time.Time // of the consumer; the base of the atomic times

	inProgress  atomic.Int32
	endedAt     monitor.AtomicTime // of the last poll
	deliveredAt monitor.AtomicTime // of the last poll with records
	// yielded is set if Records has yielded a record that the times do not include yet. Reading
	// the clock for each record would be too slow.
	yielded atomic.Bool

	takes atomic.Uint64 // attempts of polls to take records

	liveCheckDue notify.Waiters // signalled when takes reaches a multiple of fetchsched.LiveCheckPolls
}

func (a *pollActivity) begin() { a.inProgress.Add(1) }

// isOnlyPoll reports whether no poll but the caller's is in progress.
func (a *pollActivity) isOnlyPoll() bool { return a.inProgress.Load() == 1 }

func (a *pollActivity) end(delivered bool) {
	a.record(delivered)
	a.inProgress.Add(-1)
}

func (a *pollActivity) record(delivered bool) {
	now := a.start.Add(time.Since(a.start)) // time.Now would read the wall clock too
	a.endedAt.Set(a.start, now)
	if delivered {
		a.deliveredAt.Set(a.start, now)
	}
}

// yield records that Records has yielded a record without a poll.
func (a *pollActivity) yield() {
	if !a.yielded.Load() {
		a.yielded.Store(true)
	}
}

// flush dates the records that were yielded since the previous call.
func (a *pollActivity) flush() {
	if a.yielded.Swap(false) {
		a.record(true)
	}
}

// lastPoll returns when the application last asked for records. That is now during a poll, and the
// start of the consumer before the first.
func (a *pollActivity) lastPoll(now time.Time) time.Time {
	a.flush()
	polling := a.inProgress.Load() > 0
	endedAt := a.endedAt.Get(a.start)
	if polling || endedAt.After(now) {
		return now
	}
	return later(endedAt, a.start)
}

// lastDelivery returns when the application last got records, or the zero time.
func (a *pollActivity) lastDelivery() time.Time {
	a.flush()
	return a.deliveredAt.Get(a.start)
}

// count returns the number of calls of countTake.
func (a *pollActivity) count() uint64 { return a.takes.Load() }

func (a *pollActivity) countTake() {
	if a.takes.Add(1)%fetchsched.LiveCheckPolls == 0 {
		a.liveCheckDue.Signal()
	}
}
