package systemtest

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcfilter"
)

// filter reads partition 0 from start to end with rcfilter and its own Fetch requests.
func (l *expectedLog) filter(t *testing.T, start, end int64, maxBytes int32) (got []rctest.LogRecord) {
	t.Helper()
	topics, err := l.c.Admin().ListTopics(t.Context(), l.topic)
	require.NoError(t, err)
	topic := topics[l.topic]
	client := l.c.Client(t)
	defer client.Close()

	f := rcfilter.New(rcfilter.Config{Topic: l.topic, Offset: start})
	for deadline := time.Now().Add(kafkatest.Timeout); f.Position() < end; {
		require.True(t, time.Now().Before(deadline), "stalled at %d: %v", f.Position(), err)
		req, wanted := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
		req.MinBytes = 1
		req.MaxWaitMillis = 100
		wanted.PartitionMaxBytes = maxBytes
		wanted.FetchOffset, req.IsolationLevel = f.Next()
		req.Topics = []kmsg.FetchRequestTopic{{Topic: l.topic, TopicID: topic.ID, Partitions: []kmsg.FetchRequestTopicPartition{wanted}}}
		leader, sent := topic.Partitions[0].Leader, time.Now()
		resp, sendErr := req.RequestWith(t.Context(), client.Broker(int(leader)))
		require.NoError(t, sendErr)
		err = f.Apply(rcfilter.NewFetch(leader, req, resp, time.Since(sent)))
		if !errors.Is(err, rcfilter.ErrRetry) {
			require.NoError(t, err)
		}
		for r := range f.Records() {
			got = append(got, rctest.LogRecord{Offset: r.Offset, Value: string(r.Value)})
		}
	}
	return got
}

// filterLimits are sizes of a response: one batch, a few, and kgo's default.
var filterLimits = []int32{1, 100_000, 1 << 20}
