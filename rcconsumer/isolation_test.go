package rcconsumer_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// These are fixed cases of the isolation machine's invariant.

const otherTopic = "other"

// withTwoTopics starts a member of [topic] and otherTopic that commits by name.
func withTwoTopics(t *testing.T, test func(*testing.T, *testEnv, *rcconsumer.Consumer), opts ...kgo.Opt) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.CreateTopic(otherTopic, 1, nil))
		test(t, env, env.consumer(inGroup(append(opts, kgo.ConsumeTopics(topic, otherTopic))...)...))
	}, kfake.MaxVersions(kversion.V3_9_0()))
}

// forbid withdraws all ACLs on otherTopic, and waits until the consumer has noticed.
func forbid(env *testEnv, c *rcconsumer.Consumer) {
	env.Fault(kfake.Fault{Topic: otherTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
	require.ErrorIs(env.t, pollError(env.t, c).Err, kerr.TopicAuthorizationFailed)
}

func TestForbiddenTopicFailsOnlyItsOwnOffsets(t *testing.T) {
	withTwoTopics(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
		env.produce(topic, 0, "a", "b")
		env.produce(otherTopic, 0, "x")
		collectRecords(t, c, 3)
		forbid(env, c)
		env.sleep(time.Second) // a confirmed ID is trusted for a moment

		codes := make(map[string]int16)
		c.CommitOffsetsSync(t.Context(), c.UncommittedOffsets(), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			require.NoError(t, err)
			for _, rt := range resp.Topics {
				codes[rt.Topic] = rt.Partitions[0].ErrorCode
			}
		})
		require.Equal(t, map[string]int16{topic: 0, otherTopic: kerr.TopicAuthorizationFailed.Code}, codes)
		require.EqualValues(t, 2, env.committed(0))
		require.Subset(t, causes(c.Health()), []rcconsumer.Cause{rcconsumer.CauseCommit, rcconsumer.CauseMissingRight})
	}, kgo.DisableAutoCommit())
}

func TestCloseCommitsBesideAForbiddenTopic(t *testing.T) {
	withTwoTopics(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
		env.produce(topic, 0, "a", "b")
		env.produce(otherTopic, 0, "x")
		collectRecords(t, c, 3)
		forbid(env, c)
		env.sleep(time.Second)
		c.Close()
		require.EqualValues(t, 2, env.committed(0))
	}, kgo.AutoCommitInterval(time.Hour))
}

// kgo has nothing to commit for such a topic, and succeeds.
func TestAbortedTailOfAForbiddenTopicDoesNotFailACommit(t *testing.T) {
	withTwoTopics(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
		env.produce(topic, 0, "a")
		env.beginTxn(otherTopic, 0, "x")(false)
		collectRecords(t, c, 1)
		eventually(t, "the tail", func() bool { return c.UncommittedOffsets()[otherTopic][0].Offset == 2 })
		forbid(env, c)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 1, env.committed(0))
	}, kgo.DisableAutoCommit(), kgo.AutoCommitInterval(time.Hour))
}

// A Fetch by name needs a check of the topic ID before a reset.
func TestForbiddenTopicDoesNotStopTheResetOfAnother(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.CreateTopic(otherTopic, 1, nil))
		env.produce(topic, 0, "a")
		env.produce(otherTopic, 0, "x")
		c := env.consumer(kgo.ConsumeTopics(topic, otherTopic))
		collectRecords(t, c, 2)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: otherTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
		beyondEnd := map[int32]kgo.EpochOffset{0: {Epoch: -1, Offset: 50}}
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: beyondEnd, otherTopic: beyondEnd})
		for {
			fs := poll(c, testTimeout)
			fs.EachError(func(at string, _ int32, err error) { require.Equal(t, otherTopic, at, err) })
			if fs.NumRecords() > 0 {
				require.Equal(t, "a", string(fs.Records()[0].Value))
				return
			}
		}
	}, kfake.MaxVersions(kversion.V2_8_0()))
}

func TestDeletedTopicCausesNoRebalanceUntilItReturns(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.CreateTopic(otherTopic, 1, nil))
		var assignments atomic.Int32
		count := func(context.Context, *rcconsumer.Consumer, map[string][]int32) { assignments.Add(1) }
		c := env.consumer(inGroup(kgo.ConsumeTopics(topic, otherTopic), kgo.Balancers(kgo.RangeBalancer()), rcconsumer.OnPartitionsAssigned(count))...)
		eventually(t, "the assignment", func() bool { return len(c.Positions()) == 2 })
		env.sleep(time.Second)
		deletion := env.Fault( // as Kafka reports it
			kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: otherTopic, Err: kerr.UnknownTopicOrPartition, Count: -1},
			kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: otherTopic, Err: kerr.UnknownTopicID, Count: -1})
		c.ForceRebalance()
		env.sleep(time.Minute)
		require.EqualValues(t, 2, assignments.Load())

		deletion.Remove()
		env.produce(otherTopic, 0, "new")
		require.Equal(t, "new", string(collectRecords(t, c, 1)[0].Value))
	})
}

// The coordinators lead no partition, so no Fetch or Produce fails.
func TestTransactSessionFollowsAMovedCoordinator(t *testing.T) {
	t.Parallel()
	const leader, groupCoordinator, txnCoordinator = 0, 1, 2
	for _, old := range []kafkatest.OldAddress{kafkatest.Refused, kafkatest.Unreachable, kafkatest.Reused} {
		for role, moved := range map[string]int32{"group": groupCoordinator, "transaction": txnCoordinator} {
			t.Run(fmt.Sprint(role, ", ", old), func(t *testing.T) {
				kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
					e := &etl{t: t, cluster: c, in: "in", out: "out", group: nameCoordinatedBy(t, groupCoordinator, c.Admin().FindGroupCoordinators)}
					for _, name := range []string{e.in, e.out} {
						require.NoError(t, c.Fake().CreateTopic(name, 1, nil))
						require.NoError(t, c.Fake().MoveTopicPartition(name, 0, leader))
					}
					c.Produce(t, e.in, 0, kafkatest.Values("a", "b"))
					id := nameCoordinatedBy(t, txnCoordinator, c.Admin().FindTxnCoordinators)
					e.start(kgo.TransactionalID(id), kgo.MaxVersions(kversion.V3_9_0())) // later brokers reject a misrouted connection
					e.copy("a")
					e.commit()
					e.copy("b")
					c.MoveVirtual(moved, old)
					began := time.Now()
					e.commit()
					require.Less(t, time.Since(began), isoUsualTime)
				})
			})
		}
	}
}

func TestTransactSessionFailsAtOnceForADeletedInputTopic(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		e.copy("a")
		require.NoError(t, e.cluster.Fake().DeleteTopic(e.in))
		deleted := time.Now()
		e.end(kgo.TryCommit, false, kerr.UnknownTopicOrPartition)
		require.Less(t, time.Since(deleted), time.Second)
	})
}
