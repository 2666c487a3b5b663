package kafkatest

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// OldAddress is what clients find at the previous address of a broker.
type OldAddress uint8

const (
	// Refused closes the connections and refuses new ones, like a host without the broker.
	Refused OldAddress = iota
	// Unreachable drops all traffic, like a host that is gone.
	Unreachable
	// Reused closes the connections, and leads to the next broker.
	Reused
)

func (a OldAddress) String() string { return [...]string{"refused", "unreachable", "reused"}[a] }

// DialTimeout is how long a dial to an [Unreachable] address takes. It is kgo's default,
// which does not apply to a custom dialer.
const DialTimeout = 10 * time.Second

// MoveVirtual gives a broker of a [Virtual] cluster a new address. The broker keeps its
// partitions and groups. The cluster's own methods and producers are not affected.
func (c *Cluster) MoveVirtual(node int32, old OldAddress) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.brokers[node]
	previous := l.addr.String()
	delete(n.listeners, previous)
	switch old {
	case Unreachable:
		n.unreachable[previous] = true
		l.muteLocked()
	case Reused:
		n.listeners[previous] = n.brokers[(int(node)+1)%len(n.brokers)]
		l.disconnectLocked()
	case Refused:
		l.disconnectLocked()
	}
	l.addr = &net.TCPAddr{IP: l.addr.IP, Port: int(nextVirtualPort())}
	n.listeners[l.addr.String()] = l
	n.owners[l.addr.String()] = l
}

// Silence makes a broker of a [Virtual] cluster accept connections but ignore requests,
// until end is called. The cluster's own methods and producers are not affected.
func (c *Cluster) Silence(node int32) (end func()) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.brokers[node]
	l.silent = true
	l.muteLocked()
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		l.silent = false
		l.disconnectLocked() // they have lost requests
	}
}

// Outage is what new connections to a broker meet while it is down. The zero value is a proxy
// that accepts and closes them.
type Outage struct {
	Dial  error // if set, dials fail with it
	After int   // the bytes that a client receives before its connection ends
	Reset bool  // connections end with ECONNRESET instead of EOF
}

func (o Outage) readError() error {
	if o.Reset {
		return &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("read", syscall.ECONNRESET)}
	}
	return io.EOF
}

// Interrupt closes the connections to a broker of a [Virtual] cluster, and subjects new ones to
// the outage until end is called. The cluster's own methods and producers are not affected.
func (c *Cluster) Interrupt(node int32, outage Outage) (end func()) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.brokers[node]
	l.outage = &outage
	l.disconnectLocked()
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		l.outage = nil
	}
}

// cutConn is a connection whose reads fail after a number of bytes.
type cutConn struct {
	net.Conn
	remaining int
	end       error
}

func (c *cutConn) Read(p []byte) (int, error) {
	if c.remaining == 0 {
		return 0, c.end
	}
	n, err := c.Conn.Read(p[:min(len(p), c.remaining)])
	c.remaining -= n
	return n, err
}

func (n *virtualNetwork) brokerAddrs() (addrs []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.brokers {
		addrs = append(addrs, l.addr.String())
	}
	return addrs
}

func (l *virtualListener) muteLocked() {
	for _, conn := range l.exposed {
		conn.mute()
	}
}

func (l *virtualListener) disconnectLocked() {
	for _, conn := range l.exposed {
		_ = conn.peer.Close()
	}
	l.exposed = nil
}

// mute drops all further writes in both directions.
func (c *virtualConn) mute() {
	c.update(func() { c.muted = true })
	c.peer.update(func() { c.peer.muted = true })
}
