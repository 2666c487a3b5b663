package rckgo_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	kgo "example.com/readcommitted/rckgo"
)

func TestClientDropsAnUnlistedTransaction(t *testing.T) {
	cluster := kafkatest.Fake(t, kafkatest.Config{})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	cluster.ForgeLog(t, topic, nil, batchtest.Data(0, 0).Txn(7), batchtest.Abort(1, 7), batchtest.Data(2, 2))
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	firstOffset := func(opts ...kgo.Opt) int64 {
		cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(cluster.Addrs()...), kgo.ConsumeTopics(topic))...)
		require.NoError(t, err)
		defer cl.Close()
		fetches := cl.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		return fetches.Records()[0].Offset
	}
	require.EqualValues(t, 0, firstOffset(rcconsumer.TrustAbortedList()), "the control leaks")
	require.EqualValues(t, 2, firstOffset())
}
