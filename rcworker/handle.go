package rcworker

import (
	"sync"
	"time"

	"example.com/readcommitted/rcworker/internal/tracker"
)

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
		w.endAttemptLocked(j, &result, now)
	}
	w.mu.Unlock()
}

// exitHandler accounts for a goroutine that ends in the middle of a job.
func (w *Worker) exitHandler(j *tracker.Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handlers.started--
	w.endAttemptLocked(j, &attemptResult{outcome: failed, err: newHandlerError(j, errGoexit)}, w.now())
	w.wakeHandlerLocked()
}

func (w *Worker) endAttemptLocked(j *tracker.Job, result *attemptResult, now time.Duration) {
	p := j.Partition
	w.counts.add(result.outcome, len(j.Records))
	switch result.outcome {
	case transformed, accepted, deadLettered:
		if w.transactor != nil {
			w.transactor.keepLocked(j, result.outputs)
		}
		fallthrough
	case handled:
		w.tracker.Finish(j, result.evidence, now)
		w.progressLocked(p)
	case retried:
		w.tracker.BackOff(j, now, result.backoff)
		w.retryAfter(j, result.backoff)
	case halved:
		w.tracker.Split(j, result.evidence, now, result.backoff)
		w.retryAfter(j, result.backoff)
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

func (w *Worker) retryAfter(j *tracker.Job, backoff time.Duration) {
	signal(w.progressed) // a handler that fails is no reason to stop polling
	time.AfterFunc(backoff, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.tracker.Retry(j)
		w.wakeHandlerLocked()
	})
}
