package rckgo_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/testkit/kafkatest"
	kgo "example.com/readcommitted/rckgo"
)

// Producing and sending requests start no consumer goroutines. Adding a topic
// does.
func TestConsumerStartsLazily(t *testing.T) {
	cluster := kafkatest.Fake(t, kafkatest.Config{})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	cl, err := kgo.NewClient(kgo.SeedBrokers(cluster.Addrs()...), kgo.DefaultProduceTopic(topic), kgo.TransactionalID(topic))
	require.NoError(t, err)
	defer cl.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		require.NoError(t, cl.BeginTransaction())
		promise := kgo.AbortingFirstErrPromise(cl)
		cl.Produce(t.Context(), kgo.StringRecord(fmt.Sprint(end)), promise.Promise())
		require.NoError(t, promise.Err())
		require.NoError(t, cl.EndTransaction(t.Context(), end))
	}
	resp, err := cl.Request(t.Context(), kmsg.NewPtrMetadataRequest())
	require.NoError(t, err)
	require.NotEmpty(t, resp.(*kmsg.MetadataResponse).Topics)
	require.Empty(t, consumerGoroutines())

	cl.AddConsumeTopics(topic)
	var values []string
	for len(values) < 2 {
		fetches := cl.PollFetches(t.Context())
		require.NoError(t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	require.Equal(t, []string{"true", "true"}, values, "aborted records are not returned")
	require.NotEmpty(t, consumerGoroutines())
	cl.Close()
	require.Empty(t, consumerGoroutines(), "Close waits for the consumer's goroutines")
}

func TestAbortingPromiseAbortsBufferedRecords(t *testing.T) {
	cluster := kafkatest.Fake(t, kafkatest.Config{})
	cl, err := kgo.NewClient(kgo.SeedBrokers(cluster.Addrs()...), kgo.MaxBufferedRecords(1), kgo.ManualFlushing(),
		kgo.DefaultProduceTopic(cluster.Topic(t, kafkatest.TopicConfig{})))
	require.NoError(t, err)
	defer cl.Close()
	promise, bufferedErr := kgo.AbortingFirstErrPromise(cl), make(chan error, 1)
	cl.TryProduce(t.Context(), kgo.StringRecord("waits for Flush"), func(_ *kgo.Record, err error) { bufferedErr <- err })
	cl.TryProduce(t.Context(), kgo.StringRecord("overflows the buffer"), promise.Promise())
	require.ErrorIs(t, promise.Err(), kgo.ErrMaxBuffered)
	require.ErrorIs(t, <-bufferedErr, kgo.ErrAborting)
}

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, kafkatest.LeakOptions()...)
}

// consumerGoroutines returns the stacks of the goroutines that package rcconsumer
// started. It omits one that has only its wrapper left: that has told Close that
// it is done, and the scheduler decides when it exits.
func consumerGoroutines() (working []string) {
	stacks := make([]byte, 1<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		const frame = "\nexample.com/readcommitted/rcconsumer"
		frames, creator, _ := strings.Cut(stack, "\ncreated by ")
		if strings.HasPrefix("\n"+creator, frame) && strings.Count(frames, frame) > strings.Count(frames, ".spawn.func1") {
			working = append(working, stack)
		}
	}
	return working
}
