package rckafkago_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// diffLatency delays each dial and request, so that the clock advances in a busy loop.
const diffLatency = time.Millisecond

type diffFault string

const (
	diffRefusing diffFault = "refusing" // closes connections, and refuses new ones
	diffSilent   diffFault = "silent"   // accepts connections, and drops all traffic
)

// diffNetwork connects one reader to a cluster that has no latency of its own. It has faults that
// testnet.Link lacks: silence, connection limits, slow dials, and a close by the broker.
type diffNetwork struct {
	cluster *kafkatest.Cluster
	// forKafkaGo adapts the network to kafka-go, whose heartbeats and commits share a connection.
	// One waits for a mutex while the other waits for its response, which stops virtual time. So
	// these requests have no latency, and on a silent connection the second one ends the wait of
	// the first, at most 5 s before its timeout.
	forKafkaGo bool

	mu     sync.Mutex
	faults map[string]diffFault // by address
	conns  []*diffConn
	// maxConns limits the open connections to an address, unless it is 0. refused counts the excess.
	maxConns, refused int
	extraLatency      time.Duration // of each request
}

func (n *diffNetwork) dial(ctx context.Context, network, address string) (net.Conn, error) {
	time.Sleep(diffLatency)
	conn, err := n.cluster.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	full := n.maxConns > 0 && n.openLocked(address) >= n.maxConns
	if full {
		n.refused++
	}
	if full || n.faults[address] == diffRefusing {
		conn.Close()
		return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	c := &diffConn{Conn: conn, network: n, address: address}
	c.silent.Store(n.faults[address] == diffSilent)
	n.conns = append(n.conns, c)
	return c, nil
}

func (n *diffNetwork) openLocked(address string) (open int) {
	for _, c := range n.conns {
		if c.address == address && !c.closed.Load() {
			open++
		}
	}
	return open
}

// crowd limits the connections to each address, and delays each request.
func (n *diffNetwork) crowd(maxConns int, latency time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.maxConns = maxConns
	n.extraLatency = latency
	n.refused = 0
}

// uncrowd undoes crowd, and returns the number of connections that the limit has refused.
func (n *diffNetwork) uncrowd() int {
	defer n.crowd(0, 0)
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.refused
}

func (n *diffNetwork) latency() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return diffLatency + n.extraLatency
}

// fail starts a fault at the given addresses.
func (n *diffNetwork) fail(fault diffFault, addresses []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = map[string]diffFault{}
	for _, address := range addresses {
		n.faults[address] = fault
	}
	for _, c := range n.conns {
		switch n.faults[c.address] {
		case diffRefusing:
			c.sever()
		case diffSilent:
			c.silent.Store(true)
		}
	}
}

// restore ends the fault, and severs the connections that have lost traffic.
func (n *diffNetwork) restore() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = nil
	for _, c := range n.conns {
		if c.silent.Load() {
			c.sever()
		}
	}
	n.conns = slices.DeleteFunc(n.conns, func(c *diffConn) bool { return c.severed.Load() })
}

type diffConn struct {
	net.Conn
	network *diffNetwork
	address string

	silent, severed, closed atomic.Bool
	lostRequest             atomic.Bool
}

func (c *diffConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

// sever closes the connection as a broker would.
func (c *diffConn) sever() {
	c.severed.Store(true)
	c.Close()
}

func (c *diffConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if c.severed.Load() {
			return 0, io.EOF
		}
		if err != nil || !c.silent.Load() {
			return n, err
		}
	}
}

// Write takes one whole request.
func (c *diffConn) Write(request []byte) (int, error) {
	key := kmsg.Key(binary.BigEndian.Uint16(request[4:]))
	sharesMutex := c.network.forKafkaGo && (key == kmsg.Heartbeat || key == kmsg.OffsetCommit)
	if !sharesMutex {
		time.Sleep(c.network.latency())
	}
	switch {
	case c.severed.Load():
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: os.NewSyscallError("write", syscall.EPIPE)}
	case !c.silent.Load():
		return c.Conn.Write(request)
	case sharesMutex && c.lostRequest.Swap(true):
		c.sever()
	}
	return len(request), nil
}
