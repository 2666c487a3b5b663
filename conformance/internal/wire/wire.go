// Package wire is the low-level Kafka protocol client of the conformance checker.
//
// Unlike a client library, it neither retries nor routes requests. It sends each
// request once, at the version and on the connection that the caller chooses,
// and keeps the raw response. Scenarios can therefore misbehave on purpose
// (disconnect before the response, or send one request on two connections), and
// reports can show the bytes of a malformed response.
//
// Messages are encoded and decoded by kmsg. [FromKgo] takes the dialer, TLS and
// SASL settings from kgo options.
//
// # Concurrency
//
// Client and Conn are safe for concurrent use. A Conn has one request in flight
// at a time; other callers block.
package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"example.com/readcommitted/internal/kgovalue"
)

// Errors that end an exchange without a valid response. Test for them with
// [errors.Is].
var (
	// ErrUnsupported means that the broker does not advertise the API or version.
	// The request was not sent.
	ErrUnsupported = errors.New("not supported")
	// ErrUnreachable means that no connection was available. The request was not
	// sent.
	ErrUnreachable = errors.New("unreachable")
	// ErrDisconnected means that the connection closed before the full response arrived.
	// The broker may have applied the request.
	ErrDisconnected = errors.New("connection lost")
	// ErrTimeout means that no response arrived in time. The broker may have
	// applied the request.
	ErrTimeout = errors.New("request timed out")
	// ErrMalformed means that the response has an invalid size, correlation ID or
	// encoding. Exchange.Bytes holds the data received.
	ErrMalformed = errors.New("malformed response")
	// ErrAuthentication means that SASL authentication failed.
	ErrAuthentication = errors.New("authentication failed")

	// errFrame is an ErrMalformed caused by an invalid frame size, which suggests
	// that the peer is not a Kafka broker.
	errFrame = fmt.Errorf("%w", ErrMalformed)
)

// Config holds the connection settings for a cluster.
type Config struct {
	Seeds    []string // bootstrap addresses, host:port
	ClientID string

	// Dial opens a connection, including any TLS handshake.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// Mechanisms lists SASL mechanisms in order of preference. If it is empty, the
	// client does not authenticate.
	Mechanisms []sasl.Mechanism

	// Timeout is the request timeout, excluding any wait that the request allows
	// the broker, such as a Fetch's MaxWaitMillis. The default is 15 s.
	Timeout time.Duration

	// MaxResponseBytes limits the size of a response. The default is 100 MiB.
	MaxResponseBytes int32

	// Logger, if not nil, gets a debug message for each request, without its content.
	Logger kgo.Logger
}

const (
	defaultTimeout          = 15 * time.Second
	defaultMaxResponseBytes = 100 << 20
)

// FromKgo builds a Config from the seed brokers, dialer, TLS, SASL, client ID and
// logger settings in opts.
func FromKgo(opts ...kgo.Opt) (Config, error) {
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return Config{}, err
	}
	defer client.Close() // the client never connects
	if err := kgovalue.Verify(client); err != nil {
		return Config{}, err
	}
	c := Config{
		ClientID:   kgovalue.ClientID.Of(client),
		Dial:       kgovalue.Dialer.Of(client),
		Mechanisms: kgovalue.SASL.Of(client),
		Timeout:    kgovalue.RequestTimeoutOverhead.Of(client),
		Logger:     kgovalue.WithLogger.Of(client),
	}
	// kgo accepts a list in place of each seed, and reports it as it was given.
	list := strings.Join(kgovalue.SeedBrokers.Of(client), ",")
	for seed := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || r == ' ' }) {
		c.Seeds = append(c.Seeds, withPort(seed))
	}
	return c, nil
}

// withPort adds the default Kafka port to an address without one, as kgo does.
func withPort(seed string) string {
	if _, _, err := net.SplitHostPort(seed); err == nil {
		return seed
	}
	return net.JoinHostPort(strings.Trim(seed, "[]"), "9092")
}

func (c Config) withDefaults() Config {
	if c.Timeout <= 0 {
		c.Timeout = defaultTimeout
	}
	if c.MaxResponseBytes <= 0 {
		c.MaxResponseBytes = defaultMaxResponseBytes
	}
	if c.Dial == nil {
		c.Dial = (&net.Dialer{}).DialContext
	}
	return c
}

// classify wraps err in the sentinel error class, or in ErrTimeout if it is a
// timeout. The context's error takes precedence, because cancellation also
// surfaces as an I/O error.
func classify(ctx context.Context, class, err error) error {
	var timeout net.Error
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		err = context.Canceled
		if errors.Is(class, ErrUnreachable) {
			return err // nothing was sent
		}
	case errors.Is(ctx.Err(), context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		class = ErrTimeout
	}
	return fmt.Errorf("%w: %w", class, err)
}
