package aheadfetch

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

const (
	// maxAheadConnIdle is how long an unused extra connection stays open for the next backlog,
	// unless kgo.ConnIdleTimeout is shorter.
	maxAheadConnIdle = 30 * time.Second
	// firstAheadConnIdle applies instead until a second backlog has followed within maxAheadConnIdle.
	// Idle connections may keep out a client that the consumer cannot see.
	firstAheadConnIdle = time.Second
	// aheadConnReview is the longest time between two checks whether to give way.
	aheadConnReview = 100 * time.Millisecond
)

// connSet holds a fetcher's extra connections, which outlast its runs. Their keeper is a
// goroutine that opens and closes them as the neighbour.Holder allows. It runs while there are
// any, or any are wanted.
type connSet struct {
	a      *Reader
	holder *neighbour.Holder // set once, before the first keeper starts
	wake   chan struct{}     // of the keeper; capacity 1

	mu      sync.Mutex
	keeping bool // the keeper runs
	// all holds the connections that the holder has admitted. Only the keeper adds and removes
	// them, and at most one is opening.
	all []*connection
	// The keeper opens connections until there are wanted, but not after wantedUntil.
	wanted      int
	wantedUntil time.Time
	// closedEarlyAt is when firstAheadConnIdle last closed all connections. recurring is set from
	// a demand that follows within maxAheadConnIdle until the keeper ends.
	closedEarlyAt time.Time
	recurring     bool
}

// want asks for n connections until a time. It closes none.
func (cs *connSet) want(n int, until time.Time) {
	cs.mu.Lock()
	more := n > cs.wanted
	start := n > 0 && !cs.keeping
	cs.wanted = n
	cs.wantedUntil = until
	cs.keeping = cs.keeping || start
	if n > 0 && time.Since(cs.closedEarlyAt) < maxAheadConnIdle {
		// Backlogs come in bursts. Closing the connections after each would repeat all their logins.
		cs.recurring = true
	}
	if start && cs.holder == nil {
		cs.holder = cs.a.env.Process.NewHolder(cs.a.env.Connection.SASL)
	}
	cs.mu.Unlock()
	switch {
	case start:
		cs.a.env.GoIfOpen(cs.keep)
	case more:
		notify.Signal(cs.wake)
	}
}

// usable returns the number of connections that are idle or busy.
func (cs *connSet) usable() int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.countLocked(connIdle) + cs.countLocked(connBusy)
}

func (cs *connSet) countLocked(state connState) (n int) {
	for _, conn := range cs.all {
		if conn.state == state {
			n++
		}
	}
	return n
}

// inUse reports whether the keeper runs.
func (cs *connSet) inUse() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.keeping
}

// take returns the idle connection that was used last, whose TCP window is still open, or nil.
// The caller must release it.
func (cs *connSet) take() (latest *connection) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, conn := range cs.all {
		if conn.state == connIdle && (latest == nil || conn.idleSince.After(latest.idleSince)) {
			latest = conn
		}
	}
	if latest != nil {
		latest.state = connBusy
	}
	return latest
}

// release ends the use of a connection. During a backlog, this is the only moment at which one
// can be closed without losing a response.
func (cs *connSet) release(conn *connection) {
	now := time.Now()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if conn.state == connRetired {
		// The keeper is closing the connection, so it must not become idle and be taken again.
		return
	}
	conn.state = connIdle
	conn.idleSince = now
	if cs.exceedShareLocked() || cs.holder.TakeProbe(now) {
		conn.state = connRetired
		notify.Signal(cs.wake)
	}
}

func (cs *connSet) exceedShareLocked() bool {
	return len(cs.all)-cs.countLocked(connRetired) > cs.holder.Share()
}

// retireAll closes all connections soon, which fails their requests.
func (cs *connSet) retireAll() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.wanted = 0
	for _, conn := range cs.all {
		conn.state = connRetired
	}
	notify.Signal(cs.wake)
}

// keep is the keeper's goroutine.
func (cs *connSet) keep(ctx context.Context) {
	env := cs.a.env
	meta := env.Broker(cs.a.broker)
	cs.holder.Join(kgoopt.Address(meta), time.Now())
	for {
		limit := env.Connections()
		if ctx.Err() != nil || limit == 0 || meta.Host == "" || kgoopt.Address(meta) != kgoopt.Address(env.Broker(cs.a.broker)) {
			// The consumer is closing, read-ahead is off, or the broker has moved. Each connection knows only the old
			// address.
			cs.retireAll()
		} else if err := cs.holder.GiveWay(env.Logins.addresses(), time.Now()); err != nil {
			// A login has failed or was slow. The extra connections may be the cause, as at a broker's max.connections.
			cs.retireAll()
			env.reportNoReadAhead(aheadGaveWay, cs.a.broker, err)
		}
		for _, conn := range cs.removeUnneeded(time.Now()) {
			conn.client.Close()
			cs.holder.Release()
		}
		wait := aheadConnReview
		switch cs.nextStep() {
		case keeperEnds:
			return
		case keeperOpens:
			admitted, due := cs.holder.Admit(limit, time.Now())
			if admitted {
				cs.open(meta)
			} else if due > 0 {
				wait = min(wait, due)
			}
		case keeperWaits:
		}
		contexts.SleepUnless(ctx, wait, cs.wake)
	}
}

// removeUnneeded removes and returns the connections to close.
func (cs *connSet) removeUnneeded(now time.Time) (removed []*connection) {
	idleTimeout := min(maxAheadConnIdle, cs.a.env.Connection.IdleTimeout)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	closeEarly := cs.singleBacklogEndedLocked(now)
	if closeEarly {
		cs.closedEarlyAt = now
	}
	for _, conn := range cs.all {
		if conn.state == connIdle && (closeEarly || now.Sub(conn.idleSince) >= idleTimeout || cs.exceedShareLocked()) {
			conn.state = connRetired
		}
		if conn.state == connRetired {
			removed = append(removed, conn)
		}
	}
	cs.all = slices.DeleteFunc(cs.all, func(conn *connection) bool { return conn.state == connRetired })
	return removed
}

// singleBacklogEndedLocked reports whether all connections have been idle for firstAheadConnIdle,
// and no further backlog is expected.
func (cs *connSet) singleBacklogEndedLocked(now time.Time) bool {
	inUse := func(conn *connection) bool {
		return conn.state != connIdle || now.Sub(conn.idleSince) < firstAheadConnIdle
	}
	return !cs.recurring && cs.wanted == 0 && !cs.a.running.Load() && len(cs.all) > 0 && !slices.ContainsFunc(cs.all, inUse)
}

type keeperStep uint8

const (
	keeperWaits keeperStep = iota
	keeperOpens
	keeperEnds
)

// nextStep returns the keeper's next step. After keeperEnds, want may start another keeper.
func (cs *connSet) nextStep() keeperStep {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if time.Now().After(cs.wantedUntil) {
		// An application that has stopped polling withdraws no demand, and must not cause further logins.
		cs.wanted = 0
	}
	switch {
	case len(cs.all) == 0 && cs.wanted == 0:
		cs.holder.Leave()
		cs.keeping = false
		cs.recurring = false
		return keeperEnds
	case len(cs.all) < min(cs.wanted, cs.holder.Share()) && cs.countLocked(connOpening) == 0:
		// A burst of logins could exceed a broker's limit on their rate, so only one runs at a time.
		return keeperOpens
	default:
		return keeperWaits
	}
}

// open adds a connection that the holder has admitted. It logs in on another goroutine, so
// that the keeper can give way meanwhile.
func (cs *connSet) open(meta kgo.BrokerMetadata) {
	conn, err := newConnection(cs.a.env, meta)
	if err != nil {
		cs.holder.Refuse(err, time.Now())
		cs.a.env.reportNoReadAhead(aheadGaveWay, cs.a.broker, err)
		cs.holder.Release()
		return
	}
	cs.mu.Lock()
	cs.all = append(cs.all, conn)
	cs.mu.Unlock()
	cs.a.env.Go(func(ctx context.Context) {
		cs.opened(ctx, conn, conn.open())
		notify.Signal(cs.wake)
		cs.a.Wakeup()
	})
}

func (cs *connSet) opened(ctx context.Context, conn *connection, err error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch {
	case conn.state == connRetired:
		// The keeper has given up the connection during its login, so an error is no refusal by the broker.
	case err == nil:
		conn.state = connIdle
		conn.idleSince = time.Now()
	case ctx.Err() == nil:
		cs.holder.Refuse(err, time.Now()) // the keeper then gives way
	}
}
