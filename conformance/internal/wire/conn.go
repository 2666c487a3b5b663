package wire

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/chanlock"
)

// Conn is an authenticated connection to one broker.
type Conn struct {
	id       uint64
	broker   int32
	address  string
	config   *Config
	format   *kmsg.RequestFormatter
	versions Versions
	closed   atomic.Bool // set by Close

	mu          chanlock.Mutex // held for a whole exchange
	socket      net.Conn
	reader      *bufio.Reader
	correlation int32
	expires     time.Time // when to stop using the SASL session; zero means never
	lastUsed    time.Time // end of the last exchange
	err         error     // first error that made the connection unusable
}

// Versions returns the API versions that the broker advertised on this
// connection.
func (c *Conn) Versions() Versions { return c.versions }

// usable reports whether the connection can send another request. A connection
// whose SASL session is about to expire (KIP-368) is replaced rather than
// reauthenticated.
func (c *Conn) usable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil && !c.closed.Load() && time.Since(c.lastUsed) > probeAfterIdle {
		c.probe()
	}
	expiring := !c.expires.IsZero() && !time.Now().Before(c.expires)
	return c.err == nil && !c.closed.Load() && !expiring
}

const (
	// probeAfterIdle is the idle time after which a connection is probed before
	// reuse, because brokers close idle connections.
	probeAfterIdle = time.Second
	// probeTimeout is the read timeout of that probe.
	probeTimeout = time.Millisecond
)

// probe marks the connection as failed if the broker has closed it.
func (c *Conn) probe() {
	_ = c.socket.SetReadDeadline(time.Now().Add(probeTimeout))
	_, err := c.reader.Peek(1)
	_ = c.socket.SetReadDeadline(time.Time{})
	var timeout net.Error
	if err != nil && (!errors.As(err, &timeout) || !timeout.Timeout()) {
		c.fail(fmt.Errorf("%w: %w", ErrDisconnected, err))
	}
}

// Close closes the connection. A request in flight fails with ErrDisconnected.
func (c *Conn) Close() {
	c.closed.Store(true)
	_ = c.socket.Close()
}

// Do sends req at the version set on it and waits for the response.
func (c *Conn) Do(ctx context.Context, req kmsg.Request) *Exchange {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.newExchange(req)
	if logger := c.config.Logger; logger != nil && logger.Level() >= kgo.LogLevelDebug {
		defer func(began time.Time) {
			logger.Log(kgo.LogLevelDebug, fmt.Sprintf("sent %s v%d", kmsg.NameForKey(req.Key()), req.GetVersion()),
				"addr", e.Address, "conn", e.Conn, "response_bytes", len(e.Bytes), "time", time.Since(began), "err", e.Err)
		}(time.Now())
	}
	if ctx.Err() == nil && mayCreate(req) {
		var cancel context.CancelFunc
		ctx, cancel = withCancelGrace(ctx)
		defer cancel()
	}
	e.Err = c.send(ctx, e)
	if e.Err != nil {
		return e
	}
	c.receive(ctx, e)
	c.lastUsed = time.Now()
	return e
}

// SendAndClose sends req and closes the connection without reading the response.
// The broker may or may not apply the request.
func (c *Conn) SendAndClose(ctx context.Context, req kmsg.Request) *Exchange {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.newExchange(req)
	e.Err = c.send(ctx, e)
	if e.Err == nil {
		e.Err = fmt.Errorf("%w: closed deliberately by the checker", ErrDisconnected)
	}
	c.fail(e.Err)
	return e
}

func (c *Conn) newExchange(req kmsg.Request) *Exchange {
	return &Exchange{Broker: c.broker, Address: c.address, Conn: c.id, Request: req}
}

// fail closes the socket and records err, unless an earlier error is recorded.
func (c *Conn) fail(err error) {
	if c.err == nil {
		c.err = err
	}
	_ = c.socket.Close()
}

func (c *Conn) send(ctx context.Context, e *Exchange) error {
	switch {
	case c.closed.Load():
		return fmt.Errorf("%w: the connection is closed", ErrUnreachable)
	case c.err != nil:
		return fmt.Errorf("%w: the connection failed earlier: %w", ErrUnreachable, c.err)
	case ctx.Err() != nil:
		return classify(ctx, ErrUnreachable, ctx.Err())
	}
	if !c.versions.Supports(e.Request.Key(), e.Request.GetVersion()) {
		return fmt.Errorf("%w: %s v%d; the broker supports %s", ErrUnsupported,
			kmsg.NameForKey(e.Request.Key()), e.Request.GetVersion(), c.versions.Describe(e.Request.Key()))
	}
	c.correlation++
	frame := c.format.AppendRequest(nil, e.Request, c.correlation)
	stop := c.setDeadline(ctx, c.config.Timeout)
	defer stop()
	e.Sent = time.Now()
	if _, err := c.socket.Write(frame); err != nil {
		err = classify(ctx, ErrDisconnected, err)
		c.fail(err)
		return err
	}
	return nil
}

// receive reads and decodes the response to e.Request.
func (c *Conn) receive(ctx context.Context, e *Exchange) {
	stop := c.setDeadline(ctx, c.config.Timeout+allowedWait(e.Request))
	defer stop()
	var err error
	e.Bytes, err = c.readFrame(ctx)
	e.Received = time.Now()
	if err == nil {
		e.Bytes, err = c.stripHeader(e.Bytes, e.Request)
	}
	if err == nil {
		e.Response, err = decode(e.Request, e.Bytes)
	}
	if err != nil {
		e.Err = err
		c.fail(err)
	}
}

// setDeadline makes socket I/O fail when ctx is done or the timeout expires.
// Once stop returns, neither can affect a later exchange.
func (c *Conn) setDeadline(ctx context.Context, timeout time.Duration) (stop func()) {
	deadline := time.Now().Add(timeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	_ = c.socket.SetDeadline(deadline)
	interrupted := make(chan struct{})
	unregister := context.AfterFunc(ctx, func() {
		defer close(interrupted)
		_ = c.socket.SetDeadline(time.Unix(1, 0))
	})
	return func() {
		if !unregister() {
			<-interrupted
		}
		_ = c.socket.SetDeadline(time.Time{})
	}
}

// readFrame reads one response, including its header. On error it returns the
// partial response, or the size prefix if that is invalid. It allocates in
// proportion to the bytes received, not the declared size.
func (c *Conn) readFrame(ctx context.Context) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(c.reader, head[:]); err != nil {
		return nil, classify(ctx, ErrDisconnected, err)
	}
	size := int32(binary.BigEndian.Uint32(head[:]))
	if size < 4 || size > c.config.MaxResponseBytes {
		return head[:], fmt.Errorf("%w: invalid frame size %d (%q)", errFrame, size, head[:])
	}
	body, err := io.ReadAll(io.LimitReader(c.reader, int64(size)))
	if err != nil {
		return body, classify(ctx, ErrDisconnected, err)
	}
	if len(body) < int(size) {
		return body, fmt.Errorf("%w: after %d of %d bytes", ErrDisconnected, len(body), size)
	}
	return body, nil
}

// stripHeader validates the response header and returns the body.
func (c *Conn) stripHeader(frame []byte, req kmsg.Request) ([]byte, error) {
	if got := int32(binary.BigEndian.Uint32(frame)); got != c.correlation {
		return frame, fmt.Errorf("%w: correlation ID %d, want %d", ErrMalformed, got, c.correlation)
	}
	body := frame[4:]
	// The ApiVersions response header is never flexible (KIP-511).
	if !req.IsFlexible() || req.Key() == int16(kmsg.ApiVersions) {
		return body, nil
	}
	rest, ok := skipTags(body)
	if !ok {
		return body, fmt.Errorf("%w: invalid tagged fields in the header", ErrMalformed)
	}
	return rest, nil
}

// skipTags skips a tagged-field section (KIP-482).
func skipTags(b []byte) ([]byte, bool) {
	count, n := binary.Uvarint(b)
	if n <= 0 {
		return nil, false
	}
	b = b[n:]
	for ; count > 0; count-- {
		_, n = binary.Uvarint(b) // the tag
		if n <= 0 {
			return nil, false
		}
		b = b[n:]
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return nil, false
		}
		b = b[n+int(size):]
	}
	return b, true
}

func decode(req kmsg.Request, body []byte) (resp kmsg.Response, err error) {
	resp = req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("%w: %s v%d: %w", ErrMalformed, kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	return resp, nil
}

// allowedWait returns how long req allows the broker to delay its response.
func allowedWait(req kmsg.Request) time.Duration {
	if r, ok := req.(kmsg.TimeoutRequest); ok {
		return time.Duration(r.Timeout()) * time.Millisecond
	}
	if r, ok := req.(*kmsg.FetchRequest); ok {
		return time.Duration(r.MaxWaitMillis) * time.Millisecond
	}
	return 0
}

// Exchange is a request and its response or error.
type Exchange struct {
	Broker  int32  // node ID or Bootstrap
	Address string // host:port
	Conn    uint64 // connection ID, unique within a Client

	Sent, Received time.Time // Received is zero if no read was attempted
	Request        kmsg.Request
	Response       kmsg.Response // nil if Err is set
	Bytes          []byte        // raw response body, even if malformed
	Err            error         // transport or decoding error
}

// Latency returns the round-trip time.
func (e *Exchange) Latency() time.Duration { return e.Received.Sub(e.Sent) }

// ThrottleMillis returns the throttle time in the response, or 0.
func (e *Exchange) ThrottleMillis() int32 {
	if throttled, ok := e.Response.(kmsg.ThrottleResponse); ok && e.Response != nil {
		millis, _ := throttled.Throttle()
		return millis
	}
	return 0
}

// Throttled reports whether the broker throttled the request. A throttled Fetch
// response is empty regardless of the log's content.
func (e *Exchange) Throttled() bool { return e.ThrottleMillis() > 0 }
