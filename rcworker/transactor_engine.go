package rcworker

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker/internal/outbox"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// This file has the transactor's methods of [engine] that involve no transaction.

func (t *transactor) addLocked(p *tracker.Partition, records []*kgo.Record) { t.outbox.Add(p, records) }

// outlasts is true for a deleted topic, whose outputs the transactor drops. But under kgo.NoResetOffset, a recreated topic
// stops its partitions.
func (t *transactor) outlasts(err error) bool {
	return isMissingTopic(err) && !errors.Is(err, rcconsumer.ErrTopicRecreated)
}

func (t *transactor) isStaleLocked(j *tracker.Job) bool { return t.outbox.IsStale(j) }

func (t *transactor) producer() (*marker, error) {
	t.fail(errInTransform) // the error alone would make a dead letter of each input
	return nil, errInTransform
}

func (t *transactor) hasProduced() bool { return false }

func (t *transactor) endAttemptLocked(j *tracker.Job, o outcome, outputs outbox.Outputs, _ time.Duration) {
	if o == transformed || o == stale || o == accepted || o == deadLettered {
		t.keepLocked(j, outputs)
	}
}

func (t *transactor) retryLocked(jobs []*tracker.Job, backoff time.Duration, retry func()) {
	switch {
	case len(jobs) == 0:
		time.AfterFunc(backoff, retry)
	case t.outbox.IsStale(jobs[0]):
		t.w.tracker.Retry(jobs)
	default: // markStale may end the backoff
		ctx, cancel := context.WithTimeout(t.w.contexts[jobs[0].Partition].ctx, backoff)
		context.AfterFunc(ctx, func() {
			cancel()
			retry()
		})
	}
}

// markLocked drops the marks, because the transactions have the offsets.
func (t *transactor) markLocked() { t.w.tracker.TakeMarks() }

func (t *transactor) tickLocked() (holdsCalls bool) { return t.fullLocked() }

func (t *transactor) stuckLocked() stuckOutputs {
	return stuckOutputs{since: t.writingSince, summary: "outputs are not committed", advise: t.pending.advice}
}

// removeLocked drops outputs that can no longer be committed. If they kept their room in the outbox, or the hold were not
// lifted, a full outbox would stall the jobs of all partitions.
func (t *transactor) removeLocked(p *tracker.Partition) {
	t.outbox.Remove(p)
	t.holdLocked()
}

// handOver has nothing to do, because the drain has committed the records in a transaction.
func (t *transactor) handOver(context.Context, map[string][]int32) error { return nil }

func (t *transactor) forget(map[string][]int32) error { return nil }

func (t *transactor) haltLocked(cause error) {
	if !t.failed {
		t.failLocked(cause)
	}
}

// repeatsInputsLocked is false, because a dead letter is written only with the commit of its input.
func (t *transactor) repeatsInputsLocked() bool { return false }

func (t *transactor) closeLocked() {}
