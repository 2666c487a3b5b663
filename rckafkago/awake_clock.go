package rckafkago

import (
	"context"
	"sync"
	"time"

	"example.com/readcommitted/internal/contexts"
)

const (
	clockTick = time.Second
	// maxClockGap is the longest time between two readings of an awakeClock in a process that runs.
	maxClockGap = 2 * clockTick
)

// awakeClock stands still while the process is suspended, as by SIGSTOP or in a paused container. Nothing is
// retried meanwhile, so on the real clock the first failure after a suspension would have used up every timeout.
// Its times can be compared only with each other.
type awakeClock struct {
	mu      sync.Mutex
	readAt  time.Time // on the real clock
	awake   time.Time // the latest reading
	resumed time.Time // the reading at the end of the latest suspension
}

func newAwakeClock() *awakeClock { return &awakeClock{readAt: time.Now(), awake: time.Now()} }

// run keeps the gaps between readings short. After a suspension any goroutine may run first, so now detects it.
func (c *awakeClock) run(ctx context.Context) {
	for contexts.Sleep(ctx, clockTick) {
		c.now()
	}
}

func (c *awakeClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	gap := time.Since(c.readAt)
	c.readAt = c.readAt.Add(gap)
	if gap > maxClockGap {
		c.resumed = c.awake
	} else {
		c.awake = c.awake.Add(gap)
	}
	return c.awake
}

func (c *awakeClock) since(t time.Time) time.Duration { return c.now().Sub(t) }

// sinceSuspension returns how long the process has run without a suspension.
func (c *awakeClock) sinceSuspension() time.Duration {
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(c.resumed)
}

// sleep returns after d, or once ctx has ended.
func (c *awakeClock) sleep(ctx context.Context, d time.Duration) {
	began := c.now()
	for left := d; left > 0 && contexts.Sleep(ctx, left); {
		left = d - c.since(began)
	}
}
