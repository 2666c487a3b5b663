package waitroom

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A program with a reader for each partition has the same problem between its consumers. They stand in a queue too.
// But they are independent, so each waits only while the turns keep the link busy for waiting applications. One
// that is slow, hangs or is not polled therefore holds up no other for long. No consumer wakes another: each looks again.

const (
	// Recheck is the time after which a consumer without a turn looks again.
	Recheck = 5 * time.Millisecond
	// usageWindow is the time over which a consumer measures that.
	usageWindow = 250 * time.Millisecond
	// minUsage is the part of that time for which applications must have waited for a turn's responses.
	minUsage = 0.75
	// maxPatience is how long it waits in any case. Together with the limit of a wait, it stays below 10 s.
	maxPatience = 4 * time.Second
	// maxRoundTrip is that of the most distant broker for which it waits. Beyond that, the connections of many
	// consumers gain more than the second download costs.
	maxRoundTrip = 5 * time.Millisecond
)

// Pool is the queue of the consumers that share their room. It is safe for concurrent use.
type Pool struct {
	limit   int64
	awaited atomic.Int64 // the sum of the times for which applications have waited for the responses of a turn

	mu    sync.Mutex
	queue []*Member
}

// NewPool returns a pool of limit bytes.
func NewPool(limit int64) *Pool { return &Pool{limit: limit} }

// memberState is a consumer's relation to the queue.
type memberState uint8

const (
	outside  memberState = iota
	waiting              // for a turn
	admitted             // it has a turn
	unbound              // it needs none while the brokers seem distant
	// impatient reads on without a turn, until its wait has ended.
	impatient
)

// Member is a consumer's place in a Pool. Only Received is safe for concurrent use.
type Member struct {
	pool *Pool
	// These are guarded by pool.mu:
	bytes     int64 // held and wanted
	roundTrip time.Duration

	state        memberState
	waitingSince time.Time
	leads        atomic.Bool  // its responses count towards Pool.awaited
	took         atomic.Int64 // the time of its latest response with a backlog
	usage        waitShare    // of Pool.awaited
}

// NewMember returns a member that is not in the queue.
func (p *Pool) NewMember() *Member { return &Member{pool: p} }

// Request describes the waits of a consumer.
type Request struct {
	Waiting, Wanted int64
	// Released is the bytes of all consumers that have waited, and still take room.
	Released int64
	// Cramped is set if the pool, and not the consumer's own limit, lacks the memory for its next response.
	Cramped   bool
	RoundTrip time.Duration
	Now       time.Time
}

// Ask reports whether the consumer may read on. If not, drops is set if earlier ones need the room of its batches.
func (m *Member) Ask(r Request) (turn, drops bool) {
	room, first, distant := m.enqueue(r)
	window := max(usageWindow, 3*time.Duration(m.took.Load())) // the others' responses are as slow as its own
	idle := m.usage.below(minUsage, r.Now, time.Duration(m.pool.awaited.Load()), window)
	fits := (first || r.Waiting+r.Wanted <= room) && !r.Cramped
	switch {
	case m.state == impatient:
	case fits:
		m.state = admitted
	case distant:
		m.state = unbound
	case idle, m.state == waiting && r.Now.Sub(m.waitingSince) >= maxPatience:
		m.state = impatient
	case m.state != waiting:
		m.state = waiting
		m.waitingSince = r.Now
	}
	// Without the second case, one pause of the broker would end all turns for good: the impatient take the room.
	m.leads.Store(m.state == admitted || (m.state == impatient && r.Released <= m.pool.limit/2))
	return m.state != waiting, m.state == waiting && !first && r.Waiting > room
}

// enqueue returns the room that the earlier members leave.
func (m *Member) enqueue(r Request) (room int64, first, distant bool) {
	p := m.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	m.bytes = r.Waiting + r.Wanted
	m.roundTrip = r.RoundTrip
	at := slices.Index(p.queue, m)
	if at < 0 {
		at = len(p.queue)
		p.queue = append(p.queue, m)
	}

	room = p.limit - r.Released
	for i, earlier := range p.queue[:at] {
		if i == 0 || earlier.bytes <= room { // a short wait may pass a long one that does not fit yet
			room -= earlier.bytes
		}
	}
	// Consumers that start together measure each other's delays, so the shortest round trip counts for all.
	near := slices.ContainsFunc(p.queue, func(other *Member) bool { return other.roundTrip <= maxRoundTrip })
	return room, at == 0, !near
}

// Leave ends the consumer's turn or its waiting. Its next Ask is at the end of the queue.
func (m *Member) Leave() {
	if m.state == outside {
		return
	}
	m.state = outside
	m.leads.Store(false)
	p := m.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = slices.DeleteFunc(p.queue, func(other *Member) bool { return other == m })
}

// Received follows a response with a backlog. awaited is the part of took for which the application has waited.
func (m *Member) Received(took, awaited time.Duration) {
	m.took.Store(int64(took))
	if m.leads.Load() {
		m.pool.awaited.Add(int64(awaited))
	}
}
