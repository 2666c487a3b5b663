package apitest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestTransactionalReadsMatchKgo(t *testing.T) {
	rctest.WithEnv(t, 2, 3, func(t *testing.T, env *rctest.Env) {
		for i := range 12 {
			end := env.BeginTxn(rctest.Topic, int32(i%3), fmt.Sprintf("%d-0", i), fmt.Sprintf("%d-1", i))
			env.Produce(rctest.Topic, int32(i%3), fmt.Sprintf("%d-plain", i))
			end(i%2 == 0)
		}
		values := func(c rctest.Poller) map[int32][]string {
			got := make(map[int32][]string)
			for total := 0; total < 24; {
				fs := c.PollFetches(t.Context())
				require.NoError(t, fs.Err())
				fs.EachRecord(func(r *kgo.Record) {
					got[r.Partition] = append(got[r.Partition], fmt.Sprintf("%d %s", r.Offset, r.Value))
					total++
				})
			}
			return got
		}
		ref := values(env.KgoClient(kgo.ConsumeTopics(rctest.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted())))
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		require.Equal(t, ref, values(c))
		for p := range int32(3) {
			var pos rcconsumer.Position
			rctest.Eventually(t, "the consumer to catch up", func() bool { pos, _ = c.Position(rctest.Topic, p); return pos.CaughtUp() })
			require.Equal(t, int64(16), pos.Next, "the position must pass the markers")
			stats := c.Stats()[rctest.Topic][p]
			require.Equal(t, []int64{8, 2, 4, 4, 0}, []int64{
				stats.DeliveredRecords, stats.AbortedBatches, stats.AbortedRecords, stats.ControlBatches, stats.Anomalies,
			})
		}
	})
}

func TestConsumerCanProduceAndSendRequests(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.DefaultProduceTopic(rctest.Topic))
		require.NoError(t, c.ProduceSync(t.Context(), kgo.StringRecord("a")).FirstErr())
		failed := make(chan error, 1)
		c.Produce(t.Context(), kgo.StringRecord("b"), func(_ *kgo.Record, err error) { failed <- err })
		require.NoError(t, c.Flush(t.Context()))
		require.NoError(t, <-failed)
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))
		resp, err := c.Request(t.Context(), kmsg.NewPtrMetadataRequest())
		require.NoError(t, err)
		require.Len(t, resp.(*kmsg.MetadataResponse).Topics, 1)
	})
}

func TestPartitionLeader(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {1: kgo.NewOffset().AtStart()}}), kgo.DefaultProduceTopic(rctest.Topic))
		env.Produce(rctest.Topic, 1, "a")
		rctest.Read(t, c, 1)
		leader, epoch, err := c.PartitionLeader(rctest.Topic, 1)
		require.NoError(t, err)
		require.Equal(t, int32(1), leader)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 1, 0))
		c.ForceMetadataRefresh()
		rctest.Eventually(t, "the new leader", func() bool {
			newLeader, newer, err := c.PartitionLeader(rctest.Topic, 1)
			return err == nil && newLeader == 0 && newer > epoch
		})
		leader, epoch, err = c.PartitionLeader(rctest.Topic, 0)
		require.NoError(t, err)
		require.Equal(t, []int32{-1, -1}, []int32{leader, epoch}, "the leader of an unused partition is unknown")
		require.NoError(t, c.ProduceSync(t.Context(), kgo.StringRecord("b")).FirstErr())
		leader, _, err = c.PartitionLeader(rctest.Topic, 0)
		require.NoError(t, err)
		require.Zero(t, leader, "producing makes the leader known")
	})
}

// producerAPI is the API used by a program that only produces and sends admin
// requests.
type producerAPI interface {
	ProduceSync(context.Context, ...*kgo.Record) kgo.ProduceResults
	Request(context.Context, kmsg.Request) (kmsg.Response, error)
	BeginTransaction() error
	EndTransaction(context.Context, kgo.TransactionEndTry) error
	Close()
}

// produceThenIdle commits three transactions, requests metadata, idles for an
// hour and closes cl.
func produceThenIdle(t *testing.T, cl producerAPI) {
	for range 3 {
		require.NoError(t, cl.BeginTransaction())
		require.NoError(t, cl.ProduceSync(t.Context(), kgo.StringRecord("a")).FirstErr())
		require.NoError(t, cl.EndTransaction(t.Context(), kgo.TryCommit))
	}
	resp, err := cl.Request(t.Context(), kmsg.NewPtrMetadataRequest())
	require.NoError(t, err)
	require.Len(t, resp.(*kmsg.MetadataResponse).Topics, 1)
	time.Sleep(time.Hour)
	cl.Close()
}

// Without a subscription, a Consumer sends exactly the same requests as a
// kgo.Client.
func TestUnsubscribedConsumerSendsNoExtraRequests(t *testing.T) {
	t.Parallel()
	var ref, ours map[int16]int
	opts := func(h *rctest.CountingHook) []kgo.Opt {
		return []kgo.Opt{kgo.TransactionalID("x"), kgo.DefaultProduceTopic(rctest.Topic), kgo.WithHooks(h)}
	}
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		hook := &rctest.CountingHook{}
		produceThenIdle(t, env.KgoClient(opts(hook)...))
		ref = hook.Written
	})
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		hook := &rctest.CountingHook{}
		produceThenIdle(t, env.Consumer(opts(hook)...))
		ours = hook.Written
	})
	require.NotZero(t, ref[int16(kmsg.Metadata)])
	require.NotZero(t, ref[int16(kmsg.EndTxn)])
	require.Equal(t, ref, ours)
}

func TestPollsWaitForTheFirstSubscription(t *testing.T) {
	for name, add := range map[string]func(*rcconsumer.Consumer){
		"topics": func(c *rcconsumer.Consumer) { c.AddConsumeTopics(rctest.Topic) },
		"partitions": func(c *rcconsumer.Consumer) {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: kgo.NewOffset().AtStart()}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				c := env.Consumer()
				require.Empty(t, c.PollFetches(rctest.NoWait))
				rctest.RequireEmptyPoll(t, c, time.Minute)
				c.ForceMetadataRefresh()
				c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}})
				c.PurgeTopicsFromConsuming(rctest.Topic)
				c.PauseFetchTopics("other")
				c.AddConsumeTopics()
				c.AddConsumePartitions(nil)
				c.UpdateFetchMaxBytes(1000, 1000)
				require.Zero(t, env.FetchCount()+env.ListOffsetsCount())
				got := make(chan []int64)
				go func() { got <- rctest.Offsets(rctest.Poll(c, rctest.Timeout)) }()
				synctest.Wait() // until the poll blocks
				add(c)
				require.Equal(t, []int64{0}, <-got)
				require.NotZero(t, env.FetchCount())
			})
		})
	}
}

func TestConcurrentSubscribeAndClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		for range 50 {
			c := env.Consumer()
			var wg sync.WaitGroup
			for range 3 {
				wg.Go(func() { c.AddConsumeTopics(rctest.Topic) })
				wg.Go(func() {
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: kgo.NewOffset().AtStart()}})
				})
			}
			wg.Go(func() { rctest.Poll(c, time.Second) })
			wg.Go(c.Close)
			wg.Wait()
			require.True(t, c.PollFetches(rctest.NoWait).IsClientClosed())
			c.AddConsumeTopics(rctest.Topic)
		}
	})
}
