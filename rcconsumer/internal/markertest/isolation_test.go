package markertest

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

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// These are fixed cases of the isolation machine's invariant.

// withTwoTopics starts a member of [rctest.Topic] and otherTopic that commits by name.
func withTwoTopics(t *testing.T, test func(*testing.T, *rctest.Env, *rcconsumer.Consumer), opts ...kgo.Opt) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.CreateTopic(rctest.OtherTopic, 1, nil))
		test(t, env, env.Consumer(rctest.InGroup(append(opts, kgo.ConsumeTopics(rctest.Topic, rctest.OtherTopic))...)...))
	}, kfake.MaxVersions(kversion.V3_9_0()))
}

// forbid withdraws all ACLs on otherTopic, and waits until the consumer has noticed.
func forbid(env *rctest.Env, c *rcconsumer.Consumer) {
	env.Fault(kfake.Fault{Topic: rctest.OtherTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
	fs := rctest.Poll(c, rctest.Timeout) // it can have the errors of both Fetch and Metadata
	require.Zero(env.T, fs.NumRecords())
	require.ErrorIs(env.T, fs.Err(), kerr.TopicAuthorizationFailed)
}

func TestForbiddenTopicFailsOnlyItsOwnOffsets(t *testing.T) {
	withTwoTopics(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
		env.Produce(rctest.Topic, 0, "a", "b")
		env.Produce(rctest.OtherTopic, 0, "x")
		rctest.CollectRecords(t, c, 3)
		forbid(env, c)
		env.Sleep(time.Second) // a confirmed ID is trusted for a moment

		codes := make(map[string]int16)
		c.CommitOffsetsSync(t.Context(), c.UncommittedOffsets(), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			require.NoError(t, err)
			for _, rt := range resp.Topics {
				codes[rt.Topic] = rt.Partitions[0].ErrorCode
			}
		})
		require.Equal(t, map[string]int16{rctest.Topic: 0, rctest.OtherTopic: kerr.TopicAuthorizationFailed.Code}, codes)
		require.EqualValues(t, 2, env.Committed(0))
		require.Subset(t, rctest.Causes(c.Health()), []rcconsumer.Cause{rcconsumer.CauseCommit, rcconsumer.CauseMissingRight})
	}, kgo.DisableAutoCommit())
}

func TestCloseCommitsBesideAForbiddenTopic(t *testing.T) {
	withTwoTopics(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
		env.Produce(rctest.Topic, 0, "a", "b")
		env.Produce(rctest.OtherTopic, 0, "x")
		rctest.CollectRecords(t, c, 3)
		forbid(env, c)
		env.Sleep(time.Second)
		c.Close()
		require.EqualValues(t, 2, env.Committed(0))
	}, kgo.AutoCommitInterval(time.Hour))
}

// kgo has nothing to commit for such a topic, and succeeds.
func TestAbortedTailOfAForbiddenTopicDoesNotFailACommit(t *testing.T) {
	withTwoTopics(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
		env.Produce(rctest.Topic, 0, "a")
		env.BeginTxn(rctest.OtherTopic, 0, "x")(false)
		rctest.CollectRecords(t, c, 1)
		rctest.Eventually(t, "the tail", func() bool { return c.UncommittedOffsets()[rctest.OtherTopic][0].Offset == 2 })
		forbid(env, c)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 1, env.Committed(0))
	}, kgo.DisableAutoCommit(), kgo.AutoCommitInterval(time.Hour))
}

// A Fetch by name needs a check of the topic ID before a reset.
func TestForbiddenTopicDoesNotStopTheResetOfAnother(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.CreateTopic(rctest.OtherTopic, 1, nil))
		env.Produce(rctest.Topic, 0, "a")
		env.Produce(rctest.OtherTopic, 0, "x")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic, rctest.OtherTopic))
		rctest.CollectRecords(t, c, 2)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: rctest.OtherTopic, Err: kerr.TopicAuthorizationFailed, Count: -1})
		beyondEnd := map[int32]kgo.EpochOffset{0: {Epoch: -1, Offset: 50}}
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: beyondEnd, rctest.OtherTopic: beyondEnd})
		for {
			fs := rctest.Poll(c, rctest.Timeout)
			fs.EachError(func(at string, _ int32, err error) { require.Equal(t, rctest.OtherTopic, at, err) })
			if fs.NumRecords() > 0 {
				require.Equal(t, "a", string(fs.Records()[0].Value))
				return
			}
		}
	}, kfake.MaxVersions(kversion.V2_8_0()))
}

func TestDeletedTopicCausesNoRebalanceUntilItReturns(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.CreateTopic(rctest.OtherTopic, 1, nil))
		var assignments atomic.Int32
		count := func(context.Context, *rcconsumer.Consumer, map[string][]int32) { assignments.Add(1) }
		c := env.Consumer(rctest.InGroup(kgo.ConsumeTopics(rctest.Topic, rctest.OtherTopic), kgo.Balancers(kgo.RangeBalancer()), rcconsumer.OnPartitionsAssigned(count))...)
		rctest.Eventually(t, "the assignment", func() bool { return len(c.Positions()) == 2 })
		env.Sleep(time.Second)
		deletion := env.Fault( // as Kafka reports it
			kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: rctest.OtherTopic, Err: kerr.UnknownTopicOrPartition, Count: -1},
			kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: rctest.OtherTopic, Err: kerr.UnknownTopicID, Count: -1})
		c.ForceRebalance()
		env.Sleep(time.Minute)
		require.EqualValues(t, 2, assignments.Load())

		deletion.Remove()
		env.Produce(rctest.OtherTopic, 0, "new")
		require.Equal(t, "new", string(rctest.CollectRecords(t, c, 1)[0].Value))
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
					e := &rctest.ETL{T: t, Cluster: c, In: "in", Out: "out", Group: rctest.NameCoordinatedBy(t, groupCoordinator, c.Admin().FindGroupCoordinators)}
					for _, name := range []string{e.In, e.Out} {
						require.NoError(t, c.Fake().CreateTopic(name, 1, nil))
						require.NoError(t, c.Fake().MoveTopicPartition(name, 0, leader))
					}
					c.Produce(t, e.In, 0, kafkatest.Values("a", "b"))
					id := rctest.NameCoordinatedBy(t, txnCoordinator, c.Admin().FindTxnCoordinators)
					e.Start(kgo.TransactionalID(id), kgo.MaxVersions(kversion.V3_9_0())) // later brokers reject a misrouted connection
					e.Copy("a")
					e.RequireCommit()
					e.Copy("b")
					c.MoveVirtual(moved, old)
					began := time.Now()
					e.RequireCommit()
					require.Less(t, time.Since(began), 5*time.Second, "half of the shortest timeout")
				})
			})
		}
	}
}

func TestAbortWithoutOutputSendsNoRequest(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		e.RequireCommit()
		requests := e.Cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn, kmsg.InitProducerID}, Observe: true, Count: -1})
		e.Read("b")
		e.RequireEnd(kgo.TryAbort, false, nil)
		require.Zero(t, requests.Hits())
	}, kgo.MaxVersions(kversion.V3_9_0()))
}

func TestTransactSessionFailsAtOnceForADeletedInputTopic(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		require.NoError(t, e.Cluster.Fake().DeleteTopic(e.In))
		deleted := time.Now()
		e.RequireEnd(kgo.TryCommit, false, kerr.UnknownTopicOrPartition)
		require.Less(t, time.Since(deleted), time.Second)
	})
}

func TestSlowCommitsCauseFewMetadataRequests(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		e.Copy("a")
		e.RequireCommit()
		requests := e.Cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, TopLevel: true, Observe: true, Count: -1})
		const commits, commitTime = 120, 2500 * time.Millisecond
		slow := kgo.PreTxnCommitFnContext(t.Context(), func(*kmsg.TxnOffsetCommitRequest) error {
			time.Sleep(commitTime)
			return nil
		})
		for range commits {
			require.NoError(t, e.Begin())
			_, err := e.End(slow, kgo.TryCommit)
			require.NoError(t, err)
		}
		require.Positive(t, requests.Hits())
		require.Less(t, requests.Hits(), commits, "each of the two clients may send one every 8 s")
	})
}
