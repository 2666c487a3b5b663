package harnesstest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/internal/kafkatest"
)

// FakeHook takes brokers of a fake cluster away and brings them back, and keeps
// note of what it was asked for.
type FakeHook struct {
	c     *kafkatest.Cluster
	ports map[int32]int

	mu          sync.Mutex
	Calls       []string
	FailingCall string                 // an action and a broker that it cannot do
	conns       map[string][]*fakeConn // by address
	still       map[string]bool        // addresses of brokers that stand still
}

func NewFakeHook(t *testing.T, c *kafkatest.Cluster) *FakeHook {
	t.Helper()
	h := &FakeHook{c: c, ports: map[int32]int{}, conns: map[string][]*fakeConn{}, still: map[string]bool{}}
	brokers, err := c.Admin().ListBrokers(t.Context())
	require.NoError(t, err)
	for _, b := range brokers {
		h.ports[b.NodeID] = int(b.Port)
	}
	return h
}

// Install has a run go through the hook. Brokers in this process keep their
// connections when they go, so these are cut from here.
func (h *FakeHook) Install(c *harness.Options) {
	c.Hook, c.ClientOpts = h.Do, append(c.ClientOpts, h.Dialer())
}

// Dialer returns an option that lets the hook close and pause the client's connections.
func (h *FakeHook) Dialer() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		inner, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		conn := newFakeConn(inner, h.still[address])
		h.conns[address] = append(h.conns[address], conn)
		return conn, nil
	})
}

func (h *FakeHook) remove(broker int32) error {
	err := h.c.Fake().RemoveNode(broker)
	address := h.address(broker)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, conn := range h.conns[address] {
		_ = conn.Conn.Close()
	}
	delete(h.conns, address)
	return err
}

func (h *FakeHook) address(broker int32) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(h.ports[broker]))
}

// stand has a broker stand still, or go on with what it was sent meanwhile.
func (h *FakeHook) stand(broker int32, still bool) {
	address := h.address(broker)
	h.mu.Lock()
	h.still[address] = still
	conns := h.conns[address]
	h.mu.Unlock()
	for _, conn := range conns {
		conn.stand(still)
	}
}

func (h *FakeHook) Do(ctx context.Context, action string, broker int32) error {
	call := fmt.Sprintf("%s %d", action, broker)
	h.mu.Lock()
	h.Calls = append(h.Calls, call)
	fails := h.FailingCall == call
	h.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case fails:
		return errors.New("exit status 1: no such machine")
	case action == harness.ActionKill, action == harness.ActionStop:
		return h.remove(broker)
	case action == harness.ActionStart:
		_, _, err := h.c.Fake().AddNode(broker, h.ports[broker])
		return err
	}
	h.stand(broker, action == harness.ActionPause)
	return nil
}

func (h *FakeHook) RequireAllRunning(t *testing.T) {
	t.Helper()
	for broker, port := range h.ports {
		conn, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		require.NoError(t, err, "broker %d", broker)
		require.NoError(t, conn.Close())
	}
}

// fakeConn is a connection to a broker that may stand still: it takes what is
// sent, as a socket does, and carries it out when it goes on, also if the client
// has left.
type fakeConn struct {
	net.Conn

	mu       sync.Mutex
	changed  chan struct{} // closed, and made anew, when one of the following changes
	still    bool
	left     bool
	taken    []byte
	deadline time.Time
}

func newFakeConn(inner net.Conn, still bool) *fakeConn {
	return &fakeConn{Conn: inner, changed: make(chan struct{}), still: still}
}

func (c *fakeConn) changedLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *fakeConn) stand(still bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.still = still
	if !still {
		_ = c.SetWriteDeadline(time.Time{})
		_, _ = c.Conn.Write(c.taken)
		c.taken = nil
		if c.left {
			time.AfterFunc(time.Second, func() { _ = c.Conn.Close() })
		}
	}
	c.changedLocked()
}

func (c *fakeConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.still {
		c.taken = append(c.taken, b...)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// Read waits until the broker goes on, as long as its caller wants to.
func (c *fakeConn) Read(b []byte) (int, error) {
	for {
		c.mu.Lock()
		still, left, changed, deadline := c.still, c.left, c.changed, c.deadline
		c.mu.Unlock()
		switch {
		case !still:
			return c.Conn.Read(b)
		case left:
			return 0, net.ErrClosed
		}
		if !happens(changed, deadline) {
			return 0, os.ErrDeadlineExceeded
		}
	}
}

// happens waits for an event, and reports whether it came before the deadline;
// zero: none.
func happens(event <-chan struct{}, deadline time.Time) bool {
	if deadline.IsZero() {
		<-event
		return true
	}
	select {
	case <-event:
		return true
	case <-time.After(time.Until(deadline)):
		return false
	}
}

func (c *fakeConn) SetDeadline(at time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = at
	c.changedLocked()
	return c.Conn.SetDeadline(at)
}

func (c *fakeConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left = true; c.still {
		c.changedLocked()
		return nil
	}
	return c.Conn.Close()
}
