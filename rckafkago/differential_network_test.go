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

	"example.com/readcommitted/internal/kafkatest"
)

// diffLatency delays each dial and request, so that the clock advances in a busy loop.
const diffLatency = time.Millisecond

type diffFault string

const (
	diffRefusing diffFault = "refusing" // closes connections, and refuses new ones
	diffSilent   diffFault = "silent"   // accepts connections, and drops all traffic
)

// diffNetwork connects one reader to a cluster that has no latency of its own.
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
}

func (n *diffNetwork) dial(ctx context.Context, network, address string) (net.Conn, error) {
	time.Sleep(diffLatency)
	conn, err := n.cluster.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.faults[address] == diffRefusing {
		conn.Close()
		return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	c := &diffConn{Conn: conn, address: address, forKafkaGo: n.forKafkaGo}
	c.silent.Store(n.faults[address] == diffSilent)
	n.conns = append(n.conns, c)
	return c, nil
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
	address    string
	forKafkaGo bool

	silent, severed atomic.Bool
	lostRequest     atomic.Bool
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
	sharesMutex := c.forKafkaGo && (key == kmsg.Heartbeat || key == kmsg.OffsetCommit)
	if !sharesMutex {
		time.Sleep(diffLatency)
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
