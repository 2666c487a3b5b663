package rcconsumer

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// A program that polls for one record at a time would spend most of its time on the locks of a whole poll.
// But most such polls only continue the batch in which the previous one has ended. They decode nothing, free
// nothing and pass no visit, so they can skip those steps. For a backlog, the result is that of a whole poll.

// Live partitions take turns, so each poll would be a whole one. A turn therefore lasts until the batch ends, or for
// liveTurnTime. A program that takes longer for a record does not notice the cost of a whole poll.
const liveTurnTime = 20 * time.Microsecond

// liveTurn is the turn of a live partition inside whose chunk the latest poll has ended. The zero value is none.
type liveTurn struct {
	p     *partition.State
	began time.Time
}

func (t liveTurn) lasts() bool { return t.p != nil && time.Since(t.began) < liveTurnTime }

// continueBatch returns the result of such a poll, or nil if a whole one is needed.
func (c *Consumer) continueBatch(maxRecords int) kgo.Fetches {
	if maxRecords <= 0 || c.needsWholePoll() {
		return nil
	}

	var out polledPartition
	out.p, out.live = c.pollQueue.onlyMidChunk()
	if out.p == nil {
		return nil
	}
	if c.pacing.expectsPositionRead() { // only a whole poll refreshes the end offsets for CaughtUp
		return nil
	}
	if !out.p.TakeWithinBatch(maxRecords, &out.Taken) {
		return nil
	}

	// The rest is the accounting of a whole poll, on which prefetching and the order of visits depend.
	limit := c.cfg.pollLimit(maxRecords)
	c.budget.ExpectPoll(limit)
	c.activity.countTake()
	c.pollQueue.continued(&out, maxRecords, partition.FullVisitOf(limit), c.group != nil)
	takeFlag(&c.pacing.refreshArrived)

	// Concurrent polls would overwrite each other's result.
	if c.cfg.reuseRecords && c.activity.isOnlyPoll() {
		return out.fetches(&c.reusedFetch)
	}
	return out.fetches(new(singleFetch))
}

// needsWholePoll reports whether the consumer's mode or state needs a step that continueBatch skips.
func (c *Consumer) needsWholePoll() bool {
	switch {
	case c.cfg.blockOnPoll:
		// The records must block rebalances, or their partition could be revoked while they are processed.
		return true
	case c.session != nil:
		// recycleRecords must see a transaction's first poll. It would take a later one for the first, and
		// reuse the memory of records that must stay valid until End.
		return true
	case c.ctx.Err() != nil:
		// The poll must return kgo.ErrClientClosed, although the buffer may not be freed yet.
		return true
	default:
		// The error of an exceeded MaxPollInterval must precede any further record.
		return c.group != nil && c.group.pollTimer.hasError()
	}
}

// onlyMidChunk returns the partition inside whose chunk the latest poll ended, unless a poll has other work first.
func (q *pollQueue) onlyMidChunk() (p *partition.State, live bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case !q.visits.HasLive():
		p = q.midChunk
	case q.liveTurn.lasts():
		p = q.liveTurn.p
	default: // the live records would wait for the end of the batch
		return nil, false
	}

	// Only a whole poll makes the records of other partitions eligible for auto-commit, and returns errors.
	othersProcessing := len(q.processing) > 1 || (len(q.processing) == 1 && q.processing[0] != p)
	if othersProcessing || len(q.injected)+len(q.groupErrs)+len(q.due.partitions) > 0 {
		return nil, false
	}
	return p, q.visits.HasLive()
}

// continued records a poll that has returned records of one partition, and has left it inside its chunk.
func (q *pollQueue) continued(out *polledPartition, records int, full partition.FullVisit, inGroup bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.visits.Charge(out.p, out.live, int64(records), full)
	q.moved = false
	if inGroup && !slices.Contains(q.processing, out.p) {
		q.processing = append(q.processing, out.p)
	}
}
