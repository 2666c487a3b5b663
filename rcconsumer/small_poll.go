package rcconsumer

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// A program that polls for one record at a time would spend most of its time on the locks of a whole poll.
// But most such polls only continue the batch in which the previous one has ended. They decode nothing, free
// nothing and pass no visit, so they can skip those steps. The result is that of a whole poll.

// continueBatch returns the result of such a poll, or nil if a whole one is needed.
func (c *Consumer) continueBatch(maxRecords int) kgo.Fetches {
	if maxRecords <= 0 || c.needsWholePoll() {
		return nil
	}

	out := polledPartition{p: c.pollQueue.onlyMidChunk()}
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
	c.pollQueue.continued(out.p, maxRecords, partition.FullVisitOf(limit), c.group != nil)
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
func (q *pollQueue) onlyMidChunk() *partition.State {
	q.mu.Lock()
	defer q.mu.Unlock()

	// Only a whole poll makes the records of other partitions eligible for auto-commit, and returns live records
	// and errors. They would all wait for the end of the batch.
	othersProcessing := len(q.processing) > 1 || (len(q.processing) == 1 && q.processing[0] != q.midChunk)
	if othersProcessing || q.visits.HasLive() || len(q.injected)+len(q.groupErrs)+len(q.due.partitions) > 0 {
		return nil
	}
	return q.midChunk
}

// continued records a poll that has returned records of p, and has left it inside its chunk.
func (q *pollQueue) continued(p *partition.State, records int, full partition.FullVisit, inGroup bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.visits.Charge(p, false, int64(records), full)
	q.moved = false
	if inGroup && !slices.Contains(q.processing, p) {
		q.processing = append(q.processing, p)
	}
}
