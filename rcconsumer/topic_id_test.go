package rcconsumer_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Offsets of the old topic are invalid in the new one. Sources: KAFKA-12257,
// twmb/franz-go#908 and #1364.
func TestRecreatedTopicFollowsResetPolicy(t *testing.T) {
	tests := []struct {
		name string
		opts []kgo.Opt
		want []string
	}{
		{"default", nil, []string{"new 0", "new 1", "new 2", "new 3"}},
		{"end", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}, []string{"new 3"}},
		{"no reset", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())}, nil},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				env.Produce(Topic, 0, "old 0", "old 1")
				var hook ResetHook
				opts := append([]kgo.Opt{
					kgo.ConsumeTopics(Topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), rcconsumer.WithHooks(&hook),
				}, test.opts...)
				c := env.Consumer(opts...)
				ReadOffsets(t, c, 2)
				require.NoError(t, env.DeleteTopic(Topic))
				require.NoError(t, env.CreateTopic(Topic, 1, nil))
				env.Produce(Topic, 0, "new 0", "new 1", "new 2")
				if test.want == nil {
					require.ErrorIs(t, PollError(t, c).Err, kerr.UnknownTopicID)
					RequireEmptyPoll(t, c, 10*time.Second)
					Seek(c, 1)
					require.Equal(t, OffsetRange(1, 2), ReadOffsets(t, c, 2))
					return
				}
				Eventually(t, "the reset", func() bool { return len(hook.All()) == 1 && Position(c).Next >= 0 })
				env.Produce(Topic, 0, "new 3")
				var got []string
				for _, r := range Read(t, c, len(test.want)) {
					got = append(got, string(r.Value))
				}
				require.Equal(t, test.want, got)
				require.Equal(t, int64(4), Position(c).Next)
				require.Equal(t, int64(4), Position(c).HighWatermark)
			})
		})
	}
}

func TestPreviousTopicIDIsNotTreatedAsRecreation(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Stub(0, batchtest.Data(0, 2))
		old := env.TopicID
		env.Update(func() { env.TopicID[3] ^= 0x55 })
		var state, stale atomic.Int32 // state 0: old ID, 1: new ID, 2: old once more
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			switch state.Load() {
			case 0:
				return env.MetadataResponse(req, old, [2]int32{0, 0})
			case 2:
				stale.Add(1)
				return env.MetadataResponse(req, old, [2]int32{0, 0})
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
		})
		var hook ResetHook
		c := env.Consumer(append(FastMetadata, StartAt(0), rcconsumer.WithHooks(&hook))...)
		Eventually(t, "the old topic", func() bool { return env.FetchCount() > 0 })
		state.Store(1)
		require.Equal(t, OffsetRange(0, 2), ReadOffsets(t, c, 3))
		require.Len(t, hook.All(), 1)
		state.Store(2)
		Eventually(t, "stale Metadata responses", func() bool { return stale.Load() >= 2 })
		state.Store(1)
		RequireEmptyPoll(t, c, 20*time.Second)
		require.Len(t, hook.All(), 1)
		require.Equal(t, int64(3), Position(c).Next)
	})
}

func TestStaleTopicIDDoesNotMoveThePartition(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(Topic)}, "classic": InGroup(ManualCommit), "KIP-848": InGroup(ManualCommit, kgo.ServerSideBalancer()),
	} {
		t.Run(name, func(t *testing.T) {
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				stub := env.Stub(0, batchtest.Data(0, 4))
				var stale atomic.Int32
				env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
					if stale.Add(-1) >= 0 {
						return env.MetadataResponse(req, [16]byte{1}, [2]int32{0, 0})
					}
					return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
				})
				c := env.Consumer(opts...)
				Read(t, c, 5)
				stale.Store(2) // one response for the consumer and one for kgo
				c.ForceMetadataRefresh()
				RequireEmptyPoll(t, c, 10*time.Second)
				env.Update(func() { stub.Log, stub.LSO, stub.HW = append(stub.Log, batchtest.Data(5, 6)), 7, 7 })
				require.Equal(t, OffsetRange(5, 6), ReadOffsets(t, c, 2))
				if name != "direct" {
					require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
					require.EqualValues(t, 7, env.Committed(0))
				}
			})
		})
	}
}

func TestStaleFirstTopicIDKeepsTheStartOffset(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		env.StubMetadata(func(req *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse {
			if nth == 0 {
				return env.MetadataResponse(req, [16]byte{1}, [2]int32{0, -1})
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, -1})
		})
		require.Equal(t, OffsetRange(5, 9), ReadOffsets(t, env.Consumer(StartAt(5)), 5))
	})
}

// One of the two members has no partition of the old topic.
func TestEveryMemberCommitsInARecreatedTopic(t *testing.T) {
	for name, subscription := range map[string][]kgo.Opt{"named": nil, "regex": {kgo.ConsumeRegex()}} {
		t.Run(name, func(t *testing.T) {
			ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
				opts = slices.Concat(opts, subscription, []kgo.Opt{ManualCommit})
				members := []*Member{env.Join(nil, opts...), env.Join(nil, opts...)}
				env.Produce(Topic, 0, "0")
				env.Sleep(20 * time.Second)
				require.NoError(t, env.DeleteTopic(Topic))
				require.NoError(t, env.CreateTopic(Topic, 2, nil))
				env.Produce(Topic, 0, "1", "2")
				env.Produce(Topic, 1, "3", "4")
				RequireConsumed(t, Numbers(0, 4), members...)
				env.Sleep(20 * time.Second)
				WaitForBalance(t, 2, members[0].Consumer, members[1].Consumer)
				for _, m := range members {
					require.NoError(t, m.CommitUncommittedOffsets(t.Context()))
				}
				require.Equal(t, []int64{2, 2}, []int64{env.Committed(0), env.Committed(1)})
			})
		})
	}
}

func TestRegexGroupFindsATopicThatWasBrieflyMissing(t *testing.T) {
	ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
		m := env.Join(nil, slices.Concat(opts, []kgo.Opt{kgo.ConsumeRegex(), ManualCommit})...)
		env.Produce(Topic, 0, "0")
		env.Sleep(20 * time.Second)
		require.NoError(t, env.DeleteTopic(Topic))
		env.Sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(Topic, 1, nil))
		env.Produce(Topic, 0, "1")
		RequireConsumed(t, Numbers(0, 1), m)
	})
}

// commitRecorder records the offsets and topic IDs of OffsetCommit requests.
type commitRecorder struct {
	mu      sync.Mutex
	offsets []int64
	ids     [][16]byte
}

func recordCommits(env *Env) *commitRecorder {
	s := new(commitRecorder)
	env.ControlKey(int16(kmsg.OffsetCommit), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, rt := range kreq.(*kmsg.OffsetCommitRequest).Topics {
			for _, rp := range rt.Partitions {
				s.offsets, s.ids = append(s.offsets, rp.Offset), append(s.ids, rt.TopicID)
			}
		}
		return nil, nil, false
	})
	return s
}

// Offsets of a deleted topic are invalid in a new topic with the same name. From
// OffsetCommit v10 the broker checks the topic ID. With older versions, only the
// consumer can.
func TestOldOffsetsAreNotCommittedToRecreatedTopic(t *testing.T) {
	byName := kversion.Stable()
	byName.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	clusters := map[string][]kfake.Opt{"by ID": nil, "by name": {kfake.MaxVersions(byName)}}
	protocols := map[string][]kgo.Opt{"classic": nil, "KIP-848": {kgo.ServerSideBalancer()}}
	subscriptions := map[string][]kgo.Opt{
		"named": {kgo.ConsumeTopics(Topic)}, "regex": {kgo.ConsumeRegex(), kgo.ConsumeTopics("^" + Topic + "$")},
	}
	for cluster, fakes := range clusters {
		for protocol, opts := range protocols {
			for subscription, topics := range subscriptions {
				t.Run(cluster+" "+protocol+" "+subscription, func(t *testing.T) {
					WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
						// A blocked commit would also block a classic rebalance.
						testCommitAfterRecreation(t, env, protocol == "KIP-848", append(append([]kgo.Opt{kgo.MetadataMaxAge(2 * CommitInterval)}, opts...), topics...))
					}, fakes...)
				})
			}
		}
	}
}

func testCommitAfterRecreation(t *testing.T, env *Env, hold bool, opts []kgo.Opt) {
	env.Produce(Topic, 0, Values(9)...)
	all := append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.AutoCommitInterval(CommitInterval), kgo.GreedyAutoCommit()}, opts...)
	c := env.Consumer(all...)
	ReadOffsets(t, c, 9)
	Eventually(t, "the first commit", func() bool { return env.Committed(0) == 9 })

	release := func() CommitResult { return CommitResult{} }
	if hold {
		release = StartBlockedCommit(c, EpochOffsets(1, 8))
	}
	env.RecreateTopic()
	env.Produce(Topic, 0, Values(3)...)
	seen := recordCommits(env)
	id := env.TopicInfo(Topic).TopicID
	time.Sleep(10 * CommitInterval)
	require.NotContains(t, release().Results, "t/0 <nil>", "the commit for the old topic must fail")
	require.Equal(t, []int64{0, 1, 2}, ReadIgnoringErrors(t, c, 3))
	Eventually(t, "the commit in the new topic", func() bool { return env.Committed(0) == 3 })
	time.Sleep(5 * CommitInterval)
	require.EqualValues(t, 3, env.Committed(0))
	seen.mu.Lock()
	defer seen.mu.Unlock()
	for i := range seen.offsets {
		if seen.ids[i] == id || seen.ids[i] == [16]byte{} {
			require.EqualValues(t, 3, seen.offsets[i])
		}
	}
}

// capVersion sets kfake's maximum version of one API.
func capVersion(key kmsg.Key, version int16) kfake.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(key), version)
	return kfake.MaxVersions(versions)
}

func TestCommitByNameDetectsRecreatedTopic(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		c := env.Consumer(InGroup(ManualCommit)...)
		old := Read(t, c, 10)
		require.NoError(t, env.DeleteTopic(Topic))
		env.Sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(Topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, -1, env.Committed(0))
	}, capVersion(kmsg.OffsetCommit, 9))
}

func TestFetchByNameWaitsForTopicIDConfirmation(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		c := env.Consumer(StartAt(0))
		Read(t, c, 10)
		c.PauseFetchTopics(Topic)
		env.Sleep(time.Second)
		env.RecreateTopic()
		require.NoError(t, env.MoveTopicPartition(Topic, 0, 0)) // the same leader epoch as before
		env.Produce(Topic, 0, Values(15)...)
		c.ForceMetadataRefresh()
		env.Sleep(time.Millisecond)
		c.ResumeFetchTopics(Topic)
		require.Equal(t, OffsetRange(0, 14), ReadOffsets(t, c, 15))
	}, capVersion(kmsg.Fetch, 12))
}

func TestFetchedCommitIsNotAppliedToARecreatedTopic(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		env.StoreCommit(10, "")
		recreate := sync.OnceFunc(func() {
			env.RecreateTopic()
			env.Produce(Topic, 0, Values(15)...)
		})
		c := env.Consumer(InGroup(ManualCommit, AdjustOffsets(func(map[string]map[int32]kgo.Offset) { recreate() }))...)
		require.Equal(t, OffsetRange(0, 14), OffsetsOf(CollectRecords(t, c, 15)))
	})
}

func TestSeekDoesNotCarryOverIntoARecreatedTopic(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(4)...)
		c := env.Consumer(StartAt(0))
		c.PauseFetchTopics(Topic)
		env.Sleep(time.Second)
		Seek(c, 2)
		env.RecreateTopic()
		env.Produce(Topic, 0, Values(4)...)
		c.ResumeFetchTopics(Topic)
		require.Equal(t, OffsetRange(0, 3), ReadOffsets(t, c, 4))
	})
}

func TestRegexGroupDoesNotRecreateADeletedTopic(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, "a")
		c := env.Consumer(InGroup(kgo.ConsumeRegex(), kgo.AllowAutoTopicCreation(), ManualCommit)...)
		Read(t, c, 1)
		require.NoError(t, env.DeleteTopic(Topic))
		env.Sleep(time.Minute)
		require.Nil(t, env.TopicInfo(Topic))
		require.Empty(t, Assignment(c))
	}, kfake.AllowAutoTopicCreation())
}

// Until a Fetch succeeds, a new topic ID may only correct stale metadata. A lower end offset
// rules that out.
func TestRecreationBeforeTheFirstFetchFollowsResetPolicy(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(6)...)
		link := env.NewLink()
		first := link.Lose(-1, kmsg.Fetch)
		c := env.Consumer(link.Option(), kgo.ConsumeTopics(Topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		<-first
		link.Lose(-1, kmsg.Fetch, kmsg.Metadata)
		env.RecreateTopic()
		end := env.BeginTxn(Topic, 0, Values(8)...)
		link.SetRule(nil)
		env.Sleep(10 * time.Second)
		end(true)
		require.Equal(t, OffsetRange(0, 7), OffsetsOf(CollectRecords(t, c, 8)))
	})
}

func TestStartOffsetIsConfirmedWithoutALongPoll(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		stub := StubDefaultLog(env)
		RequireEmptyPoll(t, env.Consumer(StartFrom(kgo.NewOffset().AtEnd())), 2*time.Second)
		fetches := env.FetchesOf(stub)
		require.Zero(t, fetches[0].MaxWait)
		require.Positive(t, fetches[1].MaxWait)
	})
}

// kgo keeps using an ID that the coordinator has rejected.
func TestGroupResubscribesIfOffsetFetchRejectsTheTopicID(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, "a")
		fault := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: Topic, Err: kerr.UnknownTopicID, Count: -1})
		c := env.Consumer(InGroup()...)
		require.ErrorIs(t, PollError(t, c).Err, kerr.UnknownTopicID)
		fault.Remove()
		CollectRecords(t, c, 1)
	})
}
