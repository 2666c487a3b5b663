package clientcheck

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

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
