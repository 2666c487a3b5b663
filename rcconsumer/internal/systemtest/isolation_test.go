package systemtest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// committingClient is implemented by kgo.Client and Consumer.
type committingClient interface {
	rctest.Poller
	CommitUncommittedOffsets(context.Context) error
}

func TestRealForbiddenTopicDoesNotStopCommitsByName(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	run := func(t *testing.T, connect func([]kgo.Opt) committingClient) {
		allowed, forbidden := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
		user, group := c.User(t), kafkatest.Name(t)
		c.Grant(t, user.Name, topicRead(allowed, group), topicRead(forbidden, group), groupRead("", group))
		c.Produce(t, forbidden, 0, kafkatest.Values("uncommitted"))
		client := connect(listenerOpts(c, kafkatest.SASL, kgo.SASL(user.SHA256()), kgo.MaxVersions(kversion.V3_9_0()),
			kgo.ConsumerGroup(group), kgo.ConsumeTopics(allowed, forbidden), kgo.DisableAutoCommit()))
		rctest.CollectRecords(t, client, 1)

		c.Revoke(t, user.Name, topicRead(forbidden, group))
		rctest.Eventually(t, "the error", func() bool { return len(formatPollErrors(rctest.Poll(client, time.Second), forbidden)) > 0 })
		c.Produce(t, allowed, 0, kafkatest.Values(rctest.Values(100)...))
		rctest.CollectRecords(t, client, 100)
		rctest.Eventually(t, "a failed Metadata check", func() bool {
			consumer, ok := client.(*rcconsumer.Consumer)
			return !ok || time.Since(consumer.Positions()[forbidden][0].UpdatedAt) > time.Second // the ID is trusted for a moment
		})
		require.ErrorIs(t, client.CommitUncommittedOffsets(t.Context()), kerr.TopicAuthorizationFailed)

		committed, err := c.Admin().FetchOffsets(t.Context(), group)
		require.NoError(t, err)
		require.Len(t, committed, 1)
		require.EqualValues(t, 100, committed[allowed][0].At)
		if consumer, ok := client.(*rcconsumer.Consumer); ok {
			require.Subset(t, rctest.Causes(consumer.Health()), []rcconsumer.Cause{rcconsumer.CauseCommit, rcconsumer.CauseMissingRight})
		}
	}
	runConcurrently(t, map[string]func(*testing.T){
		"kgo": func(t *testing.T) {
			run(t, func(opts []kgo.Opt) committingClient { return c.Client(t, opts...) })
		},
		"rcconsumer": func(t *testing.T) {
			run(t, func(opts []kgo.Opt) committingClient { return rctest.NewConsumer(t, c.Cluster, opts...) })
		},
	})
}

// The moved broker leads no partition of the session, so no Fetch or Produce fails.
func TestRealTransactSessionFollowsAMovedGroupCoordinator(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true, Settings: map[string]string{
		"offsets.topic.replication.factor": "1", "transaction.state.log.replication.factor": "1", "transaction.state.log.min.isr": "1",
	}})
	in, out := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
	leaders := []int32{c.Partition(t, in, 0).Leader, c.Partition(t, out, 0).Leader}
	moved := c.Local().Node(slices.IndexFunc([]int32{1, 2, 3}, func(id int32) bool { return !slices.Contains(leaders, id) }))
	e := &rctest.ETL{T: t, Cluster: c, In: in, Out: out, Group: rctest.NameCoordinatedBy(t, moved.ID(), c.Admin().FindGroupCoordinators)}
	e.Start(kgo.TransactionalID(rctest.NameCoordinatedBy(t, leaders[1], c.Admin().FindTxnCoordinators)))
	c.Produce(t, in, 0, kafkatest.Values("a", "b", "c"))
	e.Copy("a")
	e.RequireCommit()

	require.NoError(t, moved.Stop(t.Context()))
	require.NoError(t, moved.Move())
	require.NoError(t, moved.Start(t.Context()))
	restarted := time.Now()
	e.Copy("b")
	e.RequireCommit() // without the new address, the retries end in an abort
	t.Logf("committed %v after the restart", time.Since(restarted))
	e.Read("c")
	e.RequireCommit()
}
