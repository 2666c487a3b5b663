package rcconsumer

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// groupErrorInterval is how often a blocked poll checks kgo for group errors.
// kgo has no notification for them.
const groupErrorInterval = 250 * time.Millisecond

// rebalanceGate implements kgo.BlockRebalanceOnPoll by polling the underlying
// kgo client, so that AllowRebalance, OnPartitionsCallbackBlocked and Close
// behave as in kgo. A poll waits while a rebalance is pending or running, and a
// rebalance waits while polls hold the gate.
type rebalanceGate struct {
	c *Consumer

	mu      sync.Mutex
	entered int  // polls between register and leave
	held    bool // a poll returned records since AllowRebalance
}

// cancelledContext makes a kgo poll block rebalances and return without data.
var cancelledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// enter waits for any pending rebalance and blocks the next one.
func (g *rebalanceGate) enter() {
	if !g.c.cfg.blockOnPoll {
		return
	}
	g.register()
	g.c.cl.PollFetches(cancelledContext)
}

// register adds a poll, which must later call leave.
func (g *rebalanceGate) register() {
	if !g.c.cfg.blockOnPoll {
		return
	}
	g.mu.Lock()
	g.entered++
	g.mu.Unlock()
}

// leave removes a poll. A poll that returns records sets keep, which blocks
// rebalances until AllowRebalance. Otherwise the last poll to leave opens the
// gate, because kgo can only release all polls together.
func (g *rebalanceGate) leave(keep bool) {
	if !g.c.cfg.blockOnPoll {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.entered--
	g.held = g.held || keep
	if g.entered == 0 && !g.held {
		g.c.cl.AllowRebalance()
	}
}

// isHeld reports whether rebalances wait for AllowRebalance.
func (g *rebalanceGate) isHeld() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.held
}

// allow unblocks rebalances on behalf of all polls.
func (g *rebalanceGate) allow() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.held = false
	g.c.cl.AllowRebalance()
}

// drainErrors returns kgo's pending group session, OffsetFetch and metadata
// errors.
func (g *rebalanceGate) drainErrors() kgo.Fetches {
	g.register()
	var none context.Context
	fetches := g.c.cl.PollFetches(none)
	g.leave(false) // kgo blocks rebalances even if a poll returns only an error
	return fetches
}

// activePolls lets a revoke callback wait for polls that are collecting records.
// The callback may commit those records, so the polls must finish first. Without
// kgo.BlockRebalanceOnPoll, nothing else orders the two.
type activePolls struct {
	mu      sync.Mutex
	current *pollGeneration // nil if no poll has begun since the last wait
}

// pollGeneration groups the polls that began between two calls of wait.
type pollGeneration struct {
	polls int
	done  chan struct{} // closed when the last poll ends, if wait was called
}

func (a *activePolls) begin() *pollGeneration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.current == nil {
		a.current = &pollGeneration{done: make(chan struct{})}
	}
	a.current.polls++
	return a.current
}

func (a *activePolls) end(r *pollGeneration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.polls--; r.polls == 0 && r != a.current {
		close(r.done)
	}
}

// wait blocks until the active polls end. It ignores polls that begin later.
func (a *activePolls) wait() {
	a.mu.Lock()
	r := a.current
	a.current = nil
	busy := r != nil && r.polls > 0
	a.mu.Unlock()
	if busy {
		<-r.done
	}
}
