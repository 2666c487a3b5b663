package rcworker

import (
	"fmt"
	"time"

	"example.com/readcommitted/rcconsumer"
)

// A transform stops if one transaction, or a series of errors, lasts too long; see patience. That time begins anew while the
// whole cluster is unreachable, because a restart could only wait too. The session keeps its producer epoch meanwhile, so the
// coordinator still fences it if another instance takes its transactional ID. A new session would fence that successor instead.

// patience is at least a minute, because Health can take 40 s to find that each of many brokers is silent.
func (t *transactor) patience() time.Duration { return max(2*t.timeout, time.Minute) }

// noteHealth must get the consumer's health every few seconds.
func (t *transactor) noteHealth(h rcconsumer.Health) {
	if indexOfCause(h, rcconsumer.CauseUnreachable) >= 0 {
		t.unreachableAt.Store(new(time.Now()))
	}
}

// timeLeft returns how much longer a problem that has begun at since may last.
func (t *transactor) timeLeft(since time.Time) time.Duration {
	t.noteHealth(t.w.consumer.Health())
	if at := t.unreachableAt.Load(); at != nil && at.After(since) {
		since = *at
	}
	return t.patience() - time.Since(since)
}

// failIfStuck stops Run unless a transaction ends in time. kgo retries a batch without end, and cannot abandon one
// that the broker may have written, so an output partition that stays unavailable would stall the worker forever.
func (t *transactor) failIfStuck(began time.Time, ended <-chan struct{}) {
	for left := t.patience(); left > 0; left = t.timeLeft(began) {
		select {
		case <-ended:
			return
		case <-time.After(left):
		}
	}
	t.fail(stopError(t.withRejectedLogin(t.stuckError())))
}

func (t *transactor) stuckError() error {
	return fmt.Errorf("it has not ended within twice kgo.TransactionTimeout, or a minute; %s, or on a slow link lower kgo.ProducerBatchMaxBytes", t.pending.advice())
}
