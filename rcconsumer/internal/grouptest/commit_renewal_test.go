package grouptest

import (
	"context"
	"fmt"
	"strings"
	"sync"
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
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var kip848 = kgo.ServerSideBalancer()

// logCommits returns a function that lists the offsets that the coordinator has received since its last call.
func logCommits(env *rctest.Env) (take func() []string) {
	var mu sync.Mutex
	var all []string
	add := func(kind string, offset int64, epoch int32, metadata *string) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, fmt.Sprint(kind, " ", offset, " ", epoch, " ", *metadata))
	}
	env.ControlKey(int16(kmsg.OffsetCommit), func(req kmsg.Request) (kmsg.Response, error, bool) {
		for _, t := range req.(*kmsg.OffsetCommitRequest).Topics {
			for _, p := range t.Partitions {
				add("plain", p.Offset, p.LeaderEpoch, p.Metadata)
			}
		}
		return nil, nil, false
	})
	env.ControlKey(int16(kmsg.TxnOffsetCommit), func(req kmsg.Request) (kmsg.Response, error, bool) {
		for _, t := range req.(*kmsg.TxnOffsetCommitRequest).Topics {
			for _, p := range t.Partitions {
				add("txn", p.Offset, p.LeaderEpoch, p.Metadata)
			}
		}
		return nil, nil, false
	})
	return func() (taken []string) {
		mu.Lock()
		defer mu.Unlock()
		taken, all = all, nil
		return taken
	}
}

func storeCommitWithEpoch(env *rctest.Env, offset int64) {
	var all kadm.Offsets
	all.Add(kadm.Offset{Topic: rctest.Topic, At: offset, LeaderEpoch: 0, Metadata: "kept"})
	require.NoError(env.T, kadm.NewClient(env.KgoClient()).CommitAllOffsets(env.T.Context(), "g", all))
}

func newSession(env *rctest.Env, opts ...kgo.Opt) *rcconsumer.GroupTransactSession {
	s, err := rcconsumer.NewGroupTransactSession(append(append(env.Options(), rctest.InGroup(opts...)...), kgo.TransactionalID("tx"))...)
	require.NoError(env.T, err)
	env.T.Cleanup(s.Close)
	return s
}

func TestWhichMembersRenewACommit(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	adjust := rctest.AdjustOffsets(func(starts map[string]map[int32]kgo.Offset) { starts[rctest.Topic][0] = rctest.Exactly(1) })
	for name, test := range map[string]struct {
		opts    []kgo.Opt
		session bool
		want    string
	}{
		"auto-commit":         {opts: []kgo.Opt{kip848}, want: "plain"},
		"a long interval":     {opts: []kgo.Opt{kip848, kgo.AutoCommitInterval(time.Hour)}, want: "plain"},
		"marks":               {opts: []kgo.Opt{kip848, kgo.AutoCommitMarks()}, want: "plain"},
		"manual commits":      {opts: []kgo.Opt{kip848, rctest.ManualCommit}, want: "plain"},
		"a start elsewhere":   {opts: []kgo.Opt{kip848, rctest.ManualCommit, adjust}, want: "plain"},
		"commits by name":     {opts: []kgo.Opt{kip848, kgo.MaxVersions(kversion.V4_0_0())}, want: "plain"},
		"a session":           {opts: []kgo.Opt{kip848}, session: true, want: "txn"},
		"a classic group":     {},
		"a classic session":   {session: true},
		"kgo's fallback":      {opts: []kgo.Opt{kip848, kgo.MaxVersions(kversion.V3_5_0())}},
		"its own transaction": {opts: []kgo.Opt{kip848, kgo.TransactionalID("own")}},
		"commits like kgo's":  {opts: []kgo.Opt{kip848, rcconsumer.CommitThroughMarkers(false)}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a", "b", "c")
				storeCommitWithEpoch(env, 3)
				commits := logCommits(env)
				if test.session {
					newSession(env, test.opts...)
				} else {
					env.Consumer(rctest.InGroup(test.opts...)...)
				}

				var want []string
				if test.want != "" {
					want = []string{test.want + " 3 0 kept"}
				}
				env.Sleep(11 * time.Second)
				require.Equal(t, want, commits(), "for the assignment")
				env.Sleep(20 * time.Second)
				require.Empty(t, commits())
				env.Sleep(15 * time.Second)
				require.Equal(t, want, commits(), "after 30 s")
			})
		})
	}
}

func TestClassicGroupRenewsOnlyLatePartitions(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"plain", "txn"} {
		t.Run(kind, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 1, "a", "b")
				var commits kadm.Offsets
				commits.Add(kadm.Offset{Topic: rctest.Topic, Partition: 0, At: 0, Metadata: "kept;partitions=1"})
				commits.Add(kadm.Offset{Topic: rctest.Topic, Partition: 1, At: 2, Metadata: "kept;partitions=1"})
				require.NoError(t, kadm.NewClient(env.KgoClient()).CommitAllOffsets(t.Context(), "g", commits))
				renewals := logCommits(env)
				if kind == "txn" {
					newSession(env, rctest.StartAtEnd)
				} else {
					env.Consumer(rctest.InGroup(rctest.StartAtEnd)...)
				}
				env.Sleep(46 * time.Second)
				want := kind + " 2 0 kept;partitions=1"
				require.Equal(t, []string{want, want}, renewals())
			})
		})
	}
}

func TestShortRunRenewsWhenItLeaves(t *testing.T) {
	t.Parallel()
	for kind, start := range map[string]func(*rctest.Env) member{
		"plain": func(env *rctest.Env) member { return env.Consumer(rctest.InGroup(kip848)...) },
		"txn":   func(env *rctest.Env) member { return newSession(env, kip848) },
	} {
		t.Run(kind, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				storeCommitWithEpoch(env, 1)
				commits := logCommits(env)
				c := start(env)
				env.Sleep(2 * time.Second)
				c.Close()
				require.Equal(t, []string{kind + " 1 0 kept"}, commits())
			})
		})
	}
}

func TestBusySessionRenewsInItsTransactions(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		storeCommitWithEpoch(env, 1)
		commits := logCommits(env)
		s := newSession(env, kip848, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		for range 5 {
			require.NoError(t, s.Begin())
			require.NoError(t, s.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic, Partition: 1}).FirstErr())
			env.Sleep(9 * time.Second)
			committed, err := s.End(t.Context(), kgo.TryCommit)
			require.NoError(t, err)
			require.True(t, committed)
		}
		require.Equal(t, []string{"txn 1 0 kept", "txn 1 0 kept"}, commits())
	})
}

// The seek back to 1 is the mark, and an hour may pass before its commit.
func TestRenewalKeepsAPendingSeekBack(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		storeCommitWithEpoch(env, 3)
		c := env.JoinedConsumer(kip848, kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour))
		rctest.Seek(c, 1)
		commits := logCommits(env)
		env.Sleep(40 * time.Second)
		require.Contains(t, commits(), "plain 3 0 kept")
		require.NoError(t, c.CommitMarkedOffsets(t.Context()))
		require.EqualValues(t, 1, env.Committed(0))
	})
}

func TestRenewalUndoesNoCommitThatTheConsumerHasNotSeen(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		storeCommitWithEpoch(env, 1)
		c := env.JoinedConsumer(kip848, rctest.ManualCommit)
		rctest.Read(t, c, 2)
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Group = "g"
		req.MemberID, req.Generation = c.GroupMetadata()
		req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: rctest.Topic, TopicID: env.TopicID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 3, Metadata: new("own")}}}}
		_, err := req.RequestWith(t.Context(), c.Kgo())
		require.NoError(t, err)

		commits := logCommits(env)
		env.Sleep(35 * time.Second)
		require.Equal(t, []string{"plain 3 0 own"}, commits())
	})
}

// As in Java programs, another client commits the records in its transaction. That can begin at any moment after the poll.
func TestRenewalWaitsForATransactionOfAnotherClient(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		storeCommitWithEpoch(env, 1)
		commits := logCommits(env)
		var stable atomic.Bool
		env.ControlKey(int16(kmsg.OffsetFetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			stable.Store(req.(*kmsg.OffsetFetchRequest).RequireStable)
			return nil, nil, false
		})
		c := env.Consumer(rctest.InGroup(kip848, rctest.ManualCommit)...)
		records := rctest.Read(t, c, 2)
		env.Sleep(time.Minute)
		require.Empty(t, commits())
		require.True(t, stable.Load(), "a pending offset must show")

		require.NoError(t, c.CommitRecords(t.Context(), records[0]))
		env.Sleep(40 * time.Second)
		require.Len(t, commits(), 2, "this program commits through the consumer")
	})
}

func TestMovedCoordinatorFailsNoRenewal(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		storeCommitWithEpoch(env, 0)
		var warnings rctest.WarningLog
		env.JoinedConsumer(kip848, kgo.WithLogger(&warnings))
		commits := logCommits(env)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Err: kerr.NotCoordinator, Count: 1})
		env.Sleep(45 * time.Second)
		require.Len(t, commits(), 1)
		require.Empty(t, warnings.Lines())
	})
}

// refuseLargeCommits imitates the coordinator's limit of 1 MiB for a batch.
func refuseLargeCommits(env *rctest.Env) {
	for _, key := range []kmsg.Key{kmsg.OffsetCommit, kmsg.TxnOffsetCommit} {
		env.ControlKey(int16(key), func(req kmsg.Request) (kmsg.Response, error, bool) {
			if len(req.AppendTo(nil)) < 1<<20 {
				return nil, nil, false
			}
			env.KeepControl()
			return nil, kerr.InvalidCommitOffsetSize, true
		})
	}
}

func TestLargeRenewalIsSplit(t *testing.T) {
	t.Parallel()
	const partitions = 300
	for name, start := range map[string]func(*rctest.Env){
		"plain": func(env *rctest.Env) { env.Consumer(rctest.InGroup(kip848)...) },
		"txn":   func(env *rctest.Env) { newSession(env, kip848) },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				var all kadm.Offsets
				for p := range int32(partitions) {
					all.Add(kadm.Offset{Topic: rctest.Topic, Partition: p, LeaderEpoch: -1, Metadata: strings.Repeat("x", 4000)})
				}
				require.NoError(t, kadm.NewClient(env.KgoClient()).CommitAllOffsets(t.Context(), "g", all))
				refuseLargeCommits(env)
				commits := logCommits(env)
				start(env)
				env.Sleep(25 * time.Second)
				require.Len(t, commits(), partitions, "each once")
			})
		})
	}
}

// The long name makes these offsets larger than the coordinator's batch, as 7,000 are with a short one.
func TestRealStartsOfManyPartitionsAreCommitted(t *testing.T) {
	t.Parallel()
	const partitions = 120
	for _, client := range []string{"rcconsumer", "session"} {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			cluster := kafkatest.Real(t, kafkatest.Config{})
			topic, group := cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitions}), kafkatest.Name(t)+strings.Repeat("g", 10_000)
			newMember(t, cluster, client, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), rctest.StartAtEnd, kip848)
			kafkatest.Wait(t, "all commits", func(ctx context.Context) (string, bool) {
				commits, err := cluster.Admin().FetchOffsets(ctx, group)
				return fmt.Sprint(len(commits[topic]), err), len(commits[topic]) == partitions
			})
		})
	}
}

// The groups stop at the same time, after their commits have been quiet for longer than the retention.
func TestRealQuietCommitOutlastsAStop(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{Settings: map[string]string{"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "500"}})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	cluster.Produce(t, topic, 0, kafkatest.Values("a"))
	var start kadm.Offsets
	start.Add(kadm.Offset{Topic: topic, At: 1, LeaderEpoch: -1})
	members := make(map[string]member)
	for _, client := range []string{"rcconsumer", "session", "kgo"} {
		require.NoError(t, cluster.Admin().CommitAllOffsets(t.Context(), topic+client, start))
		members[client] = newMember(t, cluster, client, kgo.ConsumerGroup(topic+client), kgo.ConsumeTopics(topic), kip848)
	}
	expires := func(group string) {
		kafkatest.Wait(t, "the expiry", func(ctx context.Context) (string, bool) {
			commits, err := cluster.Admin().FetchOffsets(ctx, group)
			return fmt.Sprint(err), len(commits[topic]) == 0
		})
	}

	rctest.Poll(members["kgo"], time.Minute) // nothing shows the age of a commit
	for _, m := range members {
		m.Close()
	}
	expires(topic + "kgo")
	for _, client := range []string{"rcconsumer", "session"} {
		require.EqualValues(t, 1, groupCommit(t, cluster, topic+client, topic).At, client)
	}
}

// The classic groups have an added partition, which stays quiet for longer than the retention. A rollback then drops its topic.
func TestRealLatePartitionOutlastsARollback(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{Settings: map[string]string{"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "500"}})
	topic, other := cluster.Topic(t, kafkatest.TopicConfig{Partitions: 2}), cluster.Topic(t, kafkatest.TopicConfig{})
	cluster.Produce(t, topic, 1, kafkatest.Values("handled"))
	var commits kadm.Offsets
	commits.Add(kadm.Offset{Topic: topic, Partition: 1, At: 1, LeaderEpoch: -1, Metadata: "member;partitions=1"})
	start := func(client, topic string) member {
		return newMember(t, cluster, client, kgo.ConsumerGroup(other+client), kgo.ConsumeTopics(topic), rctest.StartAtEnd, kgo.Balancers(kgo.RangeBalancer()))
	}
	clients := []string{"rcconsumer", "session", "kgo"}
	var members []member
	for _, client := range clients {
		require.NoError(t, cluster.Admin().CommitAllOffsets(t.Context(), other+client, commits))
		members = append(members, start(client, topic))
	}

	rctest.Poll(members[2], time.Minute) // nothing shows the age of a commit
	for i, client := range clients {
		members[i].Close()
		members[i] = start(client, other)
		firstOffsetRead(t, cluster, members[i], other, 0)
	}
	kafkatest.Wait(t, "the expiry of kgo's commit", func(ctx context.Context) (string, bool) {
		commits, err := cluster.Admin().FetchOffsets(ctx, other+"kgo")
		return fmt.Sprint(err), err == nil && len(commits[topic]) == 0
	})
	cluster.Produce(t, topic, 1, kafkatest.Values("new"))
	for i, client := range clients[:2] {
		members[i].Close()
		require.EqualValues(t, 1, firstOffsetRead(t, cluster, start(client, topic), topic, 1), client)
	}
}
