package rcconsumer_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
)

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// wire applies a rule to the requests of a client, on kfake or real Kafka.
type wire struct {
	dial dialFunc
	rule atomic.Pointer[wireRule]
}

// wireRule runs before a request is written. If it returns true, the connection
// breaks instead. To lose only the response, it first calls deliver.
type wireRule func(wireRequest) (lose bool)

// wireRequest is an encoded request and the broker that it is for.
type wireRequest struct {
	Address string
	Frame   []byte
}

func (r wireRequest) key() kmsg.Key { return kmsg.Key(binary.BigEndian.Uint16(r.Frame[4:])) }

// deliver sends the request on a new connection and discards the response.
func (r wireRequest) deliver(dial dialFunc) error {
	conn, err := dial(context.Background(), "tcp", r.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(kafkatest.Timeout)); err != nil {
		return err
	}
	if _, err := conn.Write(r.Frame); err != nil {
		return err
	}
	var size int32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return err
	}
	_, err = io.CopyN(io.Discard, conn, int64(size))
	return err
}

// set replaces the rule. nil passes every request.
func (w *wire) set(rule wireRule) { w.rule.Store(&rule) }

// lose loses the next count requests with one of the keys, or all if count is
// negative. The channel receives the first.
func (w *wire) lose(count int32, keys ...kmsg.Key) <-chan wireRequest {
	var seen atomic.Int32
	first := make(chan wireRequest, 1)
	w.set(func(r wireRequest) bool {
		if !slices.Contains(keys, r.key()) {
			return false
		}
		n := seen.Add(1)
		if n == 1 {
			first <- r
		}
		return count < 0 || n <= count
	})
	return first
}

func (w *wire) option() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := w.dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return wireConn{conn, w, address}, nil
	})
}

type wireConn struct {
	net.Conn
	wire    *wire
	address string
}

// Write relies on kgo writing one request at a time.
func (c wireConn) Write(frame []byte) (int, error) {
	if rule := c.wire.rule.Load(); rule != nil && *rule != nil && (*rule)(wireRequest{c.address, bytes.Clone(frame)}) {
		return 0, io.EOF
	}
	return c.Conn.Write(frame)
}
