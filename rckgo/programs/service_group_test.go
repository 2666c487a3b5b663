package programs

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// serviceGroup is a consumer group of ingest processes of one variant.
type serviceGroup struct {
	test      *swapTest
	variant   variant
	binary    string
	name      string // group ID
	dir       string // directory for output and log files
	instances []*instance
	started   []*instance // includes killed processes
	log       *groupLog
	events    map[string]int // number of log lines by message
	pauses    int            // partition pauses, as logged on graceful shutdown
}

// start starts a process and stores it in instances[n].
func (g *serviceGroup) start(n int) {
	g.test.t.Helper()
	i := startInstance(g.test.t, g.binary, fmt.Sprintf("%s-%d", g.variant, len(g.started)), g.dir,
		"-brokers", strings.Join(g.test.cluster.Addrs(), ","), "-topics", g.test.topic, "-group", g.name,
		"-session-timeout", g.test.sessionTimeout.String(), "-rebalance-timeout", "10s", "-commit-interval", "200ms", "-queue", "50", "-poll", "50", "-delay", "250ms")
	g.started = append(g.started, i)
	if n == len(g.instances) {
		g.instances = append(g.instances, i)
	} else {
		g.instances[n] = i
	}
}

// event is a line of a process's log.
type event struct {
	Message   string `json:"msg"`
	Partition int32  `json:"partition"`
	Session   int64  `json:"session"`
	Offset    int64  `json:"offset"`
	Pauses    int    `json:"pauses"`
}

// collect reads new output from all processes and fails if one has exited
// unexpectedly.
func (g *serviceGroup) collect() {
	g.test.t.Helper()
	for _, i := range g.started {
		require.True(g.test.t, !i.exited() || i.killed, "%s exited unexpectedly: %s", i.name, i.logTail())
		g.collectFrom(i)
	}
}

func (g *serviceGroup) collectFrom(i *instance) {
	g.test.t.Helper()
	for _, e := range decodeLines[event](g.test.t, &i.log) {
		if g.events == nil {
			g.events = map[string]int{}
		}
		g.events[e.Message]++
		g.pauses += e.Pauses
		if e.Message == "begin" {
			g.log.starts[sessionKey{i.name, e.Session}] = sessionStart{e.Partition, e.Offset}
		}
	}
	for _, l := range decodeLines[outputLine](g.test.t, &i.out) {
		key := sessionKey{i.name, l.Session}
		g.log.lines[key] = append(g.log.lines[key], l)
		g.log.count++
		if g.log.offsets[l.Partition] == nil {
			g.log.offsets[l.Partition] = map[int64]bool{}
		}
		g.log.offsets[l.Partition][l.Offset] = true
	}
}

func decodeLines[T any](t *testing.T, f *tail) (all []T) {
	t.Helper()
	lines, err := f.lines()
	require.NoError(t, err)
	for _, text := range lines {
		var v T
		require.NoError(t, json.Unmarshal([]byte(text), &v), "%s: %s", f.name, text)
		all = append(all, v)
	}
	return all
}

// waitIngested waits until the group has ingested every expected record.
func (g *serviceGroup) waitIngested(expected map[int32][]expectedRecord) {
	g.test.t.Helper()
	kafkatest.Wait(g.test.t, fmt.Sprintf("%s to ingest everything", g.variant), func(context.Context) (string, bool) {
		g.collect()
		for p, records := range expected {
			for _, r := range records {
				if !g.log.offsets[p][r.offset] {
					return fmt.Sprintf("partition %d offset %d is missing", p, r.offset), false
				}
			}
		}
		return "", true
	})
}

// waitZeroLag waits until the group has committed the end offsets.
func (g *serviceGroup) waitZeroLag(ends map[int32]int64) {
	g.test.t.Helper()
	kafkatest.Wait(g.test.t, fmt.Sprintf("%s's group to have no lag", g.variant), func(context.Context) (string, bool) {
		lag := g.lag(ends)
		return fmt.Sprint(lag), lag == 0
	})
}

// lag returns the group's total lag across all partitions.
func (g *serviceGroup) lag(ends map[int32]int64) (lag int64) {
	g.test.t.Helper()
	commits, err := g.test.cluster.Admin().FetchOffsets(g.test.t.Context(), g.name)
	require.NoError(g.test.t, err)
	for p, end := range ends {
		o, found := commits.Lookup(g.test.topic, p)
		require.True(g.test.t, found, "%s's group has no committed offset for partition %d", g.variant, p)
		require.NoError(g.test.t, o.Err)
		lag += end - o.At
	}
	return lag
}

// terminate shuts the processes down gracefully and collects their remaining
// output.
func (g *serviceGroup) terminate() {
	g.test.t.Helper()
	g.collect()
	for _, i := range g.instances {
		i.terminate(g.test.t)
	}
	for _, i := range g.instances {
		g.collectFrom(i)
	}
}

// readCommitted consumes a topic with kgo at read_committed and returns the
// records. It fails if they disagree with the transaction markers in logs.
func readCommitted(t *testing.T, c *kafkatest.Cluster, topic string, logs map[int32]*kafkatest.PartitionLog) map[int32][]expectedRecord {
	t.Helper()
	visible, total := map[int32][]int64{}, 0
	for p, log := range logs {
		for _, r := range log.Records {
			if r.Visible() {
				visible[p] = append(visible[p], r.Offset)
				total++
			}
		}
	}
	client := c.Client(t, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	expected, offsets := map[int32][]expectedRecord{}, map[int32][]int64{}
	for n := 0; n < total; {
		fetches := client.PollFetches(ctx)
		require.NoError(t, fetches.Err(), "read at read_committed")
		fetches.EachRecord(func(r *kgo.Record) {
			sum := sha256.Sum256(r.Value)
			expected[r.Partition] = append(expected[r.Partition], expectedRecord{r.Offset, string(r.Key), string(sum[:])})
			offsets[r.Partition] = append(offsets[r.Partition], r.Offset)
			n++
		})
	}
	require.Equal(t, visible, offsets, "kgo's read_committed offsets must agree with the markers")
	return expected
}
