// Package delay is a TCP proxy that adds a fixed delay to each request to one Kafka
// broker. Requests in flight wait concurrently. It can also limit the bandwidth of responses.
package delay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Sizes of the fields that start a frame, and limits of a connection.
const (
	lengthBytes      = 4
	correlationBytes = 4
	requestHeader    = lengthBytes + 2 + 2 + correlationBytes // with the API key and version
	maxRequestBytes  = 100 << 20
	maxInFlight      = 1024
)

// Proxy listens on loopback and advertises itself in place of the broker. It supports
// only requests that get a response.
type Proxy struct {
	broker   string
	delay    time.Duration
	listener net.Listener
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	firstConnection, firstFetch atomic.Pointer[time.Time]
	fetched                     atomic.Int64
	link                        link
}

// request is a frame on its way to the broker.
type request struct {
	frame   []byte
	key     kmsg.Key
	version int16
	due     time.Time
}

// Start starts a proxy for the broker at a host:port address.
func Start(broker string, delay time.Duration) (*Proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &Proxy{broker: broker, delay: delay, listener: listener, cancel: cancel}
	p.wg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			markFirst(&p.firstConnection)
			p.wg.Go(func() { p.serve(ctx, client) })
		}
	})
	return p, nil
}

// Addr returns the host:port address for clients.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Startup returns the time from the first connection to the first Fetch request, or 0
// if there was none.
func (p *Proxy) Startup() time.Duration {
	fetch := p.firstFetch.Load()
	if fetch == nil {
		return 0
	}
	return fetch.Sub(*p.firstConnection.Load())
}

// Fetched returns the size of all Fetch responses in bytes.
func (p *Proxy) Fetched() int64 { return p.fetched.Load() }

// Close closes the listener and all connections.
func (p *Proxy) Close() {
	_ = p.listener.Close() // fails only if it is closed
	p.cancel()
	p.wg.Wait()
}

func markFirst(first *atomic.Pointer[time.Time]) {
	now := time.Now()
	first.CompareAndSwap(nil, &now)
}

// serve relays a connection. Any error closes both sides, which is how the client
// learns of it.
func (p *Proxy) serve(ctx context.Context, client net.Conn) {
	broker, err := new(net.Dialer).DialContext(ctx, "tcp", p.broker)
	if err != nil {
		_ = client.Close()
		return
	}
	ctx, cancel := context.WithCancelCause(ctx)
	waiting := make(chan request, maxInFlight)
	sent := make(chan request, maxInFlight)
	p.wg.Go(func() { cancel(p.receive(ctx, client, waiting)) })
	p.wg.Go(func() { cancel(forward(ctx, broker, waiting, sent)) })
	p.wg.Go(func() { cancel(p.respond(ctx, client, broker, sent)) })
	<-ctx.Done()
	_ = client.Close()
	_ = broker.Close()
}

func (p *Proxy) receive(ctx context.Context, client io.Reader, waiting chan<- request) error {
	for {
		r, err := readRequest(client)
		if err != nil {
			return err
		}
		if r.key == kmsg.Fetch {
			markFirst(&p.firstFetch)
		}
		r.due = time.Now().Add(p.delay)
		if err := put(ctx, waiting, r); err != nil {
			return err
		}
	}
}

func readRequest(client io.Reader) (request, error) {
	var header [requestHeader]byte
	if _, err := io.ReadFull(client, header[:]); err != nil {
		return request{}, err
	}
	size := lengthBytes + int64(binary.BigEndian.Uint32(header[:]))
	if size < requestHeader || size > maxRequestBytes {
		return request{}, fmt.Errorf("request of %d bytes", size)
	}
	r := request{
		frame:   make([]byte, size),
		key:     kmsg.Key(binary.BigEndian.Uint16(header[lengthBytes:])),
		version: int16(binary.BigEndian.Uint16(header[lengthBytes+2:])),
	}
	_, err := io.ReadFull(client, r.frame[copy(r.frame, header[:]):])
	return r, err
}

func forward(ctx context.Context, broker io.Writer, waiting <-chan request, sent chan<- request) error {
	for {
		r, err := take(ctx, waiting)
		if err != nil {
			return err
		}
		if _, err := take(ctx, time.After(time.Until(r.due))); err != nil {
			return err
		}
		_, err = broker.Write(r.frame)
		if err := errors.Join(err, put(ctx, sent, r)); err != nil {
			return err
		}
	}
}

// respond relies on the broker to send responses in order.
func (p *Proxy) respond(ctx context.Context, client io.Writer, broker io.Reader, sent <-chan request) error {
	for {
		var length [lengthBytes]byte
		if _, err := io.ReadFull(broker, length[:]); err != nil {
			return err
		}
		r, err := take(ctx, sent)
		if err != nil {
			return err
		}
		size := int64(binary.BigEndian.Uint32(length[:]))
		if r.key == kmsg.Fetch {
			p.fetched.Add(size)
		}
		if r.key == kmsg.Metadata || r.key == kmsg.FindCoordinator {
			err = p.advertise(client, io.LimitReader(broker, size), r)
		} else if _, err = client.Write(length[:]); err == nil {
			err = p.link.copy(ctx, client, broker, size)
		}
		if err != nil {
			return err
		}
	}
}

func put(ctx context.Context, to chan<- request, r request) error {
	select {
	case to <- r:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func take[T request | time.Time](ctx context.Context, from <-chan T) (v T, err error) {
	select {
	case v = <-from:
		return v, nil
	case <-ctx.Done():
		return v, ctx.Err()
	}
}
