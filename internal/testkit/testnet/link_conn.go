package testnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// A segment is the most that one Read returns on a link with a bandwidth. Connections
// take turns by segments, so a small response waits little for a large one.
const (
	maxSegmentBytes      = 16 << 10
	minSegmentsPerSecond = 100
)

// linkConn is the client's end of a connection through a Link. It buffers no
// responses, so it adds nothing to the heap that a test measures. It supports one
// reader and one writer at a time.
type linkConn struct {
	net.Conn
	link      *Link
	address   string
	closed    chan struct{}
	closeOnce sync.Once

	// lastSent belongs to the writer. It is closed once all earlier requests are sent
	// or dropped, and is nil until the first delayed request.
	lastSent chan struct{}

	// These belong to the reader.
	unacked      []segment     // in order of arrival; empty without a window
	unackedBytes int           // the sum over unacked
	overslept    time.Duration // by a wait since the latest segment; 0 on virtual time

	mu              sync.Mutex
	readDeadline    time.Time
	deadlineChanged chan struct{} // closed and replaced when readDeadline is set
}

// segment is response bytes that occupy the window until ackedAt.
type segment struct {
	bytes   int
	ackedAt time.Time
}

func newLinkConn(link *Link, conn net.Conn, address string) *linkConn {
	return &linkConn{Conn: conn, link: link, address: address, closed: make(chan struct{}), deadlineChanged: make(chan struct{})}
}

// Write does not wait for a request's delay, so the delays of pipelined requests
// overlap.
func (c *linkConn) Write(frame []byte) (int, error) {
	request := Request{Address: c.address, Frame: bytes.Clone(frame)}
	delay, lost := c.link.admit(request)
	if lost {
		return 0, io.EOF
	}
	if isClosed(c.closed) || (delay == 0 && c.allSent()) {
		return c.Conn.Write(frame)
	}
	previous := c.lastSent
	c.lastSent = make(chan struct{})
	go c.sendLater(request.Frame, time.Now().Add(delay), previous, c.lastSent)
	return len(frame), nil
}

func (c *linkConn) allSent() bool { return c.lastSent == nil || isClosed(c.lastSent) }

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// sendLater sends a request when it is due and the previous one is sent. Closing the
// connection drops it.
func (c *linkConn) sendLater(frame []byte, due time.Time, previous <-chan struct{}, sent chan<- struct{}) {
	defer close(sent)
	if previous != nil {
		<-previous
	}
	select {
	case <-time.After(time.Until(due)):
	case <-c.closed:
		return
	}
	if _, err := c.Conn.Write(frame); err != nil {
		_ = c.Close() // the reader reports the failure
	}
}

// Read waits for room in the window, reads a segment, and waits for its arrival.
func (c *linkConn) Read(p []byte) (int, error) {
	shape := c.link.currentShape()
	limit := len(p)
	if shape.Bandwidth > 0 {
		limit = min(limit, maxSegmentBytes, max(1, shape.Bandwidth/minSegmentsPerSecond))
	}
	if shape.Window > 0 {
		if err := c.waitForWindow(shape.Window); err != nil {
			return 0, err
		}
		limit = min(limit, shape.Window-c.unackedBytes)
	}
	n, err := c.Conn.Read(p[:limit])
	if n == 0 {
		return 0, err
	}

	// Real timers fire late. Without the correction, each segment would lose that time.
	arrival := c.link.reserve(n, time.Now().Add(-c.overslept))
	c.overslept = 0
	if shape.Window > 0 {
		c.unacked = append(c.unacked, segment{bytes: n, ackedAt: arrival.Add(shape.RoundTrip)})
		c.unackedBytes += n
	}
	if err := c.waitUntil(arrival); err != nil {
		return n, err
	}
	return n, err
}

// waitForWindow waits until fewer than window bytes are unacknowledged.
func (c *linkConn) waitForWindow(window int) error {
	for len(c.unacked) > 0 {
		oldest := c.unacked[0]
		if oldest.ackedAt.After(time.Now()) {
			if c.unackedBytes < window {
				return nil
			}
			if err := c.waitUntil(oldest.ackedAt); err != nil {
				return err
			}
		}
		c.unacked = c.unacked[1:]
		c.unackedBytes -= oldest.bytes
	}
	return nil
}

// waitUntil waits until due. It fails if the read deadline passes or the connection
// closes first.
func (c *linkConn) waitUntil(due time.Time) error {
	if !time.Now().Before(due) {
		return nil
	}
	for time.Now().Before(due) {
		c.mu.Lock()
		deadline := c.readDeadline
		changed := c.deadlineChanged
		c.mu.Unlock()

		wait := time.Until(due)
		if !deadline.IsZero() {
			if !time.Now().Before(deadline) {
				return os.ErrDeadlineExceeded
			}
			wait = min(wait, time.Until(deadline))
		}
		select {
		case <-time.After(wait):
		case <-changed:
		case <-c.closed:
			return net.ErrClosed
		}
	}
	c.overslept = time.Since(due)
	return nil
}

func (c *linkConn) SetReadDeadline(deadline time.Time) error {
	c.mu.Lock()
	c.readDeadline = deadline
	close(c.deadlineChanged)
	c.deadlineChanged = make(chan struct{})
	c.mu.Unlock()
	return c.Conn.SetReadDeadline(deadline)
}

func (c *linkConn) SetDeadline(deadline time.Time) error {
	if err := c.SetReadDeadline(deadline); err != nil {
		return err
	}
	return c.SetWriteDeadline(deadline)
}

func (c *linkConn) Close() error {
	c.closeOnce.Do(func() {
		close(c.closed)
		c.link.remove(c)
	})
	return c.Conn.Close()
}
