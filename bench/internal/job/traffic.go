package job

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
)

// Traffic is a dialer that counts its connections and the bytes read from them. It is
// safe for concurrent use.
type Traffic struct {
	received atomic.Int64

	mu         sync.Mutex
	open, peak int64
}

// Received returns the bytes read from all connections.
func (t *Traffic) Received() int64 { return t.received.Load() }

// PeakConnections returns the most connections that were open at once.
func (t *Traffic) PeakConnections() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peak
}

// Dial is DialContext without a context.
func (t *Traffic) Dial(network, addr string) (net.Conn, error) {
	return t.DialContext(context.Background(), network, addr)
}

// DialContext opens a counted connection.
func (t *Traffic) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	t.addOpen(1)
	return &countedConn{Conn: conn, traffic: t}, nil
}

func (t *Traffic) addOpen(n int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open += n
	t.peak = max(t.peak, t.open)
}

type countedConn struct {
	net.Conn
	traffic *Traffic
	closed  sync.Once
}

func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.traffic.received.Add(int64(n))
	return n, err
}

func (c *countedConn) Close() error {
	c.closed.Do(func() { c.traffic.addOpen(-1) })
	return c.Conn.Close()
}
