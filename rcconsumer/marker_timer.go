package rcconsumer

import (
	"context"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// markerTick is the precision of the time limit of a wait for a marker.
const markerTick = 100 * time.Millisecond

// markerTimer measures the waits for markers, and the holds. Its goroutine runs only while there are any. The zero value is
// ready for use.
type markerTimer struct {
	mu      sync.Mutex
	added   []*partition.State // since the latest tick
	running bool
}

// timeWait ticks a partition until its wait has ended.
func (c *Consumer) timeWait(p *partition.State) {
	t := &c.markerTimer
	t.mu.Lock()
	t.added = append(t.added, p)
	start := !t.running
	t.running = true
	t.mu.Unlock()
	if start {
		c.spawnIfOpen(c.runMarkerTimer)
	}
}

func (c *Consumer) runMarkerTimer(ctx context.Context) {
	var waiting []*partition.State
	for c.markerTimer.continues(len(waiting)) {
		contexts.Sleep(ctx, markerTick)
		if ctx.Err() != nil {
			return
		}
		// A tick adds its nominal length, so the time for which the process was frozen does not count.
		waiting = slices.DeleteFunc(append(waiting, c.markerTimer.take()...), func(p *partition.State) bool { return !p.Tick(markerTick) })
		c.decodeAhead()
	}
}

func (t *markerTimer) take() []*partition.State {
	t.mu.Lock()
	defer t.mu.Unlock()
	added := t.added
	t.added = nil
	return added
}

// continues reports whether the goroutine has work. If not, the next partition starts another.
func (t *markerTimer) continues(waiting int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = waiting+len(t.added) > 0
	return t.running
}
