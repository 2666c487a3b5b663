package kafkatest

import (
	"bytes"
	"context"
	"io"
	"math"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const acceptBacklog = 1024

// virtualNetwork is an in-memory network for a synctest bubble. Unlike
// kfake.VirtualNetwork, it assigns ports, buffers writes and has latency.
type virtualNetwork struct {
	// latency delays each dial and write. Without it, the clock would never advance
	// in a loop that sends requests until a deadline.
	latency  time.Duration
	refusals atomic.Int64 // of dial; see maxInstantRefusals

	mu          sync.Mutex
	listeners   map[string]*virtualListener // by current address
	owners      map[string]*virtualListener // by every address that a listener has had
	unreachable map[string]bool             // addresses at which a dial times out
	brokers     []*virtualListener          // by node ID
}

// virtualPorts counts the ports of all virtual networks. Consumers share their state of an address
// within the process, so parallel tests must not have the same ones.
var virtualPorts atomic.Uint32

func nextVirtualPort() uint16 { return uint16(1 + virtualPorts.Add(1)%math.MaxUint16) }

func newVirtualNetwork(latency time.Duration) *virtualNetwork {
	return &virtualNetwork{
		latency:     latency,
		listeners:   make(map[string]*virtualListener),
		owners:      make(map[string]*virtualListener),
		unreachable: make(map[string]bool),
	}
}

// listenAsBroker is listen for kfake, which starts its brokers in order.
func (n *virtualNetwork) listenAsBroker(network, address string) (net.Listener, error) {
	l, err := n.listen(network, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.brokers = append(n.brokers, l.(*virtualListener))
	return l, nil
}

func (n *virtualNetwork) listen(network, address string) (net.Listener, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if addr.Port() == 0 {
		addr = netip.AddrPortFrom(addr.Addr(), nextVirtualPort())
	}
	l := &virtualListener{network: n, addr: net.TCPAddrFromAddrPort(addr), backlog: make(chan net.Conn, acceptBacklog)}
	if n.listeners[addr.String()] != nil {
		return nil, &net.OpError{Op: "listen", Net: network, Addr: l.addr, Err: syscall.EADDRINUSE}
	}
	n.listeners[addr.String()] = l
	n.owners[addr.String()] = l
	return l, nil
}

// dial returns a connection that is exposed to the faults of its broker.
func (n *virtualNetwork) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if err := n.reach(ctx, network, address); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[address]
	if l != nil && l.outage != nil && l.outage.Dial != nil {
		n.refusals.Add(1)
		return nil, l.outage.Dial
	}
	conn, err := n.connectLocked(network, l)
	if err != nil {
		n.refusals.Add(1)
		return nil, err
	}
	l.exposed = append(l.exposed, conn)
	if l.silent {
		conn.mute()
	}
	if l.outage != nil {
		return &cutConn{Conn: conn, remaining: l.outage.After, end: l.outage.readError()}, nil
	}
	return conn, nil
}

// maxInstantRefusals is the number of refused dials after which a dial takes time even without
// latency. kgo's producer can redial a coordinator without a backoff, which would stop the clock.
const maxInstantRefusals = 1000

// reach waits as long as a dial takes.
func (n *virtualNetwork) reach(ctx context.Context, network, address string) error {
	latency := n.latency
	if latency <= 0 && n.refusals.Load() >= maxInstantRefusals {
		latency = time.Millisecond
	}
	time.Sleep(latency)
	n.mu.Lock()
	unreachable := n.unreachable[address]
	n.mu.Unlock()
	if !unreachable {
		return ctx.Err()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(DialTimeout):
		return &net.OpError{Op: "dial", Net: network, Err: os.ErrDeadlineExceeded}
	}
}

// dialAroundFaults is like dial, but reaches a broker that is silent or has moved.
func (n *virtualNetwork) dialAroundFaults(ctx context.Context, network, address string) (net.Conn, error) {
	time.Sleep(n.latency)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	conn, err := n.connectLocked(network, n.owners[address])
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// connectLocked returns the client's end of a new connection. l may be nil.
func (n *virtualNetwork) connectLocked(network string, l *virtualListener) (*virtualConn, error) {
	if l == nil || l.closed || len(l.backlog) == acceptBacklog {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	client, server := n.newConn(&net.TCPAddr{IP: l.addr.IP}), n.newConn(l.addr)
	client.peer = server
	server.peer = client
	l.backlog <- server
	return client, nil
}

type virtualListener struct {
	network *virtualNetwork
	backlog chan net.Conn // sends and close require network.mu

	// Guarded by network.mu:
	addr    *net.TCPAddr
	closed  bool
	silent  bool
	outage  *Outage        // nil while the broker is up
	exposed []*virtualConn // the clients' ends of the connections that faults affect
}

func (l *virtualListener) Addr() net.Addr {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	return l.addr
}

func (l *virtualListener) Accept() (net.Conn, error) {
	conn, ok := <-l.backlog
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func (l *virtualListener) Close() error {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}
	l.closed = true
	delete(l.network.listeners, l.addr.String())
	close(l.backlog)
	for conn := range l.backlog {
		_ = conn.Close()
	}
	return nil
}

// virtualConn is one end of a connection. Writes never block, and the peer
// receives them even if this end closes first.
type virtualConn struct {
	addr    net.Addr
	peer    *virtualConn
	latency time.Duration

	mu                          sync.Mutex
	changed                     sync.Cond
	incoming                    []segment
	closed, peerClosed          bool
	muted                       bool // writes are lost
	readDeadline, writeDeadline time.Time
}

// segment is the unread part of one write.
type segment struct {
	data    []byte
	arrival time.Time
}

func (n *virtualNetwork) newConn(addr net.Addr) *virtualConn {
	c := &virtualConn{addr: addr, latency: n.latency}
	c.changed.L = &c.mu
	return c
}

func (c *virtualConn) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		switch {
		case c.closed:
			return 0, net.ErrClosed
		case timeReached(c.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(c.incoming) == 0 && c.peerClosed:
			return 0, io.EOF
		case len(c.incoming) > 0 && timeReached(c.incoming[0].arrival):
			first := &c.incoming[0]
			n := copy(p, first.data)
			first.data = first.data[n:]
			if len(first.data) == 0 {
				c.incoming = c.incoming[1:]
			}
			return n, nil
		}
		c.waitLocked()
	}
}

// waitLocked waits for an update, the next arrival or the read deadline.
func (c *virtualConn) waitLocked() {
	until := c.readDeadline
	if len(c.incoming) > 0 && (until.IsZero() || c.incoming[0].arrival.Before(until)) {
		until = c.incoming[0].arrival
	}
	if !until.IsZero() {
		timer := time.AfterFunc(time.Until(until), func() { c.update(func() {}) })
		defer timer.Stop()
	}
	c.changed.Wait()
}

// update applies a change and wakes blocked reads.
func (c *virtualConn) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	c.changed.Broadcast()
}

func (c *virtualConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	closed, muted, deadline := c.closed, c.muted, c.writeDeadline
	c.mu.Unlock()
	switch {
	case closed:
		return 0, net.ErrClosed
	case timeReached(deadline):
		return 0, os.ErrDeadlineExceeded
	case len(p) > 0 && !muted:
		s := segment{bytes.Clone(p), time.Now().Add(c.latency)}
		c.peer.update(func() { c.peer.incoming = append(c.peer.incoming, s) })
	}
	return len(p), nil
}

func (c *virtualConn) Close() error {
	c.update(func() { c.closed = true })
	c.peer.update(func() { c.peer.peerClosed = true })
	return nil
}

func (c *virtualConn) LocalAddr() net.Addr { return c.addr }

func (c *virtualConn) RemoteAddr() net.Addr { return c.peer.addr }

func (c *virtualConn) SetDeadline(at time.Time) error {
	c.update(func() {
		c.readDeadline = at
		c.writeDeadline = at
	})
	return nil
}

func (c *virtualConn) SetReadDeadline(at time.Time) error {
	c.update(func() { c.readDeadline = at })
	return nil
}

func (c *virtualConn) SetWriteDeadline(at time.Time) error {
	c.update(func() { c.writeDeadline = at })
	return nil
}

// timeReached reports whether at is set and is not in the future.
func timeReached(at time.Time) bool { return !at.IsZero() && !time.Now().Before(at) }
