// Package netfault injects network faults into the checker's own connections.
//
// It inspects request frames above the TLS layer, so a fault can target one
// request of one producer. It works with any cluster and needs no access to the
// brokers' hosts.
package netfault

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// Kind is a type of network fault.
type Kind uint8

// Fault kinds.
const (
	None     Kind = iota
	Delay         // delay the request
	Stall         // delay the response
	Drop          // deliver the request, discard the response and disconnect
	Truncate      // disconnect halfway through the request
	Late          // disconnect the sender, then deliver the request after a delay
)

// Fault is a fault applied to one request.
type Fault struct {
	Kind Kind
	Wait time.Duration // duration of a Delay, Stall or Late fault
}

// Network dials connections that inject faults. It is safe for concurrent use.
type Network struct {
	dial func(ctx context.Context, network, address string) (net.Conn, error)
	late sync.WaitGroup

	mu       sync.Mutex
	armed    []oneShot
	periodic []periodic
	injected map[Kind]int
}

// oneShot is a fault for the next matching request.
type oneShot struct {
	key       int16
	substring string
	fault     Fault
}

// periodic applies a fault to every nth request with an API key.
type periodic struct {
	key     int16
	n, seen int
	faults  []Fault
}

// New returns a Network that wraps the connections returned by dial.
func New(dial func(ctx context.Context, network, address string) (net.Conn, error)) *Network {
	return &Network{dial: dial, injected: map[Kind]int{}}
}

// Arm applies fault to the next request that has the API key and contains
// substring, for example a transactional ID.
func (n *Network) Arm(key int16, substring string, fault Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.armed = append(n.armed, oneShot{key, substring, fault})
}

// Disarm cancels the pending faults that were armed with substring.
func (n *Network) Disarm(substring string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.armed = slices.DeleteFunc(n.armed, func(a oneShot) bool { return a.substring == substring })
}

// Every injects a fault once per period requests with the API key, cycling
// through faults.
func (n *Network) Every(key int16, period int, faults ...Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.periodic = append(n.periodic, periodic{key: key, n: period, faults: faults})
}

// Injected returns the number of faults injected so far.
func (n *Network) Injected() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := 0
	for _, count := range n.injected {
		all += count
	}
	return all
}

// Wait blocks until all requests held back by a Late fault have finished.
func (n *Network) Wait() { n.late.Wait() }

// Dial opens a connection that is subject to the network's faults.
func (n *Network) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := n.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, network: n}, nil
}

// take returns the fault to apply to frame. It returns the zero Fault unless
// frame is exactly one request.
func (n *Network) take(frame []byte) Fault {
	if len(frame) < 8 || int(binary.BigEndian.Uint32(frame)) != len(frame)-4 {
		return Fault{}
	}
	key := int16(binary.BigEndian.Uint16(frame[4:]))
	n.mu.Lock()
	defer n.mu.Unlock()
	f := n.takeArmed(key, frame)
	for i := range n.periodic {
		if t := &n.periodic[i]; f.Kind == None && t.key == key {
			t.seen++
			if t.seen%t.n == 0 {
				f = t.faults[t.seen/t.n%len(t.faults)]
			}
		}
	}
	if f.Kind != None {
		n.injected[f.Kind]++
	}
	return f
}

func (n *Network) takeArmed(key int16, frame []byte) Fault {
	for i, a := range n.armed {
		if a.key == key && bytes.Contains(frame, []byte(a.substring)) {
			n.armed = slices.Delete(n.armed, i, i+1)
			return a.fault
		}
	}
	return Fault{}
}

type conn struct {
	net.Conn
	network *Network

	mu           sync.Mutex
	stall        time.Duration // delay before the next response
	drop         bool          // discard the next response
	disconnected bool          // reads return EOF
	late         bool          // deliverLate owns the underlying connection
}

// Write sends a request, applying any matching fault.
func (c *conn) Write(p []byte) (int, error) {
	f := c.network.take(p)
	if f.Kind == Delay {
		time.Sleep(f.Wait)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch f.Kind {
	case None, Delay:
	case Stall:
		c.stall = f.Wait
	case Drop:
		c.drop = true
	case Truncate:
		c.disconnected = true
		_, err := c.Conn.Write(p[:len(p)/2])
		_ = c.Conn.Close()
		return len(p), err
	case Late:
		c.disconnected = true
		c.late = true
		frame := bytes.Clone(p)
		c.network.late.Go(func() { c.deliverLate(frame, f.Wait) })
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// lateTimeout limits the round trip of a late request.
const lateTimeout = 5 * time.Second

// deliverLate sends frame after wait, discards the response and closes the
// connection.
func (c *conn) deliverLate(frame []byte, wait time.Duration) {
	defer func() { _ = c.Conn.Close() }()
	time.Sleep(wait)
	_ = c.Conn.SetDeadline(time.Now().Add(lateTimeout))
	if _, err := c.Conn.Write(frame); err == nil {
		_ = discard(c.Conn)
	}
}

// Read reads response data, applying any pending fault.
func (c *conn) Read(p []byte) (int, error) {
	c.mu.Lock()
	stall, drop, cut := c.stall, c.drop, c.disconnected
	c.stall = 0
	c.mu.Unlock()
	switch {
	case cut:
		return 0, io.EOF
	case drop:
		_ = discard(c.Conn)
		_ = c.Conn.Close()
		return 0, io.EOF
	}
	time.Sleep(stall)
	return c.Conn.Read(p)
}

// Close closes the connection, unless a late request needs it.
func (c *conn) Close() error {
	if c.isLate() {
		return nil
	}
	return c.Conn.Close()
}

// SetDeadline sets the deadline, unless it would apply to a late request.
func (c *conn) SetDeadline(t time.Time) error {
	if c.isLate() {
		return nil
	}
	return c.Conn.SetDeadline(t)
}

func (c *conn) isLate() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.late
}

// discard reads and drops one response.
func discard(r io.Reader) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, r, int64(binary.BigEndian.Uint32(head[:])))
	return err
}
