package programs

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

var serviceFor = flag.Duration("service-for", 25*time.Second, "minimum duration of the rolling restart; at least two brokers are restarted")

const (
	servicePartitions = 6
	serviceInstances  = 2 // per variant
	serviceNodes      = 3
)

// swapTest runs both variants of the ingest service side by side.
type swapTest struct {
	t              *testing.T
	sessionTimeout time.Duration // the groups' session timeout
	cluster        *kafkatest.Cluster
	topic          string
	seed           uint64
	began          time.Time
	load           *kafkatest.Load
	groups         []*serviceGroup
	restarts       int // broker restarts so far
}

// TestRealServiceSwap runs two ingest processes per variant under transactional
// load during a rolling broker restart. It also kills and restarts one process
// per variant. Both variants must ingest exactly the committed records, and the
// rckgo group must end with zero lag.
func TestRealServiceSwap(t *testing.T) {
	cluster := kafkatest.Real(t, kafkatest.Config{Nodes: serviceNodes, Control: true, Private: true})
	x := newSwapTest(t, cluster)
	for ; x.restarts < 2 || time.Since(x.began) < *serviceFor; x.restarts++ {
		round, node := x.restarts/serviceNodes, x.restarts%serviceNodes
		if node == 1 {
			x.kill(round % serviceInstances)
		}
		cluster.Restart(t, cluster.Local().Node(node))
		x.startKilled()
		cluster.WaitInSync(t)
		x.collect()
	}
	x.finish()
}

// TestServiceSwap is a short version of TestRealServiceSwap on kfake, without
// broker restarts.
func TestServiceSwap(t *testing.T) {
	x := newSwapTest(t, kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.GroupMinSessionTimeout(time.Second)}}))
	x.waitIngested("some records", 500)
	x.kill(0)
	x.startKilled()
	x.waitIngested("more records", 1000)
	x.finish()
}

func newSwapTest(t *testing.T, cluster *kafkatest.Cluster) *swapTest {
	t.Helper()
	x := &swapTest{t: t, sessionTimeout: 2 * time.Second, cluster: cluster, seed: testseed.Add(t, 1)}
	replicas, settings := int16(1), map[string]string{}
	if cluster.Local() != nil {
		x.sessionTimeout = 6 * time.Second // Kafka's default group.min.session.timeout.ms
		replicas = serviceNodes
		settings["min.insync.replicas"] = "2"
	}
	x.topic = cluster.Topic(t, kafkatest.TopicConfig{Partitions: servicePartitions, Replication: replicas, Config: settings})
	built := build(t, program{name: "ingest"})
	for _, v := range []variant{variantKgo, variantRckgo} {
		g := &serviceGroup{test: x, variant: v, binary: built.path(v, "ingest"), name: fmt.Sprintf("%s-%s", x.topic, v), dir: t.TempDir(), log: newGroupLog()}
		x.groups = append(x.groups, g)
		for n := range serviceInstances {
			g.start(n)
		}
	}
	x.began = time.Now()
	x.load = cluster.StartLoad(t, kafkatest.LoadConfig{
		Topic: x.topic, Partitions: servicePartitions, Transactional: 6, Plain: 2, Seed: x.seed, Padding: 2000, Pause: 150 * time.Millisecond,
	})
	return x
}

// kill sends SIGKILL to instance n of each variant.
func (x *swapTest) kill(n int) {
	for _, g := range x.groups {
		g.instances[n].kill()
	}
}

// startKilled replaces the killed processes.
func (x *swapTest) startKilled() {
	for _, g := range x.groups {
		for n, i := range g.instances {
			if i.killed {
				g.start(n)
			}
		}
	}
}

// collect reads new output from both groups.
func (x *swapTest) collect() {
	x.t.Helper()
	for _, g := range x.groups {
		g.collect()
	}
}

// waitIngested waits until each group has ingested at least n records.
func (x *swapTest) waitIngested(description string, n int) {
	x.t.Helper()
	kafkatest.Wait(x.t, description, func(context.Context) (string, bool) {
		x.collect()
		var counts []int
		enough := true
		for _, g := range x.groups {
			counts = append(counts, g.log.count)
			enough = enough && g.log.count >= n
		}
		return fmt.Sprint(counts), enough
	})
}

// finish stops the load, waits for the groups to catch up, shuts them down and
// verifies their output.
func (x *swapTest) finish() {
	ran := time.Since(x.began)
	x.load.Stop(x.t)
	ends := x.cluster.WaitEndOffsets(x.t, x.topic, servicePartitions)
	logs := x.cluster.ReadLog(x.t, x.topic, ends)
	comparison := x.load.Ledger().Compare(logs, func(int32, int64) string { return "in the run" })
	require.Empty(x.t, comparison.Violations, "the producers' ledger must agree with the log")
	expected := readCommitted(x.t, x.cluster, x.topic, logs)
	for _, g := range x.groups {
		g.waitIngested(expected)
	}
	x.groups[1].waitZeroLag(ends)
	var lines, findings []string
	for _, g := range x.groups {
		g.terminate()
		v := verify(g.log, expected)
		lines = append(lines, g.report(v, g.lag(ends), x.load.Ledger()))
		for _, l := range v.violations {
			findings = append(findings, fmt.Sprintf("%s: %s", g.variant, l))
		}
	}
	x.t.Logf("\n%s\n%s", x.summary(comparison, ran), strings.Join(lines, "\n"))
	require.Empty(x.t, findings)
	require.Zero(x.t, x.groups[1].lag(ends), "lag of rckgo's group")
	require.Equal(x.t, x.groups[0].log.offsets, x.groups[1].log.offsets, "kgo and rckgo must ingest the same offsets")
}
