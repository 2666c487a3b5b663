package rcconsumer

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// groupErrorInterval is how often a waiting poll asks kgo for errors of the group:
// nothing tells when there are any.
const groupErrorInterval = 250 * time.Millisecond

// rebalanceGate is kgo's own gate between polls and rebalances
// (kgo.BlockRebalanceOnPoll), so that AllowRebalance,
// OnPartitionsCallbackBlocked and Close mean here what they mean there. Only a
// poll of the client underneath passes it: a poll waits while a rebalance wants
// to run or runs, and a rebalance waits for polls that hold the gate.
type rebalanceGate struct {
	c *Consumer

	mu      sync.Mutex
	entered int  // polls that have asked to pass and have not decided yet
	held    bool // a poll returned records since AllowRebalance
}

// cancelledContext is a context that has ended: with it kgo's poll takes the gate and
// nothing else.
var cancelledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// enter waits until no rebalance wants to run, and keeps the next one waiting.
func (g *rebalanceGate) enter() {
	if !g.c.cfg.blockOnPoll {
		return
	}
	g.register()
	g.c.cl.PollFetches(cancelledContext)
}

// register begins a passage, which leave ends.
func (g *rebalanceGate) register() {
	if !g.c.cfg.blockOnPoll {
		return
	}
	g.mu.Lock()
	g.entered++
	g.mu.Unlock()
}

// leave ends a passage. keep is for a poll that returns records: rebalances wait
// for AllowRebalance. An error alone holds nothing up. The last one to leave
// lets go of the gate for all: kgo cannot let go for one of several.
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

// allow ends the hold of all polls.
func (g *rebalanceGate) allow() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.held = false
	g.c.cl.AllowRebalance()
}

// drainErrors returns errors that kgo has for the caller: of the group's session, of
// committed offsets that could not be fetched, of metadata.
func (g *rebalanceGate) drainErrors() kgo.Fetches {
	g.register()
	var none context.Context
	fetches := g.c.cl.PollFetches(none)
	g.leave(false) // kgo's own poll keeps the gate for an error
	return fetches
}

// activePolls keeps the callbacks of a group behind polls that have begun to take
// records. What they have taken counts as handed out and may be committed by the
// callback, so the caller must have it by then. Without
// kgo.BlockRebalanceOnPoll nothing else keeps the two apart.
type activePolls struct {
	mu      sync.Mutex
	current *pollGeneration // of polls that begin; nil if there is none since the last wait
}

// pollGeneration is the polls that began between two waits.
type pollGeneration struct {
	polls int
	done  chan struct{} // closed when all have ended, if anybody waits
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

// wait waits for the polls that have begun, and for none that begins later.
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
