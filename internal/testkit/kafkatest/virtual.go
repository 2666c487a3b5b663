package kafkatest

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/bubble"
)

// Virtual runs test in a [testing/synctest] bubble with a kfake cluster on an in-memory
// network. Timeouts take no real time and do not depend on the machine's speed.
// It uses only config.Nodes, config.Fake and config.Latency.
//
// Clients must connect with [Cluster.Options] or [Cluster.Dial]. The test must not:
//
//   - call t.Run or t.Parallel;
//   - hold a contended sync.Mutex while it reads or sleeps, which stops the clock;
//   - decompress zstd with kgo, whose finalizer closes a channel of the bubble
//     from outside and crashes the process.
func Virtual(t *testing.T, config Config, test func(*testing.T, *Cluster)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		// The clock stops when the test ends, so let sleeping goroutines finish first.
		t.Cleanup(func() { time.Sleep(time.Hour) })
		network := newVirtualNetwork(cmp.Or(config.Latency, time.Millisecond))
		config.Fake = append(slices.Clone(config.Fake), kfake.ListenFn(network.listenAsBroker))
		fake := startFake(t, config)
		c := &Cluster{
			fake: fake, network: network,
			opts: []kgo.Opt{kgo.Dialer(network.dial)}, ownOpts: []kgo.Opt{kgo.Dialer(network.dialAroundFaults)},
		}
		c.connect(t)
		test(t, c)
	})
}

// EachVirtual is like [Each], but runs the "kfake" subtest with [Virtual].
func EachVirtual(t *testing.T, config Config, test func(*testing.T, *Cluster)) {
	t.Helper()
	t.Run("kfake", func(t *testing.T) { Virtual(t, config, test) })
	t.Run("kafka", func(t *testing.T) { test(t, Real(t, config)) })
}
