package kafkatest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/localkafka"
)

// startTimeout limits broker startup, including the jar download.
const startTimeout = 5 * time.Minute

// shared caches one cluster per configuration. Package localkafka stops the
// clusters when the test binary exits.
var shared = struct {
	mu       sync.Mutex
	clusters map[string]*sharedCluster
}{clusters: map[string]*sharedCluster{}}

type sharedCluster struct {
	start func() (*localkafka.Cluster, error)
}

func newLocal(t testing.TB, config Config) *Cluster {
	t.Helper()
	local := config.local()
	var cluster *localkafka.Cluster
	var err error
	if config.Control && !config.Private {
		// A parallel test would stop the brokers of another. Setenv panics in a parallel
		// test, and makes a later Parallel panic.
		t.Setenv("KAFKA_TEST", os.Getenv("KAFKA_TEST"))
	}
	attached := os.Getenv(localkafka.SharedVariable) != "" && config.isDefaultBroker()
	switch {
	case attached:
		cluster, err = attachShared()
	case config.Private:
		cluster, err = startLocal(local)
	default:
		cluster, err = sharedFor(local).start()
	}
	if errors.Is(err, localkafka.ErrNotInstalled) {
		t.Fatal(err) // print one line, without require's stack trace
	}
	require.NoError(t, err)
	if config.Private {
		t.Cleanup(func() {
			if err := cluster.Close(); err != nil {
				t.Errorf("close brokers: %v", err)
			}
		})
	}
	c := &Cluster{addrs: cluster.Addrs(), local: cluster, private: config.Private, attached: attached}
	if !config.Private {
		t.Cleanup(func() { c.restore(t) })
	}
	c.connect(t)
	return c
}

// isDefaultBroker reports whether the test can use the broker that outlasts its binary.
func (c Config) isDefaultBroker() bool {
	return !c.Control && !c.Private && reflect.DeepEqual(c.local(), Config{}.local())
}

var attachShared = sync.OnceValues(func() (*localkafka.Cluster, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	return localkafka.Attach(ctx, os.Getenv(localkafka.SharedVariable))
})

func startLocal(config localkafka.Config) (*localkafka.Cluster, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	return localkafka.Start(ctx, config)
}

func sharedFor(config localkafka.Config) *sharedCluster {
	key := fmt.Sprintf("%+v", config) // maps print in key order
	shared.mu.Lock()
	defer shared.mu.Unlock()
	s, ok := shared.clusters[key]
	if !ok {
		s = &sharedCluster{start: sync.OnceValues(func() (*localkafka.Cluster, error) { return startLocal(config) })}
		shared.clusters[key] = s
	}
	return s
}

// restore resumes or restarts the brokers of a shared cluster for the next test.
func (c *Cluster) restore(t testing.TB) {
	if c.local == nil || c.attached {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for _, n := range c.local.Nodes() {
		if err := n.Continue(); err != nil {
			t.Errorf("resume broker %d: %v", n.ID(), err)
		}
	}
	for _, n := range c.local.Nodes() {
		if n.Running() {
			continue
		}
		if err := n.Start(ctx); err != nil {
			t.Errorf("restart broker %d: %v", n.ID(), err)
		}
	}
}

func (c Config) local() localkafka.Config {
	version := c.Version
	if version == "" {
		version = os.Getenv("KAFKA_VERSION")
	}
	if version == "" {
		version = localkafka.DefaultVersion
	}
	return localkafka.Config{
		Version: version, Nodes: max(c.Nodes, 1), Racks: c.Racks, Settings: c.Settings, Listeners: c.listeners,
		NamedListeners: c.NamedListeners, TieredStorage: c.TieredStorage, CleanerRace: c.CleanerRace, TwoLogDirs: c.TwoLogDirs,
		CacheClasses: true,
	}
}

// syncTimeout is how long replicas may take to rejoin the ISR.
const syncTimeout = 3 * time.Minute

// Restart shuts a broker down cleanly and starts it again.
func (c *Cluster) Restart(t testing.TB, node *localkafka.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, node.Stop(ctx))
	require.NoError(t, node.Start(t.Context()))
}

// WaitInSync waits until every broker's metadata lists all brokers and a full
// ISR for every partition, including internal topics. Every topic must have a
// replica on every broker.
func (c *Cluster) WaitInSync(t testing.TB) {
	t.Helper()
	nodes := c.local.Nodes()
	for _, n := range nodes {
		WaitWithTimeout(t, syncTimeout, fmt.Sprintf("broker %d to report all replicas in sync", n.ID()), func(ctx context.Context) (string, bool) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			req := kmsg.NewPtrMetadataRequest() // null Topics requests all topics
			resp, err := c.client.Broker(int(n.ID())).Request(ctx, req)
			if err != nil {
				return err.Error(), false
			}
			missing := notInSync(resp.(*kmsg.MetadataResponse), len(nodes))
			return strings.Join(missing, ", "), len(missing) == 0
		})
	}
}

func notInSync(m *kmsg.MetadataResponse, nodes int) (missing []string) {
	if len(m.Brokers) != nodes {
		missing = append(missing, fmt.Sprintf("%d brokers", len(m.Brokers)))
	}
	for _, topic := range m.Topics {
		for _, p := range topic.Partitions {
			if p.ErrorCode != 0 || p.Leader < 0 || len(p.Replicas) != nodes || len(p.ISR) != nodes {
				missing = append(missing, fmt.Sprintf("%s/%d: leader %d, replicas %v, in sync %v, %v",
					*topic.Topic, p.Partition, p.Leader, p.Replicas, p.ISR, kerr.ErrorForCode(p.ErrorCode)))
			}
		}
	}
	return missing
}
