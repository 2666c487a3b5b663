package rcconsumer_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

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
	opts := func(h *countingHook) []kgo.Opt {
		return []kgo.Opt{kgo.TransactionalID("x"), kgo.DefaultProduceTopic(topic), kgo.WithHooks(h)}
	}
	withSerialEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		hook := &countingHook{written: make(map[int16]int)}
		produceThenIdle(t, env.kgoClient(opts(hook)...))
		ref = hook.written
	})
	withSerialEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		hook := &countingHook{written: make(map[int16]int)}
		produceThenIdle(t, env.consumer(opts(hook)...))
		ours = hook.written
	})
	require.NotZero(t, ref[int16(kmsg.Metadata)])
	require.NotZero(t, ref[int16(kmsg.EndTxn)])
	require.Equal(t, ref, ours)
}

func TestPollsWaitForTheFirstSubscription(t *testing.T) {
	for name, add := range map[string]func(*rcconsumer.Consumer){
		"topics": func(c *rcconsumer.Consumer) { c.AddConsumeTopics(topic) },
		"partitions": func(c *rcconsumer.Consumer) {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "a")
				c := env.consumer()
				require.Empty(t, c.PollFetches(noWait))
				requireEmptyPoll(t, c, time.Minute)
				c.ForceMetadataRefresh()
				c.RemoveConsumePartitions(map[string][]int32{topic: {0}})
				c.PurgeTopicsFromConsuming(topic)
				c.PauseFetchTopics("other")
				c.AddConsumeTopics()
				c.AddConsumePartitions(nil)
				c.UpdateFetchMaxBytes(1000, 1000)
				require.Zero(t, env.fetchCount()+env.listOffsetsCount())
				got := make(chan []int64)
				go func() { got <- offsets(poll(c, testTimeout)) }()
				synctest.Wait() // until the poll blocks
				add(c)
				require.Equal(t, []int64{0}, <-got)
				require.NotZero(t, env.fetchCount())
			})
		})
	}
}

func TestConcurrentSubscribeAndClose(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		for range 50 {
			c := env.consumer()
			var wg sync.WaitGroup
			for range 3 {
				wg.Go(func() { c.AddConsumeTopics(topic) })
				wg.Go(func() {
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}})
				})
			}
			wg.Go(func() { poll(c, time.Second) })
			wg.Go(c.Close)
			wg.Wait()
			require.True(t, c.PollFetches(noWait).IsClientClosed())
			c.AddConsumeTopics(topic)
		}
	})
}
