package rcworker

import (
	"context"
	"time"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// markDelay is how long finished records wait for their mark, so that many share one.
const markDelay = 50 * time.Millisecond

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

// keepHouse does the work that is too costly for each record, or that depends on time.
func (w *Worker) keepHouse(ctx context.Context) {
	tick := time.NewTicker(tracker.TickInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.mu.Lock()
			w.tracker.Tick(w.now())
			if holdsCalls := w.engine.tickLocked(); holdsCalls { // MaxPollInterval is for stuck handlers
				w.poller.topUpLocked()
			}
			w.useRoomLocked()
			w.mu.Unlock()
		case <-w.progressed:
			contexts.Sleep(ctx, markDelay)
			w.mu.Lock()
			w.engine.markLocked()
			w.useRoomLocked()
			w.mu.Unlock()
			w.poller.topUp()
		}
	}
}

// useRoomLocked follows a change that may have freed room or handlers for any partition.
func (w *Worker) useRoomLocked() {
	for _, p := range w.tracker.ResumeAny() {
		w.consumer.ResumeFetchPartitions(listOf(p))
	}
	w.poller.wakeLocked()
	w.handlers.wakeLocked()
}
