package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The member has a record in partition 0 of its topic. Partition 1, and the topic "live", are quiet.
func TestWhichStartsFollowAnOwnCommit(t *testing.T) {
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
				c := env.JoinedConsumer(append(append(balancer, test.opts...), startAtEnd, rctest.ManualCommit, kgo.ConsumeTopics(rctest.Topic, "live"))...)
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
		c := env.JoinedConsumer(link.Option(), startAtEnd, rctest.ManualCommit)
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
					opts := append(rctest.BalancerOpts[protocol][:1:1], kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(topic), startAtEnd, rctest.ManualCommit)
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
