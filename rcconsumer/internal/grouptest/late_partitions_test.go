package grouptest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// discovery is longer than any consumer needs to find a partition.
const discovery = 6 * time.Minute

// valuesAfterDiscovery returns those of all records that a consumer gets within the time of discovery.
func valuesAfterDiscovery(env *rctest.Env, c rctest.Poller) (values []string) {
	for end := env.Elapsed() + discovery; env.Elapsed() < end; {
		rctest.Poll(c, time.Minute).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	slices.Sort(values)
	return values
}

func forEachSubscription(t *testing.T, partitions int32, test func(*testing.T, *rctest.Env, []kgo.Opt)) {
	t.Parallel()
	eager := kgo.Balancers(kgo.RangeBalancer())
	for name, opts := range map[string][]kgo.Opt{
		"no group":       {kgo.ConsumeTopics(rctest.Topic)},
		"classic":        rctest.InGroup(eager),
		"KIP-848":        rctest.InGroup(kgo.ServerSideBalancer()),
		"marks":          rctest.InGroup(eager, kgo.AutoCommitMarks()),
		"manual commits": rctest.InGroup(eager, rctest.ManualCommit),
		"by partition":   {kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: kgo.NewOffset().AtEnd(), 1: kgo.NewOffset().AtEnd()}})},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, partitions, func(t *testing.T, env *rctest.Env) {
				test(t, env, append(opts, rctest.StartAtEnd, kgo.FetchMaxWait(5*time.Second)))
			})
		})
	}
}

func TestAddedPartitionStartsAtItsLogStart(t *testing.T) {
	forEachSubscription(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "old")
		c := env.Consumer(opts...)
		env.Sleep(time.Minute + time.Second/3)
		env.AddPartitions(rctest.Topic, 2)
		env.Produce(rctest.Topic, 1, "a", "b")
		require.Equal(t, []string{"a", "b"}, valuesAfterDiscovery(env, c))
	})
}

func TestCreatedTopicStartsAtItsLogStart(t *testing.T) {
	kafkatest.Slow(t)
	forEachSubscription(t, 0, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		c := env.Consumer(opts...)
		env.Sleep(time.Minute + time.Second/3)
		require.NoError(t, env.CreateTopic(rctest.Topic, 2, nil))
		env.Produce(rctest.Topic, 0, "a")
		env.Produce(rctest.Topic, 1, "b")
		require.Equal(t, []string{"a", "b"}, valuesAfterDiscovery(env, c))
	})
}

func TestStaleBrokerCausesNoReadOfOldRecords(t *testing.T) {
	kafkatest.Slow(t)
	for stale := range int32(3) {
		t.Run(fmt.Sprint(stale), func(t *testing.T) {
			forEachSubscription(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				env.Produce(rctest.Topic, 1, "old")
				fault := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Nodes: []int32{stale}, Topic: rctest.Topic, Err: kerr.UnknownTopicOrPartition, Count: -1})
				c := env.Consumer(append(opts, kgo.SeedBrokers(env.ListenAddrs()[stale]))...)
				env.Sleep(time.Minute)
				fault.Remove()
				require.Empty(t, valuesAfterDiscovery(env, c))
				env.Produce(rctest.Topic, 1, "new")
				require.EqualValues(t, "new", rctest.Read(t, c, 1)[0].Value)
			})
		})
	}
}

func TestStaleBrokerAloneConfirmsNoCount(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, cluster *kafkatest.Cluster) {
		topic := cluster.Topic(t, kafkatest.TopicConfig{})
		cluster.Produce(t, topic, 0, kafkatest.Values("old"))
		stale := cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Nodes: []int32{0}, Topic: topic, Err: kerr.UnknownTopicOrPartition, Count: -1})
		endSilence := cluster.Silence(1)
		c := consumerOf(t, cluster, kgo.SeedBrokers(cluster.Addrs()[0]), kgo.ConsumeTopics(topic), rctest.StartAtEnd)
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		endSilence()
		stale.Remove()
		rctest.RequireEmptyPoll(t, c, 2*time.Minute)
		require.EqualValues(t, 1, c.Lag()[0].Next)
	})
}

func TestHangingBrokerDoesNotDelayAStartAtTheEnd(t *testing.T) {
	for _, brokers := range []int{2, 3} {
		t.Run(fmt.Sprint(brokers), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Nodes: brokers}, func(t *testing.T, cluster *kafkatest.Cluster) {
				topic := cluster.Topic(t, kafkatest.TopicConfig{})
				require.NoError(t, cluster.Fake().MoveTopicPartition(topic, 0, 0))
				defer cluster.Silence(1)()
				began := time.Now()
				c := consumerOf(t, cluster, kgo.SeedBrokers(cluster.Addrs()[0]), kgo.ConsumeTopics(topic), rctest.StartAtEnd)
				awaitStart(t, c, topic)
				require.Less(t, time.Since(began), time.Duration(3-brokers)*time.Second+500*time.Millisecond)
			})
		})
	}
}

// consumerOf also works on virtual time.
func consumerOf(t *testing.T, cluster *kafkatest.Cluster, opts ...kgo.Opt) *rcconsumer.Consumer {
	c, err := rcconsumer.New(append(cluster.Options(), opts...)...)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

func awaitStart(t *testing.T, c *rcconsumer.Consumer, topic string) {
	kafkatest.Wait(t, "the start offset", func(context.Context) (string, bool) {
		pos, ok := c.Position(topic, 0)
		return fmt.Sprint(pos), ok && pos.Next >= 0
	})
}

// The consumer has known the topic with one partition, or not at all.
func TestFoundPartitionsKeepTheStartOption(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	topics := kgo.ConsumeTopics(rctest.Topic)
	add := func(c *rcconsumer.Consumer) { c.AddConsumeTopics(rctest.Topic) }
	for name, test := range map[string]struct {
		opts          []kgo.Opt
		before, after func(*rcconsumer.Consumer)
	}{
		"AddConsumeTopics": {after: add},
		"in a group":       {opts: []kgo.Opt{kgo.ConsumerGroup("g")}, after: add},
		"after a purge":    {opts: []kgo.Opt{topics}, before: func(c *rcconsumer.Consumer) { rctest.Purge(c) }, after: add},
		"AddConsumePartitions": {opts: []kgo.Opt{topics}, after: func(c *rcconsumer.Consumer) {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {1: kgo.NewOffset().AtEnd()}})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				c := env.Consumer(append(test.opts, rctest.StartAtEnd)...)
				env.Sleep(time.Minute)
				if test.before != nil {
					test.before(c)
				}
				env.AddPartitions(rctest.Topic, 2)
				env.Produce(rctest.Topic, 1, "old")
				test.after(c)
				env.Sleep(time.Minute)
				env.Produce(rctest.Topic, 1, "new")
				require.Equal(t, []string{"new"}, valuesAfterDiscovery(env, c))
			})
		})
	}
}

func TestPatternStartsLaterPartitionsAtTheLogStart(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, group := range map[string][]kgo.Opt{"no group": nil, "group": {kgo.ConsumerGroup("g"), kgo.Balancers(kgo.RangeBalancer())}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 0, func(t *testing.T, env *rctest.Env) {
				c := env.Consumer(append(group, kgo.ConsumeTopics("^t$"), kgo.ConsumeRegex(), rctest.StartAtEnd)...)
				env.Sleep(time.Minute)
				require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
				require.Empty(t, valuesAfterDiscovery(env, c))

				env.AddPartitions(rctest.Topic, 2)
				env.Produce(rctest.Topic, 1, "a")
				require.Equal(t, []string{"a"}, valuesAfterDiscovery(env, c))
			})
		})
	}
}

// The metadata is a stored format. The member's own first Metadata response has both partitions.
func TestFirstCountInACommitsMetadata(t *testing.T) {
	t.Parallel()
	for metadata, late := range map[string]bool{
		"kgo-6e1c;partitions=1": true, "kgo-6e1c;partitions=0": true, "rcworker/1:AAAA;partitions=1": true,
		"kgo-6e1c;partitions=2": false, "kgo-6e1c": false, "": false, "a;partitions=1;b": false, "a;partitions=-1": false,
	} {
		t.Run(metadata, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.StoreCommit(0, metadata)
				env.Produce(rctest.Topic, 1, "a")
				env.JoinedConsumer(rctest.StartAtEnd, kgo.AutoCommitMarks())
				require.Equal(t, late, env.Committed(1) == 0)
			})
		})
	}
}

func TestWhichCommitsGetTheFirstCount(t *testing.T) {
	t.Parallel()
	set := func(metadata string) func(context.Context) context.Context {
		return func(ctx context.Context) context.Context {
			return rctest.BeforeCommit(ctx, func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = &metadata })
		}
	}
	for name, test := range map[string]struct {
		start kgo.Offset
		edit  func(context.Context) context.Context
		want  string
	}{
		"the end":       {kgo.NewOffset().AtEnd(), context.WithoutCancel, "^kgo-[^;]+;partitions=3$"},
		"the log start": {kgo.NewOffset().AtStart(), context.WithoutCancel, "^kgo-[^;]+$"},
		"own metadata":  {kgo.NewOffset().AtEnd(), set("own"), "^own$"},
		"a worker's":    {kgo.NewOffset().AtEnd(), set("rcworker/1:AAAA"), "^rcworker/1:AAAA;partitions=3$"},
		"a kept count":  {kgo.NewOffset().AtEnd(), set("rcworker/1:AAAA;partitions=1"), "^rcworker/1:AAAA;partitions=1$"},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
				topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: 3})
				c := consumerOf(t, cluster, kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(test.start), rctest.ManualCommit)
				awaitStart(t, c, topic)
				cluster.Produce(t, topic, 0, kafkatest.Values("a"))
				require.NoError(t, c.CommitRecords(test.edit(t.Context()), rctest.Read(t, c, 1)...))
				require.Regexp(t, test.want, groupCommit(t, cluster, "g", topic).Metadata)
			})
		})
	}
}

// rcc commits its starts in this way.
func TestCommitDuringAdjustmentGetsTheFirstCount(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, cluster *kafkatest.Cluster) {
		topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: 3})
		// Before the assignment, no second broker confirms the count.
		var assigned atomic.Bool
		fake := cluster.Fake()
		fake.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			return nil, io.EOF, fake.CurrentNode() == 1 && !assigned.Load()
		})
		created := make(chan *rcconsumer.Consumer, 1)
		commitStart := func(ctx context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			c := <-created
			c.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1}}}, nil)
			return offsets, nil
		}
		c := consumerOf(t, cluster, kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), rctest.StartAtEnd, rctest.ManualCommit, kgo.AdjustFetchOffsetsFn(commitStart),
			rcconsumer.OnOffsetsFetched(func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error {
				assigned.Store(true)
				return nil
			}))
		created <- c
		awaitStart(t, c, topic)
		require.Contains(t, groupCommit(t, cluster, "g", topic).Metadata, ";partitions=3")
	})
}

// groupCommit returns that of partition 0.
func groupCommit(t *testing.T, cluster *kafkatest.Cluster, group, topic string) kadm.Offset {
	commits, err := cluster.Admin().FetchOffsets(t.Context(), group)
	require.NoError(t, err)
	if commit, ok := commits.Lookup(topic, 0); ok {
		return commit.Offset
	}
	return kadm.Offset{At: -1}
}

// The usual growth adds a partition and then a member. That gets only the new partition, and has never seen the topic
// without it. kgo skips the records.
func TestRealMemberThatJoinsAfterTheGrowthSkipsNothing(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"range", "KIP-848"} {
		for _, client := range []string{"kgo", "rcconsumer", "session"} {
			t.Run(protocol+"/"+client, func(t *testing.T) {
				kgotest.SkipControl(t, client)
				t.Parallel()
				kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
					topic, group := cluster.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
					opts := append(rctest.BalancerOpts[protocol][:1:1], kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), rctest.StartAtEnd)
					first := consumerOf(t, cluster, opts...)
					awaitAnyCommit(t, cluster, group, topic, 0)
					first.Close()

					_, err := cluster.Admin().UpdatePartitions(t.Context(), 2, topic)
					require.NoError(t, err)
					cluster.Partition(t, topic, 1)
					cluster.Produce(t, topic, 1, kafkatest.Values("first"))
					second := newMember(t, cluster, client, opts...)
					require.Equal(t, client != "kgo", firstOffsetRead(t, cluster, second, topic, 1) == 0)
				})
			})
		}
	}
}

// The application takes the time from the clock at each start.
func TestRealStartByTimeReadsAPartitionThatWasAddedDuringAStop(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"range", "KIP-848"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
				topic, group := cluster.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
				start := func() member {
					now := kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(time.Now().UnixMilli()))
					return consumerOf(t, cluster, append(rctest.BalancerOpts[protocol][:1:1], kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), now)...)
				}
				first := start()
				awaitAnyCommit(t, cluster, group, topic, 0)
				first.Close()

				_, err := cluster.Admin().UpdatePartitions(t.Context(), 2, topic)
				require.NoError(t, err)
				cluster.Partition(t, topic, 1)
				during := kafkatest.Values("during the stop")
				during.Timestamp = time.Now().UnixMilli() - 1
				cluster.Produce(t, topic, 1, during)
				require.Zero(t, firstOffsetRead(t, cluster, start(), topic, 1))
			})
		})
	}
}

// firstOffsetRead writes to a partition until the member returns one of its records.
func firstOffsetRead(t *testing.T, cluster *kafkatest.Cluster, m member, topic string, partition int32) (offset int64) {
	kafkatest.Wait(t, "a record", func(context.Context) (string, bool) {
		cluster.Produce(t, topic, partition, kafkatest.Values("later"))
		for _, r := range rctest.Poll(m, 200*time.Millisecond).Records() {
			if r.Topic == topic && r.Partition == partition {
				offset = r.Offset
				return "", true
			}
		}
		return "none", false
	})
	return offset
}

type member interface {
	rctest.Poller
	Close()
}

func newMember(t *testing.T, cluster *kafkatest.Cluster, client string, opts ...kgo.Opt) member {
	switch client {
	case "kgo":
		return cluster.Client(t, opts...)
	case "session":
		s, err := rcconsumer.NewGroupTransactSession(slices.Concat(cluster.Options(), opts, []kgo.Opt{kgo.TransactionalID(kafkatest.Name(t))})...)
		require.NoError(t, err)
		t.Cleanup(s.Close)
		return s
	default:
		return consumerOf(t, cluster, opts...)
	}
}

func awaitAnyCommit(t *testing.T, cluster *kafkatest.Cluster, group, topic string, partition int32) {
	kafkatest.Wait(t, "a commit", func(ctx context.Context) (string, bool) {
		commits, err := cluster.Admin().FetchOffsets(ctx, group)
		commit, ok := commits.Lookup(topic, partition)
		return fmt.Sprint(err), ok && commit.At >= 0
	})
}

func TestMemberReadsTheFirstCountOfOtherMembersPartitions(t *testing.T) {
	t.Parallel()
	kafkatest.NeedsSynctests(t)
	for name, versions := range map[string]*kversion.Versions{"by ID": kversion.Stable(), "by name": kversion.V3_9_0(), "one group": kversion.V2_8_0()} {
		t.Run(name, func(t *testing.T) { testFirstCountOfOtherMembers(t, versions) })
	}
}

func testFirstCountOfOtherMembers(t *testing.T, versions *kversion.Versions) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		opts := []kgo.Opt{rctest.StartAtEnd, kgo.Balancers(kgo.RangeBalancer()), kgo.AutoCommitMarks(), kgo.MaxVersions(versions), kgo.FetchMaxWait(20 * time.Second)}
		env.JoinedConsumer(append(opts, kgo.InstanceID("a"))...)
		env.AddPartitions(rctest.Topic, 2)
		env.Produce(rctest.Topic, 1, "a")
		second := env.JoinedConsumer(append(opts, kgo.InstanceID("b"))...)
		require.Equal(t, []string{"a"}, valuesAfterDiscovery(env, second))
		require.Equal(t, []string{"t/1"}, rctest.Assignment(second))
		require.Zero(t, env.Committed(1), "a later member may have no count")
	})
}

func TestSessionStoresTheFirstCount(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		require.Regexp(t, "^[^;]+;partitions=1$", e.WaitCommitted(4))
	}, rctest.StartAtEnd)
}
