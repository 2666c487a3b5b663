package rcworker

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/tracker"
)

// HandlerError reports a record or batch whose last attempt has failed.
type HandlerError struct {
	Topic     string
	Partition int32
	Offset    int64         // of the first record
	Records   []*kgo.Record // one, unless it is from HandleBatch
	Attempts  int
	Err       error // from the handler, or a [*PanicError]
}

func (e *HandlerError) Error() string {
	return fmt.Sprintf("handling topic %s partition %d offset %d, attempt %d: %v", e.Topic, e.Partition, e.Offset, e.Attempts, e.Err)
}

func (e *HandlerError) Unwrap() error { return e.Err }

// PanicError reports a panic in a function of [Config].
type PanicError struct {
	Value any // the argument of panic
	Stack string
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v\n\n%s", e.Value, e.Stack) }

var errGoexit = errors.New("the handler has called runtime.Goexit")

// handlers is the state of the goroutines that run jobs. It is guarded by Worker.mu.
type handlers struct {
	work    sync.Cond // the idle ones wait here
	started int       // at most Config.Concurrency
	idle    int       // not counting one that is waking
	// waking is set until a goroutine that was woken or started has looked for a job. It then wakes the
	// next, so a handler that needs only CPU time does not wake them all.
	waking bool
	closed bool
}

func (h *handlers) close() {
	h.closed = true
	h.work.Broadcast()
}

// wakeHandlerLocked follows any change that may have made a job runnable.
func (w *Worker) wakeHandlerLocked() {
	h := &w.handlers
	switch {
	case h.waking || h.closed || !w.tracker.Runnable():
	case h.idle > 0:
		h.idle--
		h.waking = true
		h.work.Signal()
	case h.started < w.cfg.Concurrency:
		h.started++
		h.waking = true
		go w.runJobs()
	}
}

// runJobs is the goroutine of one handler.
func (w *Worker) runJobs() {
	h := &w.handlers
	now := w.now()
	w.mu.Lock()
	h.waking = false
	for !h.closed {
		j := w.tracker.Start(now)
		w.wakePollerLocked()
		if j == nil {
			h.idle++
			h.work.Wait()
			h.waking = false
			now = w.now()
			continue
		}
		w.wakeHandlerLocked()
		ctx := w.contexts[j.Partition].ctx
		w.mu.Unlock()
		result := w.attempt(ctx, j)
		now = w.now()
		w.mu.Lock()
		w.endAttemptLocked(j, result, now)
	}
	w.mu.Unlock()
}

type outcome uint8

const (
	handled   outcome = iota
	accepted          // by OnFailure
	retried           // after a backoff
	cancelled         // the partition is being given up
	failed
)

type attemptResult struct {
	outcome outcome
	backoff time.Duration // if retried
	err     error         // if failed
}

// attempt runs all of the application's code for one attempt of a job.
func (w *Worker) attempt(partitionCtx context.Context, j *tracker.Job) attemptResult {
	returned := false
	defer func() {
		if !returned { // as from t.FailNow
			w.exitHandler(j)
		}
	}()
	ctx := partitionCtx
	if r := j.Records[0]; w.cfg.Handle != nil && r.Context != nil {
		ctx = recordContext{partitionCtx, context.WithoutCancel(r.Context)}
	}
	result := attemptResult{outcome: handled}
	if err := recovering(func() error { return w.callHandler(ctx, j) }); err != nil {
		result = w.judge(ctx, newHandlerError(j, err))
	}
	returned = true
	return result
}

func (w *Worker) callHandler(ctx context.Context, j *tracker.Job) error {
	if w.cfg.Handle != nil {
		return w.cfg.Handle(ctx, j.Records[0])
	}
	return w.cfg.HandleBatch(ctx, slices.Clone(j.Records)) // it may filter or sort them in place
}

// judge decides what follows a failed attempt.
func (w *Worker) judge(ctx context.Context, failure *HandlerError) attemptResult {
	switch {
	case ctx.Err() != nil && !errors.As(failure.Err, new(*PanicError)):
		return attemptResult{outcome: cancelled}
	case ctx.Err() == nil && failure.Attempts <= w.cfg.Retries:
		result := attemptResult{outcome: retried}
		if err := recovering(func() error { result.backoff = w.cfg.Backoff(failure.Attempts); return nil }); err != nil {
			return attemptResult{outcome: failed, err: fmt.Errorf("%w; Backoff: %w", failure, err)}
		}
		if n := failure.Attempts; n&(n-1) == 0 { // ever more rarely
			w.log.warn("retrying a record", "topic", failure.Topic, "partition", failure.Partition, "offset", failure.Offset, "attempts", n, "err", failure.Err)
		}
		return result
	case ctx.Err() != nil || w.cfg.OnFailure == nil:
		return attemptResult{outcome: failed, err: failure}
	}
	switch err := recovering(func() error { return w.cfg.OnFailure(ctx, failure) }); {
	case err == nil:
		return attemptResult{outcome: accepted}
	case ctx.Err() != nil:
		return attemptResult{outcome: cancelled}
	case errors.Is(err, failure):
		return attemptResult{outcome: failed, err: err}
	default:
		return attemptResult{outcome: failed, err: fmt.Errorf("%w; OnFailure: %w", failure, err)}
	}
}

func newHandlerError(j *tracker.Job, err error) *HandlerError {
	k := j.Partition.Key()
	return &HandlerError{Topic: k.Topic, Partition: k.Partition, Offset: j.Offset, Records: slices.Clone(j.Records), Attempts: j.Attempts, Err: err}
}

// recovering calls fn, and turns a panic into an error.
func recovering(fn func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = &PanicError{Value: v, Stack: string(debug.Stack())}
		}
	}()
	return fn()
}

// exitHandler accounts for a goroutine that ends in the middle of a job.
func (w *Worker) exitHandler(j *tracker.Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handlers.started--
	w.endAttemptLocked(j, attemptResult{outcome: failed, err: newHandlerError(j, errGoexit)}, w.now())
	w.wakeHandlerLocked()
}

func (w *Worker) endAttemptLocked(j *tracker.Job, result attemptResult, now time.Duration) {
	p := j.Partition
	w.counts.add(result.outcome, len(j.Records))
	switch result.outcome {
	case handled, accepted:
		w.tracker.Finish(j, now)
		w.progressLocked(p)
	case retried:
		w.tracker.BackOff(j)
		time.AfterFunc(result.backoff, func() { w.retry(j) })
	case cancelled:
		w.tracker.Fail(j)
	case failed:
		w.tracker.Fail(j)
		w.failLocked(result.err)
	}
	if p.Stopped() {
		w.changed.Broadcast()
	}
}

func (w *Worker) retry(j *tracker.Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tracker.Retry(j)
	w.wakeHandlerLocked()
}

// recordContext adds the values of a record's context, which come first.
type recordContext struct {
	context.Context
	values context.Context
}

func (c recordContext) Value(key any) any {
	if v := c.values.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}
