package systemtest

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// polledConsumer returns a consumer with a background poll loop.
func polledConsumer(t *testing.T, c *kafkatest.Cluster, opts ...kgo.Opt) *rcconsumer.Consumer {
	t.Helper()
	consumer := rctest.NewConsumer(t, c, opts...)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			consumer.PollFetches(ctx)
		}
	}()
	t.Cleanup(func() { cancel(); <-done })
	return consumer
}

// waitForHealth waits until the consumer's Health satisfies wanted.
func waitForHealth(t *testing.T, c *rcconsumer.Consumer, desc string, wanted func(rcconsumer.Health) bool) (h rcconsumer.Health) {
	t.Helper()
	kafkatest.Wait(t, desc, func(context.Context) (string, bool) {
		h = c.Health()
		rctest.CheckHealth(t, h)
		return fmt.Sprintf("%+v", h), wanted(h)
	})
	return h
}

func isHealthy(h rcconsumer.Health) bool { return h.Ready && h.Live && len(h.Reasons) == 0 }

// logHealthz logs the response to a readiness probe.
func logHealthz(t *testing.T, c *rcconsumer.Consumer, desc string) {
	t.Helper()
	r := rctest.ProbeHealthz(c, http.MethodGet, "")
	t.Logf("%s: %d %s", desc, r.StatusCode, rctest.BodyOf(t, r))
}

// A cluster outage fails readiness but not liveness.
func TestRealHealthDuringClusterOutage(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{Control: true})
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{Partitions: 2})
	direct := polledConsumer(t, cluster, kgo.ConsumeTopics(l.topic))
	member := polledConsumer(t, cluster, kgo.ConsumeTopics(l.topic), kgo.ConsumerGroup(kafkatest.Name(t)))
	node := cluster.Local().Node(0)
	unreachable := func(h rcconsumer.Health) bool {
		require.True(t, h.Live)
		_, ok := rctest.FindReason(h, rcconsumer.CauseUnreachable)
		return ok
	}
	for _, strategy := range []struct {
		name        string
		leave, back func() error
	}{
		{"stopped", func() error { return node.Stop(t.Context()) }, func() error { return node.Start(t.Context()) }},
		{"paused", node.Pause, node.Continue},
	} {
		waitForHealth(t, direct, "health", isHealthy)
		waitForHealth(t, member, "a healthy group member", isHealthy)
		require.NoError(t, strategy.leave())
		for _, c := range []*rcconsumer.Consumer{direct, member} {
			h := waitForHealth(t, c, "an outage", unreachable)
			require.False(t, h.Ready)
			logHealthz(t, c, strategy.name)
		}
		require.NoError(t, strategy.back())
		waitForHealth(t, direct, "health", isHealthy)
		waitForHealth(t, member, "a healthy group member", isHealthy)
	}
}

func TestRealHealthWithOpenTransaction(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{})
	topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: 1})
	c := polledConsumer(t, cluster, kgo.ConsumeTopics(topic), rcconsumer.BlockedAfter(3*time.Second))
	waitForHealth(t, c, "health", isHealthy)
	p := cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	p.Produce(t, topic, 0, kafkatest.Values("open"))
	opened := time.Now()
	cluster.Produce(t, topic, 0, kafkatest.Values("withheld"))
	h := waitForHealth(t, c, "a blocked partition", func(h rcconsumer.Health) bool {
		require.True(t, h.Ready && h.Live)
		_, ok := rctest.FindReason(h, rcconsumer.CauseBlocked)
		return ok
	})
	r, _ := rctest.FindReason(h, rcconsumer.CauseBlocked)
	require.GreaterOrEqual(t, r.Age, 3*time.Second)
	require.WithinDuration(t, opened, r.Since, 3*time.Second)
	require.Contains(t, r.Text, fmt.Sprintf("blocked by an open transaction: %s/0 (last stable offset 0, high watermark 2); since ", topic))
	logHealthz(t, c, "an open transaction")
	p.Commit(t)
	waitForHealth(t, c, "health", isHealthy)
}

// Health reports a dead coordinator, but the consumer stays ready and live.
func TestRealHealthDuringCoordinatorOutage(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true})
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{Partitions: 6, Replication: 3})
	group := kafkatest.Name(t)
	c := polledConsumer(t, cluster, kgo.ConsumeTopics(l.topic), kgo.ConsumerGroup(group))
	waitForHealth(t, c, "health", isHealthy)
	coordinators := cluster.Admin().FindGroupCoordinators(t.Context(), group)
	require.NoError(t, coordinators.Error())
	id := coordinators[group].NodeID
	node := cluster.Local().Node(int(id) - 1)
	require.NoError(t, node.Kill())
	h := waitForHealth(t, c, "Health to report a reason", func(h rcconsumer.Health) bool {
		require.True(t, h.Ready && h.Live, "%q", h.Reasons)
		r, ok := rctest.FindReason(h, rcconsumer.CauseBroker)
		return ok && r.Age > time.Second
	})
	r, _ := rctest.FindReason(h, rcconsumer.CauseBroker)
	require.Contains(t, r.Text, fmt.Sprintf("broker %d", id))
	logHealthz(t, c, "the coordinator was killed")
	waitForHealth(t, c, "failover to the other brokers", func(h rcconsumer.Health) bool {
		require.True(t, h.Ready && h.Live, "%q", h.Reasons)
		return len(h.Reasons) == 0
	})
	require.NoError(t, node.Start(t.Context()))
	waitForHealth(t, c, "health", isHealthy)
}
