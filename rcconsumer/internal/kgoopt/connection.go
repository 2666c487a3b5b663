package kgoopt

import (
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	ibroker "example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/kgovalue"
)

// Connection describes how a client connects.
type Connection struct {
	Dial        kgovalue.DialFunc // if the option is unset, kgo's own, which applies TLS and DialTimeout
	ClientID    string            // quotas depend on it
	SASL        bool
	IdleTimeout time.Duration
}

// ConnectionOf returns the values in a client's options.
func ConnectionOf(cl *kgo.Client) Connection {
	return Connection{
		Dial:        kgovalue.Dialer.Of(cl),
		ClientID:    kgovalue.ClientID.Of(cl),
		SASL:        len(kgovalue.SASL.Of(cl)) > 0,
		IdleTimeout: kgovalue.ConnIdleTimeout.Of(cl),
	}
}

// ErrNotDialed is for a dialer that declines to connect. The application's hooks do not see it.
var ErrNotDialed = errors.New("the connection was closed")

// ConnectionOptions returns the options for a client that only connects to one broker in the
// way of source. The caller adds the broker's address as the seed, and closes the client when it
// is idle. The client loads no metadata and logs nothing, and the broker hooks among hooks see it
// as that broker. ctx is the context of the application's client, which source lacks.
func ConnectionOptions(ctx context.Context, source *kgo.Client, hooks []kgo.Hook, broker kgo.BrokerMetadata) []kgo.Opt {
	connection := ConnectionOf(source)
	maxRead := kgovalue.BrokerMaxReadBytes.Of(source)
	maxWrite := kgovalue.BrokerMaxWriteBytes.Of(source)
	opts := []kgo.Opt{
		kgo.WithContext(ctx), // SASL mechanisms and the dialer get its values
		kgo.Dialer(connection.Dial),
		kgo.ClientID(connection.ClientID),
		kgo.SoftwareNameAndVersion(kgovalue.Software(source)),
		kgo.MaxVersions(kgovalue.MaxVersions.Of(source)),
		kgo.RequestTimeoutOverhead(kgovalue.RequestTimeoutOverhead.Of(source)),
		kgo.BrokerMaxReadBytes(maxRead),
		kgo.BrokerMaxWriteBytes(maxWrite),
		// These two are unused, but validated against the former two.
		kgo.FetchMaxBytes(maxRead),
		kgo.ProducerBatchMaxBytes(kgovalue.ProducerBatchMaxBytes.Of(source)),
		kgo.ConnIdleTimeout(15 * time.Minute),
		kgo.MetadataMaxAge(time.Hour),
		kgo.DisableClientMetrics(),
	}
	if versions := kgovalue.MinVersions.Of(source); versions != nil {
		opts = append(opts, kgo.MinVersions(versions))
	}
	if kgovalue.AlwaysRetryEOF.Of(source) {
		opts = append(opts, kgo.AlwaysRetryEOF())
	}
	opts = append(opts, sharedSASL(source)...)
	for _, h := range hooks {
		opts = append(opts, kgo.WithHooks(seedHook{filteredHook{ibroker.OptionalHook(h)}, broker}))
	}
	return opts
}

// sharedSASL returns the SASL mechanisms of source for a client that must not close them.
func sharedSASL(source *kgo.Client) (opts []kgo.Opt) {
	for _, m := range kgovalue.SASL.Of(source) {
		opts = append(opts, kgo.SASL(struct{ sasl.Mechanism }{m})) // hides Close
	}
	return opts
}

// seedHook forwards the broker hooks with a broker's metadata in place of the seed's.
type seedHook struct {
	to     filteredHook
	broker kgo.BrokerMetadata
}

func (s seedHook) OnBrokerConnect(_ kgo.BrokerMetadata, d time.Duration, conn net.Conn, err error) {
	if !errors.Is(err, ErrNotDialed) {
		s.to.OnBrokerConnect(s.broker, d, conn, err)
	}
}

func (s seedHook) OnBrokerDisconnect(_ kgo.BrokerMetadata, conn net.Conn) {
	s.to.OnBrokerDisconnect(s.broker, conn)
}

func (s seedHook) OnBrokerWrite(_ kgo.BrokerMetadata, k int16, n int, wait, write time.Duration, err error) {
	s.to.OnBrokerWrite(s.broker, k, n, wait, write, err)
}

func (s seedHook) OnBrokerRead(_ kgo.BrokerMetadata, k int16, n int, wait, read time.Duration, err error) {
	s.to.OnBrokerRead(s.broker, k, n, wait, read, err)
}

func (s seedHook) OnBrokerE2E(_ kgo.BrokerMetadata, k int16, e kgo.BrokerE2E) {
	s.to.OnBrokerE2E(s.broker, k, e)
}

func (s seedHook) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, after bool) {
	s.to.OnBrokerThrottle(s.broker, d, after)
}

// Address returns the address that kgo dials.
func Address(meta kgo.BrokerMetadata) string {
	return net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port)))
}
