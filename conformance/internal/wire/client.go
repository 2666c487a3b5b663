package wire

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/chanlock"
)

// Client keeps one connection per broker and lane. A lane is an arbitrary name
// chosen by the caller. Requests on different lanes never block each other.
type Client struct {
	config  Config
	nextID  atomic.Uint64
	observe func(*Exchange)
	ctx     context.Context //nolint:containedctx // cancelled by Close to interrupt dials
	cancel  context.CancelFunc

	mu         sync.Mutex
	conns      map[laneKey]*connSlot
	brokers    map[int32]string // addresses by node ID
	negotiated int16            // last ApiVersions version that succeeded, or -1
	closed     bool
}

type laneKey struct {
	broker int32 // node ID or Bootstrap
	name   string
}

// connSlot holds a lane's connection and serializes attempts to dial it.
type connSlot struct {
	mu   chanlock.Mutex
	conn *Conn
}

// Bootstrap is a broker ID that selects the first reachable seed address.
const Bootstrap int32 = -1

// New returns a client that connects on demand. If observe is not nil, it is
// called after every exchange on the goroutine that sent the request.
func New(config Config, observe func(*Exchange)) *Client {
	if observe == nil {
		observe = func(*Exchange) {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &Client{
		config: config.withDefaults(), observe: observe, ctx: ctx, cancel: cancel,
		conns: map[laneKey]*connSlot{}, brokers: map[int32]string{}, negotiated: -1,
	}
}

// Close closes all lane connections and cancels dials in progress.
func (c *Client) Close() {
	c.cancel()
	c.mu.Lock()
	c.closed = true
	slots := c.conns
	c.conns = map[laneKey]*connSlot{}
	c.mu.Unlock()
	for _, s := range slots {
		s.mu.Lock()
		if s.conn != nil {
			s.conn.Close()
		}
		s.mu.Unlock()
	}
}

// Conn returns the lane's connection. It dials if the lane has no usable
// connection, for example because the broker closed an idle one.
func (c *Client) Conn(ctx context.Context, broker int32, lane string) (*Conn, error) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil, fmt.Errorf("%w: the client is closed", ErrUnreachable)
	}
	key := laneKey{broker, lane}
	s := c.conns[key]
	if s == nil {
		s = new(connSlot)
		c.conns[key] = s
	}
	c.mu.Unlock()

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil && s.conn.usable() {
		return s.conn, nil
	}
	conn, err := c.Dial(ctx, broker)
	if err != nil {
		return nil, err
	}
	if s.conn != nil {
		s.conn.Close()
	}
	s.conn = conn
	return conn, nil
}

// Dial opens a connection that belongs to no lane. The caller must close it.
func (c *Client) Dial(ctx context.Context, broker int32) (*Conn, error) {
	addresses, err := c.addresses(broker)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	var lastErr error
	for _, address := range addresses {
		conn, err := connect(ctx, &c.config, broker, address, c.nextID.Add(1), c.negotiatedVersion())
		if err == nil {
			c.setNegotiatedVersion(conn.versions.RequestVersion)
			return conn, nil
		}
		lastErr = err
		if c.ctx.Err() != nil {
			return nil, fmt.Errorf("%w: the client is closed", ErrUnreachable)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, lastErr
}

// Do sends req on the lane's connection. The caller must set the request version.
func (c *Client) Do(ctx context.Context, broker int32, lane string, req kmsg.Request) *Exchange {
	conn, err := c.Conn(ctx, broker, lane)
	if err != nil {
		return &Exchange{Broker: broker, Request: req, Err: err}
	}
	return c.DoOn(ctx, conn, req)
}

// DoOn sends req on conn and passes the exchange to the observer.
func (c *Client) DoOn(ctx context.Context, conn *Conn, req kmsg.Request) *Exchange {
	e := conn.Do(ctx, req)
	c.observe(e)
	return e
}

// UpdateBrokers records the broker addresses in a Metadata response.
func (c *Client) UpdateBrokers(resp *kmsg.MetadataResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range resp.Brokers {
		c.brokers[b.NodeID] = net.JoinHostPort(b.Host, fmt.Sprint(b.Port))
	}
}

func (c *Client) addresses(broker int32) ([]string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, fmt.Errorf("%w: the client is closed", ErrUnreachable)
	}
	if broker == Bootstrap {
		return c.config.Seeds, nil
	}
	address, ok := c.brokers[broker]
	if !ok {
		return nil, fmt.Errorf("%w: broker %d is not in the metadata", ErrUnreachable, broker)
	}
	return []string{address}, nil
}

func (c *Client) negotiatedVersion() int16 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.negotiated
}

func (c *Client) setNegotiatedVersion(version int16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.negotiated = version
}
