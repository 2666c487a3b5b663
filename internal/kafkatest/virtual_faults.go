package kafkatest

import (
	"net"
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
