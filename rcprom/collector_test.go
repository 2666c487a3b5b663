package rcprom_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/plugin/kprom"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rckgo"
	"example.com/readcommitted/rcprom"
)

const delivered = `records_delivered_total{topic="t"}`

func TestHeldBackRisesAndFalls(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
		topic := cluster.Topic(t, kafkatest.TopicConfig{})
		gauge := func(name string) string { return fmt.Sprintf(`partition_%s{partition="0",topic=%q}`, name, topic) }
		held, readable := gauge("held_back_records"), gauge("readable_lag_records")
		c := newConsumer(t, cluster, kgo.ConsumeTopics(topic), rcconsumer.BlockedAfter(0))
		registry := register(c)
		scrape := overHTTP(t, cluster, registry)
		scrape.await(t, samples{held: 0, readable: 0})

		producer := newProducer(t, cluster)
		producer.Produce(t, topic, 0, kafkatest.Values("a", "b", "c"))
		scrape.await(t, samples{held: 3, readable: 0})
		cluster.Produce(t, topic, 0, kafkatest.Values("d", "e"))
		got := scrape.await(t, samples{
			held: 5, readable: 0, gauge("last_stable_offset"): 0, gauge("high_watermark"): 5,
			`health_cause_resources{cause="blocked_by_transaction"}`: 1, "ready": 1, "live": 1,
		})
		require.Positive(t, got[gauge("held_back_seconds")])
		require.Positive(t, got[`health_cause_age_seconds{cause="blocked_by_transaction"}`])

		producer.Commit(t)
		got = scrape.await(t, samples{held: 0, readable: 6, gauge("held_back_seconds"): 0, gauge("position"): 0, "buffered_records": 5})
		require.Empty(t, got.containing("blocked_by_transaction"))
		read(t, c, 5)

		for range 2 {
			producer.Produce(t, topic, 0, kafkatest.Values("x", "y"))
			producer.Abort(t)
		}
		label := fmt.Sprintf(`topic=%q}`, topic)
		got = scrape.await(t, samples{
			held: 0, readable: 0, gauge("position"): 12, "buffered_records": 0,
			"records_delivered_total{" + label: 5, "records_aborted_total{" + label: 4,
			`txn_markers_total{result="commit",` + label: 1, `txn_markers_total{result="abort",` + label: 2,
			`marker_waits_expired_total{` + label: 0,
			`outcomes_found_total{` + label:       0,
			`anomalies_total{rule="leaked"}`:      0,
		})
		require.EqualValues(t, c.Stats()[topic][0].DeliveredBytes, got["bytes_delivered_total{"+label])
		require.Positive(t, got["poll_last_success_timestamp_seconds"])
		problems, err := testutil.GatherAndLint(registry)
		require.NoError(t, err)
		require.Empty(t, problems)
	})
}

func TestUnknownValuesAreAbsent(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		assigned := make(chan struct{})
		c := newConsumer(t, cluster, kgo.ConsumeTopics("t"), kgo.ConsumerGroup("g"),
			rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
				close(assigned)
				time.Sleep(time.Second)
			}))
		<-assigned
		require.Len(t, c.Lag(), 2)
		scrape := inProcess(t, register(c))
		require.Subset(t, scrape(), samples{delivered: 0})
		require.Empty(t, scrape().containing("partition_"))
		require.Empty(t, scrape().containing("poll_last"))
		require.Empty(t, inProcess(t, register(c, rcprom.WithoutPartitionLabels()))().containing("partition_"))
	})
}

// CaughtUp is false until the next response, which must not leave a gap in a graph.
func TestReadableLagAfterLongPause(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		const readable = `partition_readable_lag_records{partition="0",topic="t"}`
		c := newConsumer(t, cluster, kgo.ConsumeTopics("t"))
		scrape := inProcess(t, register(c))
		scrape.await(t, samples{readable: 0})

		c.PauseFetchTopics("t")
		time.Sleep(2 * time.Minute) // virtual
		c.ResumeFetchTopics("t")
		require.Subset(t, scrape(), samples{readable: 0})
	})
}

func TestCountersSurviveRebalancesAndClose(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		member := func() *rcconsumer.Consumer {
			return newConsumer(t, cluster, kgo.ConsumeTopics("t"), kgo.ConsumerGroup("g"))
		}
		c := member()
		deliverFour := func() {
			cluster.Produce(t, "t", 0, kafkatest.Values("a", "b"))
			cluster.Produce(t, "t", 1, kafkatest.Values("c", "d"))
			read(t, c, 4)
			require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		}
		scrape := inProcess(t, register(c))
		deliverFour()

		other := member()
		kafkatest.Wait(t, "the rebalance", func(context.Context) (string, bool) { return "", len(other.Lag()) == 1 })
		require.Subset(t, scrape(), samples{delivered: 4})
		require.Len(t, scrape().containing("partition_position"), 1)

		other.Close()
		deliverFour()
		require.Subset(t, scrape(), samples{delivered: 8, `partition_committed_offset{partition="1",topic="t"}`: 4})
		deliverFour()
		c.Close()
		require.Subset(t, scrape(), samples{delivered: 12})
	})
}

func TestScrapeDuringRevocation(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		var during samples
		c := newConsumer(t, cluster, kgo.ConsumeTopics("t"), kgo.ConsumerGroup("g"), kgo.BlockRebalanceOnPoll(),
			rcconsumer.OnPartitionsRevoked(func(_ context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				during = inProcess(t, register(c))()
			}))
		cluster.Produce(t, "t", 0, kafkatest.Values("a"))
		read(t, c, 1)
		var leaving sync.WaitGroup
		leaving.Go(c.LeaveGroup)
		time.Sleep(time.Second)
		require.Subset(t, inProcess(t, register(c))(), samples{delivered: 1, "ready": 0}, "the rebalance is waiting")
		c.AllowRebalance()
		leaving.Wait()
		require.Subset(t, during, samples{delivered: 1})
		require.Empty(t, during.containing("partition_"))
	})
}

func TestScrapeAfterClose(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		c := newConsumer(t, cluster, kgo.ConsumeTopics("t"))
		cluster.Produce(t, "t", 0, kafkatest.Values("a", "b"))
		read(t, c, 1)
		c.Close()
		got := inProcess(t, register(c))()
		require.Subset(t, got, samples{delivered: 1, "ready": 0, "live": 0, "buffered_records": 0, "buffered_bytes": 0})
		require.Contains(t, got, `health_cause_age_seconds{cause="closed"}`)
		require.Empty(t, got.containing("partition_"))
	})
}

type requestCounter struct{ atomic.Int64 }

func (n *requestCounter) OnBrokerWrite(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	n.Add(1)
}

func TestScrapeSendsNoRequest(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		var requests requestCounter
		c := newConsumer(t, cluster, kgo.ConsumeTopics("t"), kgo.ConsumerGroup("g"), kgo.WithHooks(&requests))
		time.Sleep(10 * time.Second)
		synctest.Wait()
		before, began := requests.Load(), time.Now()
		require.Subset(t, inProcess(t, register(c))(), samples{"ready": 1})
		synctest.Wait()
		require.Equal(t, before, requests.Load())
		require.Zero(t, time.Since(began))
	})
}

func TestWithoutPartitionLabels(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		c := newConsumer(t, cluster, kgo.ConsumeTopics("t"))
		cluster.Produce(t, "t", 0, kafkatest.Values("a"))
		cluster.Produce(t, "t", 1, kafkatest.Values("b", "c"))
		time.Sleep(time.Minute)
		for p := range int32(2) {
			newProducer(t, cluster).Produce(t, "t", p, kafkatest.Values("x", "y"))
			time.Sleep(10 * time.Second)
		}
		synctest.Wait()
		each := inProcess(t, register(c))()
		of := func(name string, p int) float64 {
			return each[fmt.Sprintf(`partition_%s{partition="%d",topic="t"}`, name, p)]
		}
		require.InDelta(t, 80, of("stable_offset_age_seconds", 0), 5)
		require.InDelta(t, 20, of("held_back_seconds", 0), 5, "the idle minute does not count")
		const sampled = "offset_sampled_timestamp_seconds"
		require.InDelta(t, time.Now().Unix(), of(sampled, 0), 5)
		require.Equal(t, samples{
			`partition_readable_lag_records{partition="",topic="t"}`: 3,
			`partition_held_back_records{partition="",topic="t"}`:    4,
			`partition_missing_marker{partition="",topic="t"}`:       0,
			`partition_held_back_seconds{partition="",topic="t"}`:    of("held_back_seconds", 0),
			`partition_` + sampled + `{partition="",topic="t"}`:      min(of(sampled, 0), of(sampled, 1)),
		}, inProcess(t, register(c, rcprom.WithoutPartitionLabels()))().containing("partition_"))
	})
}

func TestRckgoClientSharesNamespaceWithKprom(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		registry := prometheus.NewPedanticRegistry()
		hooks := rckgo.WithHooks(kprom.NewMetrics("app", kprom.Registry(registry)))
		client, err := rckgo.NewClient(append(cluster.Options(), rckgo.ConsumeTopics("t"), hooks)...)
		require.NoError(t, err)
		defer client.Close()
		registry.MustRegister(rcprom.NewCollector(client, rcprom.Namespace("app")))
		cluster.Produce(t, "t", 0, kafkatest.Values("a", "b"))
		got := inProcess(t, registry).await(t, samples{"app_buffered_records": 2, "app_buffered_fetch_records_total": 0})
		require.Greater(t, got["app_buffered_bytes"], 60.0, "at least a batch header")
	})
}

func TestConsumersShareRegistry(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		named := func(name string) rcprom.Option { return rcprom.ConstLabels(prometheus.Labels{"consumer": name}) }
		a, b := newConsumer(t, cluster, kgo.ConsumeTopics("t")), newConsumer(t, cluster, kgo.ConsumeTopics("t"))
		registry := register(a, named("a"))
		require.ErrorAs(t, registry.Register(rcprom.NewCollector(b, named("a"))), new(prometheus.AlreadyRegisteredError))
		registry.MustRegister(rcprom.NewCollector(b, named("b"), rcprom.WithoutPartitionLabels()))
		cluster.Produce(t, "t", 0, kafkatest.Values("a", "b"))
		read(t, a, 1)
		inProcess(t, registry).await(t, samples{
			`partition_readable_lag_records{consumer="a",partition="0",topic="t"}`: 1,
			`partition_readable_lag_records{consumer="b",partition="",topic="t"}`:  2,
		})
	})
}

func TestInvalidArgumentsFailRegistration(t *testing.T) {
	virtual(t, func(t *testing.T, cluster *kafkatest.Cluster) {
		c := newConsumer(t, cluster)
		for want, collector := range map[string]prometheus.Collector{
			"consumer is nil":         rcprom.NewCollector(nil),
			"duplicate label":         rcprom.NewCollector(c, rcprom.ConstLabels(prometheus.Labels{"topic": "t"})),
			"not a valid metric name": rcprom.NewCollector(c, rcprom.Namespace("\xff")),
		} {
			require.ErrorContains(t, prometheus.NewRegistry().Register(collector), want)
		}
	})
}

func TestMissingMarkerNamesItsPartition(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
		topic := cluster.Topic(t, kafkatest.TopicConfig{})
		gauge := fmt.Sprintf(`partition_missing_marker{partition="0",topic=%q}`, topic)
		appendToLog := cluster.ForgeLog(t, topic, nil)
		scrape := overHTTP(t, cluster, register(newConsumer(t, cluster, kgo.ConsumeTopics(topic))))
		scrape.await(t, samples{gauge: 0})
		appendToLog(batchtest.Data(0, 0).Txn(7), batchtest.Data(1, 1).Txn(7).Epoch(1), batchtest.Commit(2, 7).Epoch(2))
		scrape.await(t, samples{gauge: 1, "live": 1})
	})
}
