package rckafkago

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	kafkasasl "github.com/segmentio/kafka-go/sasl"
	"github.com/twmb/franz-go/pkg/sasl"
)

// dialer opens connections for kgo, up to the TLS handshake, as a kafka.Dialer would.
type dialer struct {
	*kafka.Dialer

	mu sync.Mutex
	// dialedAt has the start of the latest successful dial of an address, until a login takes it.
	// kgo gives a login nothing but the address by which to find its dial.
	dialedAt map[string]time.Time
}

func newDialer(d *kafka.Dialer) *dialer { return &dialer{Dialer: d, dialedAt: map[string]time.Time{}} }

// limit applies Timeout and Deadline to a connection that began to open at the given time.
func (d *dialer) limit(ctx context.Context, began time.Time) (context.Context, context.CancelFunc) {
	deadline := d.Deadline
	if end := began.Add(d.Timeout); d.Timeout != 0 && (deadline.IsZero() || end.Before(deadline)) {
		deadline = end
	}
	if deadline.IsZero() {
		return ctx, func() {}
	}
	return context.WithDeadline(ctx, deadline)
}

func (d *dialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	began := time.Now()
	ctx, cancel := d.limit(ctx, began)
	defer cancel()
	conn, err := d.connect(ctx, network, address)
	if err == nil && d.SASLMechanism != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.dialedAt[address] = began
	}
	return conn, asTimeout(ctx, err)
}

// asTimeout makes an error at the deadline retriable, however a callback has worded it.
func asTimeout(ctx context.Context, err error) error {
	timeout, ok := errors.AsType[net.Error](err)
	if err == nil || ok && timeout.Timeout() || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("%w: %w", os.ErrDeadlineExceeded, err)
}

// takeLoginStart returns the time from which Timeout counts for a login. One without a recent
// dial, such as a reauthentication, has the whole Timeout.
func (d *dialer) takeLoginStart(address string) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	began := d.dialedAt[address]
	delete(d.dialedAt, address)
	if time.Since(began) >= d.Timeout {
		return time.Now()
	}
	return began
}

func (d *dialer) connect(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		host, err = d.resolve(ctx, host)
	}
	if err != nil {
		return nil, err
	}
	open := d.DialFunc
	if open == nil {
		open = (&net.Dialer{LocalAddr: d.LocalAddr, FallbackDelay: d.FallbackDelay, KeepAlive: d.KeepAlive}).DialContext
	}
	conn, err := open(ctx, network, net.JoinHostPort(host, port))
	if err != nil || d.TLS == nil {
		return conn, err
	}
	config := d.TLS.Clone()
	if config.ServerName == "" {
		config.ServerName = host
	}
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // the handshake's error says more
		return nil, err
	}
	return secured, nil
}

// resolve returns the host of the resolver's first result, if there is one.
func (d *dialer) resolve(ctx context.Context, host string) (string, error) {
	if d.Resolver == nil {
		return host, nil
	}
	found, err := d.Resolver.LookupHost(ctx, host)
	if err != nil {
		return "", fmt.Errorf("resolving %s: %w", host, err)
	}
	if len(found) == 0 {
		return host, nil
	}
	if resolved, _, err := net.SplitHostPort(found[0]); err == nil {
		return resolved, nil
	}
	return found[0], nil
}

// mechanism lets kgo use the SASL mechanism of a dialer, within what remains of its timeout.
type mechanism struct{ dialer *dialer }

func (m mechanism) Name() string { return m.dialer.SASLMechanism.Name() }

func (m mechanism) Authenticate(ctx context.Context, address string) (sasl.Session, []byte, error) {
	if host, port, err := net.SplitHostPort(address); err == nil {
		number, _ := strconv.Atoi(port) // kgo has formatted it
		ctx = kafkasasl.WithMetadata(ctx, &kafkasasl.Metadata{Host: host, Port: number})
	}
	// kgo does not report a login that the broker ends. The deadline then frees the context.
	ctx, cancel := m.dialer.limit(ctx, m.dialer.takeLoginStart(address))
	machine, first, err := m.dialer.SASLMechanism.Start(ctx)
	if err != nil {
		defer cancel()
		return nil, nil, asTimeout(ctx, err)
	}
	return challenger(func(challenge []byte) (bool, []byte, error) {
		done, response, err := machine.Next(ctx, challenge)
		if done || err != nil {
			defer cancel()
			return done, nil, asTimeout(ctx, err) // kgo would send a last response, and kafka-go does not
		}
		return false, response, nil
	}), first, nil
}

type challenger func(challenge []byte) (done bool, response []byte, err error)

func (c challenger) Challenge(challenge []byte) (bool, []byte, error) { return c(challenge) }
