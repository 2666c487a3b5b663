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
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// FakeHook stops, starts, pauses and resumes the brokers of a fake cluster, and
// records its calls.
type FakeHook struct {
	c     *kafkatest.Cluster
	ports map[int32]int

	mu          sync.Mutex
	Calls       []string
	FailingCall string                 // call that returns an error, such as "kill 1"
	conns       map[string][]*fakeConn // keyed by broker address
	paused      map[string]bool        // keyed by broker address
}

// NewFakeHook returns a hook that controls the brokers of the fake cluster c.
func NewFakeHook(t *testing.T, c *kafkatest.Cluster) *FakeHook {
	t.Helper()
	h := &FakeHook{c: c, ports: map[int32]int{}, conns: map[string][]*fakeConn{}, paused: map[string]bool{}}
	brokers, err := c.Admin().ListBrokers(t.Context())
	require.NoError(t, err)
	for _, b := range brokers {
		h.ports[b.NodeID] = int(b.Port)
	}
	return h
}

// Install adds the hook and its dialer to the options. A fake broker leaves its
// connections open when it is removed, so the hook closes them on the client
// side.
func (h *FakeHook) Install(c *harness.Options) {
	c.Hook = h.Do
	c.ClientOpts = append(c.ClientOpts, h.Dialer())
}

// Dialer returns an option that lets the hook close and pause the client's connections.
func (h *FakeHook) Dialer() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		inner, err := h.c.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		conn := newFakeConn(inner, h.paused[address])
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

// setPaused pauses or resumes a broker. A resumed broker receives the requests
// sent during the pause.
func (h *FakeHook) setPaused(broker int32, paused bool) {
	address := h.address(broker)
	h.mu.Lock()
	h.paused[address] = paused
	conns := h.conns[address]
	h.mu.Unlock()
	for _, conn := range conns {
		conn.setPaused(paused)
	}
}

// Do records the call and applies the action to the broker.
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
	h.setPaused(broker, action == harness.ActionPause)
	return nil
}

// RequireAllRunning fails the test unless every broker accepts connections.
func (h *FakeHook) RequireAllRunning(t *testing.T) {
	t.Helper()
	for broker := range h.ports {
		conn, err := h.c.Dial(t.Context(), "tcp", h.address(broker))
		require.NoError(t, err, "broker %d", broker)
		require.NoError(t, conn.Close())
	}
}

// fakeConn is a connection to a broker that can be paused. Like a socket, it
// buffers writes during the pause and delivers them on resume, even if the
// client has closed the connection.
type fakeConn struct {
	net.Conn

	mu       sync.Mutex
	changed  chan struct{} // closed and replaced to wake blocked reads
	paused   bool
	closed   bool
	buffered []byte
	deadline time.Time
}

func newFakeConn(inner net.Conn, paused bool) *fakeConn {
	return &fakeConn{Conn: inner, changed: make(chan struct{}), paused: paused}
}

func (c *fakeConn) broadcastLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *fakeConn) setPaused(paused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = paused
	if !paused {
		_ = c.SetWriteDeadline(time.Time{})
		_, _ = c.Conn.Write(c.buffered)
		c.buffered = nil
		if c.closed {
			time.AfterFunc(time.Second, func() { _ = c.Conn.Close() })
		}
	}
	c.broadcastLocked()
}

func (c *fakeConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.paused {
		c.buffered = append(c.buffered, b...)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// Read blocks while the broker is paused, unless the deadline passes or the
// connection is closed.
func (c *fakeConn) Read(b []byte) (int, error) {
	for {
		c.mu.Lock()
		paused, closed, changed, deadline := c.paused, c.closed, c.changed, c.deadline
		c.mu.Unlock()
		switch {
		case !paused:
			return c.Conn.Read(b)
		case closed:
			return 0, net.ErrClosed
		}
		if !waitForEvent(changed, deadline) {
			return 0, os.ErrDeadlineExceeded
		}
	}
}

// waitForEvent reports whether the event occurs before the deadline. A zero
// deadline means no timeout.
func waitForEvent(event <-chan struct{}, deadline time.Time) bool {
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
	c.broadcastLocked()
	return c.Conn.SetDeadline(at)
}

func (c *fakeConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.paused {
		c.broadcastLocked()
		return nil
	}
	return c.Conn.Close()
}
