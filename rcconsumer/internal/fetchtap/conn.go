package fetchtap

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
)

const (
	sizeLen = 4 // of the size that starts every frame, including raw SASL tokens
	idLen   = 4 // of a correlation ID

	minSize   = 16 << 10 // smaller responses are cheap enough to allocate
	readAhead = 4 << 10  // equal to kgo's, so that the socket sees the same reads
)

// conn removes the bodies of tapped responses from the incoming stream. It
// supports one reader at a time, and read errors are final, as they are in kgo.
type conn struct {
	net.Conn
	tap *Tap
	in  *bufio.Reader

	// Read returns these in order before it starts the next frame:
	head []byte
	left int64 // number of bytes to pass through
	err  error
}

func newConn(t *Tap, c net.Conn) *conn {
	return &conn{Conn: c, tap: t, in: bufio.NewReaderSize(c, readAhead)}
}

// NetConn gives kgo's connection hooks access to the dialed connection.
func (c *conn) NetConn() net.Conn { return c.Conn }

func (c *conn) Write(p []byte) (int, error) {
	c.tap.bind(c, p)
	return c.Conn.Write(p)
}

func (c *conn) Read(p []byte) (int, error) {
	if len(c.head) == 0 && c.left == 0 && c.err == nil {
		c.head, c.left, c.err = c.nextFrame()
	}
	switch {
	case len(c.head) > 0:
		n := copy(p, c.head)
		c.head = c.head[n:]
		return n, nil
	case c.left > 0:
		n, err := c.in.Read(p[:min(int64(len(p)), c.left)])
		c.left -= int64(n)
		return n, err
	default:
		return 0, c.err
	}
}

// nextFrame decides what Read returns for the next frame. Anything unusual passes
// through, so that kgo reports it.
func (c *conn) nextFrame() (head []byte, left int64, err error) {
	if head, err = c.in.Peek(sizeLen); err != nil {
		return head, 0, err
	}
	size := int64(binary.BigEndian.Uint32(head))
	if size < minSize || size > c.tap.maxSize {
		return nil, sizeLen + size, nil
	}
	const tagCountOffset = sizeLen + idLen
	if head, err = c.in.Peek(tagCountOffset + 1); err != nil {
		return head, 0, err
	}
	req, flexible := c.tap.claim(c, binary.BigEndian.Uint32(head[sizeLen:]))
	if req == nil || (flexible && head[tagCountOffset] != 0) {
		return nil, sizeLen + size, nil
	}

	headerLen := idLen
	if flexible {
		headerLen++
	}
	head = make([]byte, sizeLen+headerLen)
	_, _ = c.in.Read(head) // already buffered
	body := c.tap.buffers.Get(int32(size) - int32(headerLen))
	if _, err := io.ReadFull(c.in, body.Bytes); err != nil {
		body.Release()
		binary.BigEndian.PutUint32(head, uint32(headerLen)+1) // kgo meets the error inside the frame
		return head, 0, err
	}
	req.body.Store(body)
	binary.BigEndian.PutUint32(head, uint32(headerLen))
	return head, 0, nil
}
