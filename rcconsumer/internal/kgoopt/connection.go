package kgoopt

import (
	"context"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl"

	ibroker "example.com/readcommitted/internal/broker"
)

// ConnectionOptions returns the options for a client that only connects to one broker in the
// way of source. The caller adds the broker's address as the seed. The client loads no metadata
// and logs nothing, and the broker hooks among hooks see it as that broker.
func ConnectionOptions(source *kgo.Client, hooks []kgo.Hook, broker kgo.BrokerMetadata) []kgo.Opt {
	software := source.OptValues(kgo.SoftwareNameAndVersion)
	name, _ := software[0].(string)
	version, _ := software[1].(string)
	maxRead := Value[int32](source, kgo.BrokerMaxReadBytes)
	opts := []kgo.Opt{
		// If the option is unset, kgo reports its own dialer, which applies TLS and DialTimeout.
		kgo.Dialer(Value[func(context.Context, string, string) (net.Conn, error)](source, kgo.Dialer)),
		kgo.ClientID(Value[string](source, kgo.ClientID)), // quotas depend on it
		kgo.SoftwareNameAndVersion(name, version),
		kgo.MaxVersions(Value[*kversion.Versions](source, kgo.MaxVersions)),
		kgo.MinVersions(Value[*kversion.Versions](source, kgo.MinVersions)),
		kgo.RequestTimeoutOverhead(Value[time.Duration](source, kgo.RequestTimeoutOverhead)),
		kgo.BrokerMaxReadBytes(maxRead),
		kgo.FetchMaxBytes(maxRead), // unused, but validated against the former
		kgo.MetadataMaxAge(time.Hour),
		kgo.DisableClientMetrics(),
	}
	opts = append(opts, sharedSASL(source)...)
	for _, h := range hooks {
		opts = append(opts, kgo.WithHooks(seedHook{filteredHook{ibroker.OptionalHook(h)}, broker}))
	}
	return opts
}

// sharedSASL returns the SASL mechanisms of source for a client that must not close them.
func sharedSASL(source *kgo.Client) (opts []kgo.Opt) {
	for _, m := range Value[[]sasl.Mechanism](source, kgo.SASL) {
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
	s.to.OnBrokerConnect(s.broker, d, conn, err)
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
