package demo

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"syscall"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A request starts with its size, and then its API key.
const (
	sizeBytes       = 4
	keyBytes        = 2
	maxRequestBytes = 100 << 20 // Kafka's default socket.request.max.bytes
)

// listen also fails if the port is in use on IPv6 loopback, where a client of localhost
// could reach another broker.
func listen(ctx context.Context, network, address string) (net.Listener, error) {
	var config net.ListenConfig
	_, port, _ := net.SplitHostPort(address) // the last Listen reports a malformed address
	if ipv6, err := config.Listen(ctx, network, net.JoinHostPort("::1", port)); err == nil {
		_ = ipv6.Close()
	} else if errors.Is(err, syscall.EADDRINUSE) {
		return nil, err
	}
	listener, err := config.Listen(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return kafkaListener{listener}, nil
}

// kafkaListener ends the connections of other protocols. kfake would read the first bytes of
// HTTP or TLS as a size, and allocate up to 4 GiB. It panics at an unknown API key.
type kafkaListener struct{ net.Listener }

func (l kafkaListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &kafkaConn{Conn: conn, buffered: bufio.NewReader(conn)}, nil
}

type kafkaConn struct {
	net.Conn
	buffered *bufio.Reader
	unread   int // bytes of the current request
}

func (c *kafkaConn) Read(p []byte) (int, error) {
	if c.unread == 0 {
		header, err := c.buffered.Peek(sizeBytes + keyBytes)
		if err != nil {
			return 0, err
		}
		size := binary.BigEndian.Uint32(header)
		key := int16(binary.BigEndian.Uint16(header[sizeBytes:]))
		if size > maxRequestBytes || kmsg.RequestForKey(key) == nil {
			return 0, errors.New("not a Kafka request")
		}
		c.unread = sizeBytes + int(size)
	}
	n, err := c.buffered.Read(p[:min(len(p), c.unread)])
	c.unread -= n
	return n, err
}
