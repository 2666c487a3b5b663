// Package mutant simulates broker bugs to test that the conformance checker
// detects them.
//
// A [Proxy] sits between the clients and a correct cluster and injects one
// [Fault] into the Kafka protocol traffic. It listens on one address per broker
// and rewrites the broker addresses in responses, so clients cannot bypass it.
// With the zero Fault it changes nothing else. A [Dialect] uses the same proxy
// to simulate a correct broker, which the checker must accept.
package mutant

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/chanlock"
)

// Fault modifies requests and responses to simulate one bug. Either callback
// may be nil. The proxy runs one callback at a time, except those of dialects with mirrors.
type Fault struct {
	// Request may modify the request. If it sets Call.Response, the request is not
	// forwarded to the broker.
	Request func(*Call)
	// Response may modify the response.
	Response func(*Call)
	// Keys lists the APIs that the callbacks apply to.
	Keys []kmsg.Key

	concurrent bool // the callbacks have their own locks
}

// Call is a request and its response passing through the proxy.
type Call struct {
	Broker   int32
	Request  kmsg.Request
	Response kmsg.Response

	// Forward sends an extra request to the same broker, bypassing the fault. It
	// returns nil if the request fails.
	Forward func(kmsg.Request) kmsg.Response

	proxy      *Proxy
	pending    pending
	delay      time.Duration // of the response; other calls go on meanwhile
	disconnect bool          // instead of forwarding the request
}

// Cluster is the cluster behind a proxy, and the network that both are on.
type Cluster interface {
	Addrs() []string
	Dial(ctx context.Context, network, address string) (net.Conn, error)
	Listen() (net.Listener, error)
}

// Proxy is a fault-injecting Kafka proxy.
type Proxy struct {
	cluster Cluster
	fault   Fault

	faultMu chanlock.Mutex // serializes the fault's callbacks

	mu        sync.Mutex
	listeners map[int32]net.Listener
	addresses map[int32]string // real broker addresses by node ID
	open      map[net.Conn]bool
	idle      []*kgo.Client // for extra requests
	closed    bool
	running   sync.WaitGroup
}

// New starts a proxy for the cluster. The caller must close it.
func New(ctx context.Context, cluster Cluster, fault Fault) (*Proxy, error) {
	p := &Proxy{
		cluster: cluster, fault: fault,
		listeners: map[int32]net.Listener{}, addresses: map[int32]string{}, open: map[net.Conn]bool{},
	}
	upstream, err := p.borrowClient()
	if err != nil {
		return nil, err
	}
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, upstream)
	p.returnClient(upstream)
	if err != nil {
		p.Close()
		return nil, err
	}
	for _, b := range resp.Brokers {
		if _, err := p.listenFor(b.NodeID, b.Host, b.Port); err != nil {
			p.Close()
			return nil, err
		}
	}
	return p, nil
}

// Options returns the options that connect a kgo client through the proxy.
func (p *Proxy) Options() []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(p.Addrs()...), kgo.Dialer(p.Dial)}
}

// Dial connects on the cluster's network.
func (p *Proxy) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return p.cluster.Dial(ctx, network, address)
}

// Listen listens on the cluster's network.
func (p *Proxy) Listen() (net.Listener, error) { return p.cluster.Listen() }

// Addrs returns the proxy's addresses. A proxy is itself a [Cluster], so a mutant can run on top
// of a [Dialect].
func (p *Proxy) Addrs() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var seeds []string
	for _, l := range p.listeners {
		seeds = append(seeds, l.Addr().String())
	}
	return seeds
}

// Close stops the proxy and closes all its connections.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.closed = true
	for _, l := range p.listeners {
		_ = l.Close()
	}
	for c := range p.open {
		_ = c.Close()
	}
	p.mu.Unlock()
	p.running.Wait()
	for _, client := range p.idle {
		client.Close()
	}
}

// borrowClient returns a client that no other call uses, because a broker handles one request of
// a connection at a time.
func (p *Proxy) borrowClient() (*kgo.Client, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return kgo.NewClient(kgo.SeedBrokers(p.cluster.Addrs()...), kgo.Dialer(p.cluster.Dial))
	}
	client := p.idle[0]
	p.idle = p.idle[1:]
	return client, nil
}

func (p *Proxy) returnClient(client *kgo.Client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, client)
}

// listenFor records a broker's real address and returns its proxy address,
// starting a listener if needed.
func (p *Proxy) listenFor(broker int32, host string, port int32) (net.Addr, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addresses[broker] = net.JoinHostPort(host, strconv.Itoa(int(port)))
	if l := p.listeners[broker]; l != nil {
		return l.Addr(), nil
	}
	if p.closed {
		return nil, errors.New("the proxy is closed")
	}
	l, err := p.cluster.Listen()
	if err != nil {
		return nil, err
	}
	p.listeners[broker] = l
	p.running.Go(func() { p.accept(broker, l) })
	return l.Addr(), nil
}

func (p *Proxy) accept(broker int32, l net.Listener) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		address := p.addresses[broker]
		p.mu.Unlock()
		server, err := p.cluster.Dial(context.Background(), "tcp", address)
		if err != nil || !p.track(client, server) {
			_ = client.Close()
			continue
		}
		conn := &proxyConn{proxy: p, broker: broker, client: client, server: server, inFlight: make(chan *Call, 1024)}
		p.running.Go(conn.relayRequests)
		p.running.Go(conn.relayResponses)
	}
}

func (p *Proxy) track(conns ...net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range conns {
		if p.closed {
			_ = c.Close()
			continue
		}
		p.open[c] = true
	}
	return !p.closed
}

func (p *Proxy) untrack(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, c)
	_ = c.Close()
}

// readFrame reads one message and strips its size prefix.
func readFrame(r *bufio.Reader) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > 256<<20 {
		return nil, fmt.Errorf("frame of %d bytes is too large", size)
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(r, frame)
	return frame, err
}

func writeFrame(w io.Writer, frame []byte) error {
	out := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(frame)), uint32(len(frame)))
	_, err := w.Write(append(out, frame...))
	return err
}
