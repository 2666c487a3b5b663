package rcworker

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker/internal/outbox"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// engine takes finished records and their outputs to Kafka. A [transactor] commits both in transactions, for Config.Transform.
// Otherwise a [marker] marks the records once their outputs are written. The methods are in the order of a record's life.
type engine interface {
	// connect creates the worker's consumer from opts, of which values are the application's.
	connect(values *rcconsumer.Options, opts []kgo.Opt) (*rcconsumer.Consumer, error)
	start(run runContexts, running *sync.WaitGroup)

	// addLocked takes polled records before the tracker does.
	addLocked(p *tracker.Partition, records []*kgo.Record)
	// outlasts reports whether the engine can go on after a poll error that needs action.
	outlasts(err error) bool

	// isStaleLocked reports whether the job's outputs would be dropped, so that it needs no call.
	isStaleLocked(j *tracker.Job) bool
	// call runs the application's handler once.
	call(ctx context.Context, jobs []*tracker.Job) (attemptResult, error)
	// producer serves Produce and ProduceSync. It takes no records, because an interface would move their slice to the heap.
	producer() (*marker, error)
	hasProduced() bool
	// deadLetter gives up the one record of a failure.
	deadLetter(ctx context.Context, failure *HandlerError) attemptResult
	// endAttemptLocked takes the first job of an attempt, before the tracker learns the outcome.
	endAttemptLocked(j *tracker.Job, o outcome, outputs outbox.Outputs, now time.Duration)
	// retryLocked makes jobs ready again after their backoff. It does so at once, or calls retry later, without the lock.
	retryLocked(jobs []*tracker.Job, backoff time.Duration, retry func())

	// markLocked takes the tracker's marks.
	markLocked()
	// tickLocked applies the rules that depend on time. It reports whether calls wait for the outputs of earlier ones.
	tickLocked() (holdsCalls bool)
	stuckLocked() stuckOutputs
	// noteHealth takes the health that the worker checks regularly.
	noteHealth(h rcconsumer.Health)

	// flushLocked secures the finished records of drained partitions, whose handlers had until the deadline. After
	// outputsErr, some of their outputs are still buffered, and must be cancelled.
	flushLocked(partitions []*tracker.Partition, kind drainKind, deadline time.Duration) (outputsErr, commitErr error)
	removeLocked(p *tracker.Partition)
	// handOver follows the drain of a revocation, and forget follows a loss. After an error, the next owner may repeat records.
	handOver(ctx context.Context, revoked map[string][]int32) error
	forget(lost map[string][]int32) error

	// haltLocked stops Run, and commits no further input.
	haltLocked(cause error)
	// repeatsInputsLocked reports whether the next start repeats each unfinished input, even if it gets a dead letter now.
	repeatsInputsLocked() bool
	// stop follows the last drain, and closeLocked the close of the consumer.
	stop(ctx context.Context)
	closeLocked()
}

// runContexts have the values of Run's context.
type runContexts struct {
	polling    context.Context // ends with Run's context, or at a failure
	background context.Context // ends after the last drain
	base       context.Context // never ends
}

// stuckOutputs describes outputs that wait for Kafka.
type stuckOutputs struct {
	since   time.Time // zero if none wait
	summary string
	advise  func() string // needs no lock
}
