package rckafkago

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strconv"

	"github.com/segmentio/kafka-go"
	kafkasasl "github.com/segmentio/kafka-go/sasl"
	"github.com/twmb/franz-go/pkg/sasl"
)

// dialer opens connections for kgo, up to the TLS handshake, as a kafka.Dialer would.
type dialer struct{ *kafka.Dialer }

func (d dialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if d.Timeout != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.Timeout)
		defer cancel()
	}
	if !d.Deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, d.Deadline)
		defer cancel()
	}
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
func (d dialer) resolve(ctx context.Context, host string) (string, error) {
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

// mechanism lets kgo use any SASL mechanism of kafka-go.
type mechanism struct{ kafkasasl.Mechanism }

func (m mechanism) Authenticate(ctx context.Context, address string) (sasl.Session, []byte, error) {
	if host, port, err := net.SplitHostPort(address); err == nil {
		number, _ := strconv.Atoi(port) // kgo has formatted it
		ctx = kafkasasl.WithMetadata(ctx, &kafkasasl.Metadata{Host: host, Port: number})
	}
	machine, first, err := m.Start(ctx)
	return challenger(func(challenge []byte) (bool, []byte, error) {
		done, response, err := machine.Next(ctx, challenge)
		if done { // kgo would send it, and kafka-go does not
			response = nil
		}
		return done, response, err
	}), first, err
}

type challenger func(challenge []byte) (done bool, response []byte, err error)

func (c challenger) Challenge(challenge []byte) (bool, []byte, error) { return c(challenge) }
