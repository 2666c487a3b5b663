package rckgo_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	kgo "example.com/readcommitted/rckgo"
)

// The broker's list omits the aborted transaction at offset 0, so kgo's session would return it.
func TestSessionDropsAnUnlistedTransaction(t *testing.T) {
	cluster := kafkatest.Fake(t, kafkatest.Config{})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	cluster.ForgeLog(t, topic, nil, batchtest.Data(0, 0).Txn(7), batchtest.Abort(1, 7), batchtest.Data(2, 2))
	var assignedTo atomic.Pointer[kgo.Client]
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(cluster.Addrs()...), kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), kgo.TransactionalID("s"),
		kgo.OnPartitionsAssigned(func(_ context.Context, cl *kgo.Client, _ map[string][]int32) { assignedTo.Store(cl) }),
	)
	require.NoError(t, err)
	defer session.Close()

	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	fetches := session.PollFetches(ctx)
	require.NoError(t, fetches.Err())
	require.EqualValues(t, 2, fetches.Records()[0].Offset)
	require.Same(t, session.Client(), assignedTo.Load())
}
