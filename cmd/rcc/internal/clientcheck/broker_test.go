package clientcheck

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/clientcase"
)

func TestReplayedFetch(t *testing.T) {
	c := clientcase.Find("cut")
	recording, err := c.Recording()
	require.NoError(t, err)
	b, err := startBroker(t.Context(), c, recording)
	require.NoError(t, err)
	defer b.close()
	client, err := kgo.NewClient(kgo.SeedBrokers(b.address()))
	require.NoError(t, err)
	defer client.Close()
	log := recording.Partitions[0].Phases[0]
	for name, test := range map[string]struct {
		partition int32
		offset    int64
		maxBytes  int32
		bytes     int
		err       error
	}{
		"is cut at the broker's limit": {maxBytes: 50 << 20, bytes: maxResponseBytes},
		"is cut at the client's limit": {maxBytes: 1000, bytes: 1000},
		"has a whole first batch":      {offset: 1, maxBytes: -1, bytes: len(log.Batches[1])},
		"is empty at the end":          {offset: log.HighWatermark, maxBytes: 1000},
		"fails beyond the end":         {offset: log.HighWatermark + 1, err: kerr.OffsetOutOfRange},
		"fails before the start":       {offset: -1, err: kerr.OffsetOutOfRange},
		"fails in another partition":   {partition: 1, err: kerr.UnknownTopicOrPartition},
	} {
		t.Run(name, func(t *testing.T) {
			req := kmsg.NewPtrFetchRequest()
			req.IsolationLevel = 1
			req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: b.topicID, Partitions: []kmsg.FetchRequestTopicPartition{
				{Partition: test.partition, FetchOffset: test.offset, PartitionMaxBytes: test.maxBytes},
			}}}
			resp, err := req.RequestWith(t.Context(), client.SeedBrokers()[0])
			require.NoError(t, err)
			p := resp.Topics[0].Partitions[0]
			require.ErrorIs(t, kerr.ErrorForCode(p.ErrorCode), test.err)
			require.Len(t, p.RecordBatches, test.bytes)
		})
	}
}

func TestCloseDuringLongPollsLeavesNoGoroutine(t *testing.T) {
	const clients = 8
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	c := clientcase.Find("abort")
	recording, err := c.Recording()
	require.NoError(t, err)
	b, err := startBroker(t.Context(), c, recording)
	require.NoError(t, err)
	var polling sync.WaitGroup
	defer polling.Wait()
	defer b.close()
	began := time.Now()
	for range clients {
		client, err := kgo.NewClient(kgo.SeedBrokers(b.address()))
		require.NoError(t, err)
		polling.Go(func() { pollAtEnd(t.Context(), client, b) })
	}
	require.Eventually(t, func() bool { return b.observe().partitions[0].waits >= 3*clients }, time.Minute, time.Millisecond)
	require.GreaterOrEqual(t, time.Since(began), 2*maxLongPoll, "an empty response waits")
}

// pollAtEnd fetches until the broker is gone.
func pollAtEnd(ctx context.Context, client *kgo.Client, b *broker) {
	defer client.Close()
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 500
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: b.topicID, Partitions: []kmsg.FetchRequestTopicPartition{
		{FetchOffset: b.recording.Partitions[0].Phases[0].HighWatermark},
	}}}
	for {
		if _, err := req.RequestWith(ctx, client.SeedBrokers()[0]); err != nil {
			return
		}
	}
}
