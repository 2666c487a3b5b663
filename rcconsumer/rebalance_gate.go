package rcconsumer

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// groupErrorInterval is how often a blocked poll checks kgo for group errors under
// kgo.BlockRebalanceOnPoll. A goroutine that waited for them in kgo would take the gate.
const groupErrorInterval = 250 * time.Millisecond

// rebalanceGate implements kgo.BlockRebalanceOnPoll by polling the underlying
// kgo client, so that AllowRebalance, OnPartitionsCallbackBlocked and Close
// behave as in kgo. A poll waits while a rebalance is pending or running, and a
// rebalance waits while polls hold the gate.
//
// kgo makes an assignment wait too, but only if OnPartitionsAssigned is set, and the
// consumer always sets it. If the application did not, a poll between two group sessions
// therefore holds a local gate instead, which only revocations and leaving wait for.
type rebalanceGate struct {
	c *Consumer

	mu      sync.Mutex
	entered int  // polls between register and leave
	held    bool // a poll returned records since AllowRebalance

	// These two only detect a release of kgo in which a cancelled poll does not take the gate.
	heldInKgo      bool // kgo must not begin a revocation
	allowedMidPoll bool // AllowRebalance may have released kgo's gate for a poll that has not left yet

	joining bool          // an assignment that must not wait may be next
	local   chan struct{} // closed by AllowRebalance; nil unless the gate is held locally
}

// cancelledContext makes a kgo poll block rebalances and return without data.
var cancelledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// enter waits for any pending rebalance and blocks the next one.
func (g *rebalanceGate) enter() {
	if g.c.cfg.blockOnPoll && g.register() {
		g.c.cl.PollFetches(cancelledContext)
	}
}

// register adds a poll, which must later call leave. It returns false if the poll must
// not call kgo, where it would wait for a revocation that waits for AllowRebalance.
func (g *rebalanceGate) register() bool {
	if !g.c.cfg.blockOnPoll {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.entered++
	return g.local == nil
}

// leave removes a poll. A poll that returns records sets keep, which blocks rebalances until AllowRebalance.
func (g *rebalanceGate) leave(keep bool) {
	if !g.c.cfg.blockOnPoll {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.entered--
	g.held = g.held || keep
	g.heldInKgo = g.heldInKgo || (keep && !g.allowedMidPoll)
	if g.entered > 0 {
		// kgo can only release all polls together. Another poll may be taking records, so the last one decides.
		return
	}
	g.allowedMidPoll = false

	// kgo's gate would also block the coming assignment, only because the consumer has a callback for it. The local
	// gate lets that pass, and still blocks revocations.
	holdLocally := g.held && g.joining && !g.c.group.isLeaving()
	if holdLocally && g.local == nil {
		g.local = make(chan struct{})
	}
	if !g.held || g.local != nil {
		// An application need not call AllowRebalance after an empty poll, so that one would block rebalances forever.
		// Under the local gate, kgo's is not needed.
		g.heldInKgo = false
		g.c.cl.AllowRebalance()
	}
}

// beginRevoke waits for AllowRebalance if the gate is held locally. kgo has already
// waited for its own gate.
func (g *rebalanceGate) beginRevoke() {
	g.mu.Lock()
	local := g.local
	g.joining = g.c.cfg.onAssigned == nil
	bypassed := g.heldInKgo && local == nil
	g.mu.Unlock()
	if bypassed {
		g.c.injectError("", -1, kgovalue.Incompatible("it has begun a rebalance before AllowRebalance (or the program has called that method of Kgo(), instead of the consumer's)"))
	}
	if local == nil {
		return
	}
	if fn := g.c.cfg.onBlocked; fn != nil {
		go fn(g.c.cl.Context(), g.c) // as in kgo, nothing waits for it
	}
	<-local
}

// heldLocally returns the local gate, or nil. Once the member is leaving, no new one is
// held. It must wait for this one, because kgo stops heartbeating once its own gate lets it
// leave.
func (g *rebalanceGate) heldLocally() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.local
}

// assigned records that a group session has begun.
func (g *rebalanceGate) assigned() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.joining = false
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
	if g.local != nil {
		close(g.local)
	}
	g.held = false
	g.heldInKgo = false
	g.allowedMidPoll = g.entered > 0
	g.local = nil
	g.c.cl.AllowRebalance()
}

// drainErrors returns kgo's pending group session, OffsetFetch and metadata
// errors.
func (g *rebalanceGate) drainErrors() kgo.Fetches {
	defer g.leave(false) // kgo blocks rebalances even if a poll returns only an error
	if !g.register() {
		return nil
	}
	var none context.Context
	return g.c.groupErrorsIn(g.c.cl.PollFetches(none))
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
	r.polls--

	// The current generation can still get more polls, so only one that wait has detached is complete.
	if r.polls == 0 && r != a.current {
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
