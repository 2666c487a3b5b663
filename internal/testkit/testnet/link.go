// Package testnet has [Link], the network through which tests slow down, break or measure connections.
package testnet

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// DialFunc has the signature of [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Link models the network between clients and brokers: it delays requests, limits
// the rate of responses, loses requests and connections, and counts the traffic. It
// works on real and on virtual time. A new Link is transparent, and every setting may
// change while clients use it.
type Link struct {
	dial DialFunc

	// mu guards the fields below. It is never held while waiting, which would stop
	// virtual time.
	mu    sync.Mutex
	shape Shape
	rule  Rule                        // nil loses nothing
	delay func(Request) time.Duration // nil adds nothing to shape.RoundTrip
	// refuses reports whether dials to an address fail. It is nil if none does.
	refuses func(address string) bool
	// busyUntil is when the last response byte that any connection has reserved
	// arrives. It never decreases.
	busyUntil time.Time
	conns     map[*linkConn]struct{} // the open connections
	traffic   Traffic                // without Open, which is len(conns)
}

// Shape is the speed of a [Link]. A zero field means no delay or no limit.
type Shape struct {
	// RoundTrip delays every request, so a response that is ready arrives one round
	// trip after its request. Dials are not delayed.
	RoundTrip time.Duration

	// Bandwidth is the response bytes per second of all connections together.
	// Connections that receive at the same time get equal shares.
	Bandwidth int

	// Window is the response bytes that one connection receives per RoundTrip, like a
	// TCP window without slow start.
	Window int
}

// Traffic counts what a [Link] has carried since it was created.
type Traffic struct {
	Dials         int              // including those that failed
	Connections   int              // successful dials
	Open          int              // connections that are open now
	MaxOpen       int              // the highest value of Open
	Requests      map[kmsg.Key]int // including lost requests
	RequestBytes  int64
	ResponseBytes int64
}

// Rule runs before a request is sent, and may block. If it returns true, the request
// is lost and the write fails. To lose only the response, it first calls
// [Request.Deliver].
type Rule func(Request) (lose bool)

// NewLink returns a Link whose connections come from dial.
func NewLink(dial DialFunc) *Link {
	return &Link{
		dial:    dial,
		conns:   make(map[*linkConn]struct{}),
		traffic: Traffic{Requests: make(map[kmsg.Key]int)},
	}
}

// Option returns the option that connects a client through the link.
func (l *Link) Option() kgo.Opt { return kgo.Dialer(l.Dial) }

// Dial opens a connection through the link. Each write must be one whole request, as
// kgo's are, so TLS belongs in the DialFunc of [NewLink].
func (l *Link) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	l.mu.Lock()
	l.traffic.Dials++
	refused := l.refusesLocked(address)
	l.mu.Unlock()
	if refused {
		return nil, refusedError(address)
	}
	conn, err := l.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refusesLocked(address) { // since the first check
		_ = conn.Close()
		return nil, refusedError(address)
	}
	c := newLinkConn(l, conn, address)
	l.conns[c] = struct{}{}
	l.traffic.Connections++
	l.traffic.MaxOpen = max(l.traffic.MaxOpen, len(l.conns))
	return c, nil
}

func (l *Link) refusesLocked(address string) bool { return l.refuses != nil && l.refuses(address) }

// refusedError is like the error of dialling a closed port.
func refusedError(address string) error {
	return &net.OpError{Op: "dial", Net: "tcp", Addr: tcpAddress(address), Err: errors.New("refused")}
}

// tcpAddress is a net.Addr that needs no name lookup.
type tcpAddress string

func (tcpAddress) Network() string  { return "tcp" }
func (a tcpAddress) String() string { return string(a) }

// SetShape sets the speed of the link, also for its open connections.
func (l *Link) SetShape(shape Shape) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shape = shape
}

// SetDelay delays each request by the result of delay, in addition to the round trip.
// Later requests on its connection wait for it. nil removes the delay.
func (l *Link) SetDelay(delay func(Request) time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delay = delay
}

// SetRule replaces the rule. nil passes every request.
func (l *Link) SetRule(rule Rule) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rule = rule
}

// Lose replaces the rule by one that loses the next count requests with one of the
// keys, or all of them if count is negative. The channel receives the first.
func (l *Link) Lose(count int32, keys ...kmsg.Key) <-chan Request {
	var seen atomic.Int32
	first := make(chan Request, 1)
	l.SetRule(func(r Request) bool {
		if !slices.Contains(keys, r.Key()) {
			return false
		}
		n := seen.Add(1)
		if n == 1 {
			first <- r
		}
		return count < 0 || n <= count
	})
	return first
}

// Disconnect closes all connections. Until [Link.Restore], dials fail: those to the
// given addresses, or all if none is given.
func (l *Link) Disconnect(addresses ...string) {
	l.mu.Lock()
	l.refuses = func(address string) bool { return len(addresses) == 0 || slices.Contains(addresses, address) }
	open := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range open {
		_ = c.Close()
	}
}

// Restore ends [Link.Disconnect].
func (l *Link) Restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refuses = nil
}

// Traffic returns the traffic so far.
func (l *Link) Traffic() Traffic {
	l.mu.Lock()
	defer l.mu.Unlock()
	traffic := l.traffic
	traffic.Open = len(l.conns)
	traffic.Requests = maps.Clone(traffic.Requests)
	return traffic
}

func (l *Link) currentShape() Shape {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.shape
}

// admit counts a request and returns its delay, or that it is lost.
func (l *Link) admit(r Request) (delay time.Duration, lost bool) {
	l.mu.Lock()
	l.traffic.Requests[r.Key()]++
	l.traffic.RequestBytes += int64(len(r.Frame))
	rule := l.rule
	extraDelay := l.delay
	delay = l.shape.RoundTrip
	l.mu.Unlock()
	if rule != nil && rule(r) {
		return 0, true
	}
	if extraDelay != nil {
		delay += extraDelay(r)
	}
	return delay, false
}

// reserve counts n response bytes that are ready at the given time, queues them after
// those of all connections, and returns when they arrive.
func (l *Link) reserve(n int, ready time.Time) (arrival time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.traffic.ResponseBytes += int64(n)
	if l.shape.Bandwidth == 0 {
		return ready
	}
	if ready.After(l.busyUntil) {
		l.busyUntil = ready
	}
	l.busyUntil = l.busyUntil.Add(time.Duration(n) * time.Second / time.Duration(l.shape.Bandwidth))
	return l.busyUntil
}

func (l *Link) remove(c *linkConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}
