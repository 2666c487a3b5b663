// Package kafkatest provides real and fake Kafka clusters for tests, with
// helpers to create topics, write transactions and wait for cluster state.
//
// [Fake] starts kfake in-process, and [Virtual] does so on virtual time.
// [Real] depends on the environment:
//
//   - KAFKA_TEST=local or full starts Apache Kafka on loopback. Tests in one
//     binary share brokers if their configurations are equal. The brokers stop
//     when the binary exits, even if it is killed. KAFKA_VERSION selects the
//     version. Under .ci/run, the binaries of a step also share one default
//     broker in turn, among the tests that neither set Control nor Private.
//   - KAFKA_BROKERS=host:port,... selects an external cluster for tests that
//     need only an address. These tests create unique topics and delete them
//     afterwards.
//   - If neither is set, the test is skipped.
//
// # Goroutines
//
// Clients are closed during test cleanup, but shared brokers keep running. To
// check for leaks, register a cleanup that uses [LeakOptions] before calling
// [Real] or [Fake].
package kafkatest

import (
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/localkafka"
)

// Config describes the cluster that a test needs. The zero value is one broker.
type Config struct {
	// Nodes is the number of brokers. The default is 1. An external cluster
	// (KAFKA_BROKERS) may have more.
	Nodes int

	// Settings holds broker configs for a real cluster. A test with Settings never
	// uses an external cluster, and shares brokers only with tests that have equal
	// Settings.
	Settings map[string]string

	// Racks holds the broker.rack of each real broker. It restricts sharing as
	// Settings does.
	Racks []string

	// Version is the Apache Kafka version. It restricts sharing as Settings does.
	// The default is KAFKA_VERSION or, if that is unset,
	// [localkafka.DefaultVersion].
	Version string

	// Control must be set by tests that kill, pause or restart brokers through
	// [Cluster.Local]. Such tests never use an external cluster. A parallel test
	// panics unless it also sets Private. Shared brokers are resumed or restarted during cleanup.
	Control bool

	// Tools must be set by other tests that run Kafka's tools through [Cluster.Local].
	// Such tests never use an external cluster.
	Tools bool

	// Private starts dedicated brokers that stop when the test ends. It needs KAFKA_TEST=full.
	Private bool

	// TieredStorage, CleanerRace and TwoLogDirs are those of [localkafka.Config]. They need Private.
	TieredStorage, CleanerRace, TwoLogDirs bool

	// NamedListeners advertises the listeners of [Secured] as localhost instead of
	// 127.0.0.1.
	NamedListeners bool

	// Fake holds additional kfake options for [Fake].
	Fake []kfake.Opt

	// Latency is the one-way network delay for [Virtual]. The default is 1 ms. A
	// higher value saves CPU time in tests that send requests for a fixed duration.
	// A negative value stands for no delay.
	Latency time.Duration

	listeners map[string]string // set by [Secured]
}

// Cluster is one test's handle to a cluster.
type Cluster struct {
	addrs    []string
	local    *localkafka.Cluster
	private  bool // local is not shared with other tests
	attached bool // local belongs to another process
	fake     *kfake.Cluster
	network  *virtualNetwork // set by [Virtual]
	opts     []kgo.Opt       // applied to every client
	ownOpts  []kgo.Opt       // applied after opts to the clients of this package
	client   *kgo.Client     // for setup, waits and non-transactional writes
	admin    *kadm.Client
}

// Real returns a real cluster, or skips the test; see the package comment.
// With KAFKA_TEST=local and no Java or Maven the test fails.
func Real(t testing.TB, config Config) *Cluster {
	t.Helper()
	requireRealTime(t)
	external := os.Getenv("KAFKA_BROKERS")
	switch mode := os.Getenv("KAFKA_TEST"); {
	case external != "" && !config.needsLocal():
		return newExternal(t, config, strings.Split(external, ","))
	case mode == modeLocal && config.Private:
		t.Skip("starts brokers of its own: run with KAFKA_TEST=full")
	case startsBrokers():
		return newLocal(t, config)
	case mode != "":
		t.Fatalf("KAFKA_TEST=%s, want local or full", mode)
	case external != "":
		t.Skip("needs local brokers for custom settings or restarts: run with KAFKA_TEST=local")
	}
	t.Skip("needs a real Kafka: run with KAFKA_TEST=local (Java 17, Maven), or with KAFKA_BROKERS=host:port,...")
	return nil
}

// Fake returns a kfake cluster that is closed when the test ends. It uses only
// config.Nodes and config.Fake.
func Fake(t testing.TB, config Config) *Cluster {
	t.Helper()
	return Attach(t, startFake(t, config))
}

func startFake(t testing.TB, config Config) *kfake.Cluster {
	t.Helper()
	opts := append([]kfake.Opt{kfake.NumBrokers(max(config.Nodes, 1))}, config.Fake...)
	fake, err := kfake.NewCluster(opts...)
	require.NoError(t, err)
	t.Cleanup(fake.Close)
	return fake
}

// Attach wraps a kfake cluster that the caller starts and closes. Every client
// gets opts, for example the dialer of a virtual network.
func Attach(t testing.TB, fake *kfake.Cluster, opts ...kgo.Opt) *Cluster {
	t.Helper()
	c := &Cluster{addrs: fake.ListenAddrs(), fake: fake, opts: opts}
	c.connect(t)
	return c
}

// Each runs test as two subtests: "kfake" with [Fake] and "kafka" with [Real].
func Each(t *testing.T, config Config, test func(*testing.T, *Cluster)) {
	t.Helper()
	t.Run("kfake", func(t *testing.T) { test(t, Fake(t, config)) })
	t.Run("kafka", func(t *testing.T) { test(t, Real(t, config)) })
}

// Addrs returns the brokers' host:port addresses.
func (c *Cluster) Addrs() []string {
	if c.network != nil {
		return c.network.brokerAddrs()
	}
	return c.addrs
}

// Options returns the options that connect a kgo client to the cluster.
func (c *Cluster) Options() []kgo.Opt {
	return slices.Concat([]kgo.Opt{kgo.SeedBrokers(c.Addrs()...)}, c.opts)
}

// Dial connects to an address on the network of a [Virtual] cluster, or otherwise
// on the host's network.
func (c *Cluster) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if c.network != nil {
		return c.network.dial(ctx, network, address)
	}
	return (&net.Dialer{}).DialContext(ctx, network, address)
}

// Listen listens on a free loopback port that [Cluster.Dial] can reach.
func (c *Cluster) Listen() (net.Listener, error) {
	listen := net.Listen
	if c.network != nil {
		listen = c.network.listen
	}
	return listen("tcp", "127.0.0.1:0")
}

// Local returns the local broker processes, or nil for a fake or external
// cluster. Set [Config.Control] before stopping a broker.
func (c *Cluster) Local() *localkafka.Cluster { return c.local }

// Fake returns the kfake cluster, or nil for a real cluster.
func (c *Cluster) Fake() *kfake.Cluster { return c.fake }

// Client returns a new kgo client that is closed when the test ends.
func (c *Cluster) Client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(slices.Concat(c.Options(), opts)...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

func (c *Cluster) ownClient(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	return c.Client(t, slices.Concat(c.ownOpts, opts)...)
}

// Admin returns the cluster's admin client, which is closed when the test ends.
func (c *Cluster) Admin() *kadm.Client { return c.admin }

// LeakOptions returns goleak options that ignore the goroutines supervising
// shared brokers.
func LeakOptions() []goleak.Option {
	const supervisor = "example.com/readcommitted/internal/localkafka.(*supervisor)."
	return []goleak.Option{
		goleak.IgnoreAnyFunction(supervisor + "serve"),
		goleak.IgnoreAnyFunction(supervisor + "wait"),
	}
}

// connect creates c.client and c.admin.
func (c *Cluster) connect(t testing.TB) {
	t.Helper()
	c.client = c.ownClient(t, kgo.MetadataMinAge(10*time.Millisecond), kgo.MaxVersions(producerVersions(2)))
	c.admin = kadm.NewClient(c.client)
}

func newExternal(t testing.TB, config Config, addrs []string) *Cluster {
	t.Helper()
	c := &Cluster{addrs: addrs}
	c.connect(t)
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	brokers, err := c.admin.ListBrokers(ctx)
	require.NoError(t, err, "KAFKA_BROKERS=%s", strings.Join(addrs, ","))
	if len(brokers) < config.Nodes {
		t.Skipf("needs %d brokers, KAFKA_BROKERS has %d", config.Nodes, len(brokers))
	}
	return c
}

// needsLocal reports whether the configuration rules out an external cluster.
func (c Config) needsLocal() bool {
	return c.Control || c.Tools || c.Private || len(c.Settings) > 0 || len(c.Racks) > 0 || c.Version != ""
}
