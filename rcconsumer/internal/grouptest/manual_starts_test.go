package grouptest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The member has a record in partition 0 of its topic. Partition 1, and the topic "live", are quiet.
func TestWhichStartsFollowAnOwnCommit(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	kafkatest.NeedsSynctests(t)
	type commit func(context.Context, *rctest.Env, *rcconsumer.Consumer, *kgo.Record)
	records := func(ctx context.Context, env *rctest.Env, c *rcconsumer.Consumer, r *kgo.Record) {
		require.NoError(env.T, c.CommitRecords(ctx, r))
	}
	all := func(ctx context.Context, env *rctest.Env, c *rcconsumer.Consumer, _ *kgo.Record) {
		require.NoError(env.T, c.CommitUncommittedOffsets(ctx))
	}
	for name, test := range map[string]struct {
		commit      commit
		opts        []kgo.Opt
		quiet, live bool // it gets a commit
	}{
		"CommitRecords":            {commit: records, quiet: true},
		"CommitUncommittedOffsets": {commit: all, quiet: true, live: true},
		"CommitOffsetsSync": {quiet: true, commit: func(ctx context.Context, _ *rctest.Env, c *rcconsumer.Consumer, _ *kgo.Record) {
			c.CommitOffsetsSync(ctx, c.UncommittedOffsets(), nil)
		}},
		"CommitOffsets": {quiet: true, commit: func(ctx context.Context, env *rctest.Env, c *rcconsumer.Consumer, _ *kgo.Record) {
			c.CommitOffsets(ctx, c.UncommittedOffsets(), nil)
			env.Sleep(rctest.SettleTime)
		}},
		"CommitOffsets, and Close at once": {quiet: true, commit: func(ctx context.Context, _ *rctest.Env, c *rcconsumer.Consumer, _ *kgo.Record) {
			c.CommitOffsets(ctx, c.UncommittedOffsets(), nil)
			c.Close()
		}},
		"own metadata": {commit: func(ctx context.Context, env *rctest.Env, c *rcconsumer.Consumer, r *kgo.Record) {
			all(rctest.BeforeCommit(ctx, func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = new("{}") }), env, c, r)
		}},
		"commits like kgo's": {commit: all, opts: []kgo.Opt{rcconsumer.CommitThroughMarkers(false)}},
		"turned off":         {commit: all, opts: []kgo.Opt{rcconsumer.CommitStartOffset(false)}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, balancer []kgo.Opt) {
				require.NoError(t, env.CreateTopic("live", 1, nil))
				env.Produce(rctest.Topic, 1, "old")
				c := env.JoinedConsumer(append(append(balancer, test.opts...), rctest.StartAtEnd, rctest.ManualCommit, kgo.ConsumeTopics(rctest.Topic, "live"))...)
				env.Produce(rctest.Topic, 0, "a")
				r := rctest.Read(t, c, 1)[0]
				require.Empty(t, env.GroupInfo("g").Commits, "it has not committed yet")

				test.commit(t.Context(), env, c, r)
				require.EqualValues(t, 1, env.Committed(0))
				require.Equal(t, test.quiet, env.Committed(1) == 1)
				c.Close()
				require.Equal(t, test.live, len(env.GroupInfo("g").Commits["live"]) > 0)
			}, "range", "KIP-848")
		})
	}
}

// The start is selected while the program's own commit, of a lower offset, is still in flight.
func TestStartOverwritesNoOwnCommit(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(9)...)
		link := env.NewLink()
		link.SetShape(testnet.Shape{RoundTrip: 10 * time.Millisecond})
		c := env.JoinedConsumer(link.Option(), rctest.StartAtEnd, rctest.ManualCommit)
		rctest.Eventually(t, "the start", func() bool { return rctest.Position(c).Next == 9 })
		c.CommitOffsets(t.Context(), rctest.EpochOffsets(-1, 3), nil)
		env.Sleep(rctest.CommitInterval / 2)
		require.EqualValues(t, 3, env.Committed(0))
	})
}

func TestRealQuietPartitionOfACommittingLoopOutlastsARestart(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"range", "KIP-848"} {
		for _, client := range []string{"kgo", "rcconsumer"} {
			t.Run(protocol+"/"+client, func(t *testing.T) {
				kgotest.SkipControl(t, client)
				t.Parallel()
				kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
					topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: 2})
					opts := append(rctest.BalancerOpts[protocol][:1:1], kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(topic), rctest.StartAtEnd, rctest.ManualCommit)
					first := newMember(t, cluster, client, opts...)
					firstOffsetRead(t, cluster, first, topic, 0)
					loop, ok := first.(interface{ CommitUncommittedOffsets(context.Context) error })
					require.True(t, ok)
					require.NoError(t, loop.CommitUncommittedOffsets(t.Context()))
					first.Close()

					cluster.Produce(t, topic, 1, kafkatest.Values(rctest.Values(3)...))
					require.Equal(t, client != "kgo", firstOffsetRead(t, cluster, newMember(t, cluster, client, opts...), topic, 1) == 0)
				})
			})
		}
	}
}

// The member starts partition 0 at 2. A second client commits 8 for it in a transaction, before the program's first commit.
func TestRealStartOverwritesNoTransactionalCommit(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"range", "KIP-848"} {
		for transaction, want := range map[string]int64{"committed": 8, "commits later": 8, "aborts later": 2} {
			t.Run(protocol+"/"+transaction, func(t *testing.T) {
				t.Parallel()
				kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
					topic, group := cluster.Topic(t, kafkatest.TopicConfig{Partitions: 2}), kafkatest.Name(t)
					cluster.Produce(t, topic, 0, kafkatest.Values(rctest.Values(2)...))
					c := consumerOf(t, cluster, rctest.BalancerOpts[protocol][0], kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), rctest.StartAtEnd, rctest.ManualCommit)
					kafkatest.Wait(t, "the start offsets", func(context.Context) (string, bool) {
						at := c.Positions()[topic]
						return fmt.Sprint(at), len(at) == 2 && at[0].Next == 2 && at[1].Next == 0
					})
					cluster.Produce(t, topic, 0, kafkatest.Values(rctest.Values(6)...))
					rctest.Read(t, c, 6)
					cluster.Produce(t, topic, 1, kafkatest.Values("a"))
					record := rctest.Read(t, c, 1)[0]

					txn := beginOffsetCommit(t, cluster, c, topic, 8)
					if transaction == "committed" {
						txn.Commit(t)
					}
					require.NoError(t, c.CommitRecords(t.Context(), record))
					switch transaction {
					case "commits later":
						txn.Commit(t)
					case "aborts later":
						txn.Abort(t)
					}

					kafkatest.Wait(t, "the group's commit", func(context.Context) (string, bool) {
						at := groupCommit(t, cluster, group, topic).At
						return fmt.Sprint(at), at == want
					})
					c.Close() // it tries the start again
					require.Equal(t, want, groupCommit(t, cluster, group, topic).At)
				})
			})
		}
	}
}

// A start that is left out for a pending offset is lost with its member, so the guide advises the option.
func TestCommitStartOffsetOutlastsATransactionThatAbortsAfterTheStop(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
		topic := cluster.Topic(t, kafkatest.TopicConfig{})
		opts := []kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), rctest.StartAtEnd, rctest.ManualCommit, rcconsumer.CommitStartOffset(true)}
		c := consumerOf(t, cluster, opts...)
		awaitAnyCommit(t, cluster, "g", topic, 0)
		cluster.Produce(t, topic, 0, kafkatest.Values(rctest.Values(6)...))
		rctest.Read(t, c, 6)
		txn := beginOffsetCommit(t, cluster, c, topic, 6)
		c.Close()
		txn.Abort(t)
		require.Equal(t, rctest.OffsetRange(0, 5), rctest.ReadOffsets(t, consumerOf(t, cluster, opts...), 6))
	})
}

// beginOffsetCommit adds an offset of partition 0 to a new transaction, on behalf of a member.
func beginOffsetCommit(t *testing.T, cluster *kafkatest.Cluster, c *rcconsumer.Consumer, topic string, offset int64) *kafkatest.Producer {
	id, group := kafkatest.Name(t), kgovalue.ConsumerGroup.Of(c)
	producer := cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: id})
	producer.Produce(t, cluster.Topic(t, kafkatest.TopicConfig{}), 0, kafkatest.Values("output"))
	cl := cluster.Client(t, kgo.MaxVersions(kversion.V3_9_0())) // by name, after AddOffsetsToTxn
	add := kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: producer.ID(), ProducerEpoch: producer.Epoch(), Group: group}
	added, err := add.RequestWith(t.Context(), cl)
	require.NoError(t, err)
	require.Zero(t, added.ErrorCode)

	commit := kmsg.TxnOffsetCommitRequest{TransactionalID: id, ProducerID: producer.ID(), ProducerEpoch: producer.Epoch(), Group: group}
	commit.MemberID, commit.Generation = c.GroupMetadata()
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}}}
	committed, err := commit.RequestWith(t.Context(), cl)
	require.NoError(t, err)
	require.Zero(t, committed.Topics[0].Partitions[0].ErrorCode)
	return producer
}

func TestStartIsSentIfTheCommitsCannotBeRead(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		c := env.JoinedConsumer(rctest.StartAtEnd, rctest.ManualCommit)
		env.Produce(rctest.Topic, 0, "a")
		record := rctest.Read(t, c, 1)[0]
		fault := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Err: kerr.CoordinatorLoadInProgress, Count: -1})
		require.NoError(t, c.CommitRecords(t.Context(), record))
		require.NotZero(t, fault.Hits())
		require.Zero(t, env.Committed(1))
	})
}
