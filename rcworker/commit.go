package rcworker

import (
	"context"
	"time"

	"example.com/readcommitted/rcworker/internal/tracker"
)

const (
	// markDelay is how long finished records wait for their mark, so that many share one.
	markDelay = 50 * time.Millisecond
	// commitBackoff follows an early commit that has failed.
	commitBackoff = time.Second
)

// progressLocked follows a finished job of p.
func (w *Worker) progressLocked(p *tracker.Partition) {
	if w.tracker.Resume(p) {
		w.consumer.ResumeFetchPartitions(listOf(p))
	}
	if w.tracker.CommitDue() {
		signal(w.commitDue)
	}
	signal(w.progressed)
}

// keepHouse does the work that is too costly for each record, and reports stuck ones.
func (w *Worker) keepHouse(ctx context.Context) {
	stuck := time.NewTicker(w.cfg.StuckAfter / 2)
	defer stuck.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-stuck.C:
			w.logStuck()
		case <-w.progressed:
			sleep(ctx, markDelay)
			w.mu.Lock()
			w.markLocked()
			w.useRoomLocked()
			w.mu.Unlock()
			w.topUp()
		}
	}
}

// markLocked passes the finished records to the consumer, which commits them at its interval.
func (w *Worker) markLocked() { w.consumer.MarkCommitRecords(w.tracker.TakeMarks()...) }

// useRoomLocked follows a change that has freed room for any partition.
func (w *Worker) useRoomLocked() {
	for _, p := range w.tracker.ResumeAny() {
		w.consumer.ResumeFetchPartitions(listOf(p))
	}
	w.wakePollerLocked()
}

// commitEarly keeps the records below MaxUncommitted. The worker does not see auto-commits, so it
// counts a record as uncommitted until one of these covers it.
func (w *Worker) commitEarly(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.commitDue:
		}
		if err := w.commitIfDue(ctx); err != nil && ctx.Err() == nil {
			w.log.warn("a commit has failed; the worker waits once it reaches MaxUncommitted", "err", err)
			sleep(ctx, commitBackoff)
			signal(w.commitDue)
		}
	}
}

func (w *Worker) commitIfDue(ctx context.Context) error {
	w.mu.Lock()
	w.markLocked()
	due, covered := w.tracker.CommitDue(), w.tracker.Acknowledged()
	w.mu.Unlock()
	if !due {
		return nil
	}
	if err := w.commitMarks(ctx); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tracker.Committed(covered)
	w.useRoomLocked()
	return nil
}

func (w *Worker) commitMarks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return w.consumer.CommitMarkedOffsets(ctx)
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
