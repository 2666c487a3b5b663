package offsettest

import (
	"context"
	"slices"
	"strconv"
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

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/rctest"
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "old 0", "old 1")
				var hook rctest.ResetHook
				opts := append([]kgo.Opt{
					kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), rcconsumer.WithHooks(&hook),
				}, test.opts...)
				c := env.Consumer(opts...)
				rctest.ReadOffsets(t, c, 2)
				require.NoError(t, env.DeleteTopic(rctest.Topic))
				require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
				env.Produce(rctest.Topic, 0, "new 0", "new 1", "new 2")
				if test.want == nil {
					require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.UnknownTopicID)
					rctest.RequireEmptyPoll(t, c, 10*time.Second)
					rctest.Seek(c, 1)
					require.Equal(t, rctest.OffsetRange(1, 2), rctest.ReadOffsets(t, c, 2))
					return
				}
				rctest.Eventually(t, "the reset", func() bool { return len(hook.All()) == 1 && rctest.Position(c).Next >= 0 })
				env.Produce(rctest.Topic, 0, "new 3")
				var got []string
				for _, r := range rctest.Read(t, c, len(test.want)) {
					got = append(got, string(r.Value))
				}
				require.Equal(t, test.want, got)
				require.Equal(t, int64(4), rctest.Position(c).Next)
				require.Equal(t, int64(4), rctest.Position(c).HighWatermark)
			})
		})
	}
}

func TestPreviousTopicIDIsNotTreatedAsRecreation(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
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
		var hook rctest.ResetHook
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), rcconsumer.WithHooks(&hook))...)
		rctest.Eventually(t, "the old topic", func() bool { return env.FetchCount() > 0 })
		state.Store(1)
		require.Equal(t, rctest.OffsetRange(0, 2), rctest.ReadOffsets(t, c, 3))
		require.Len(t, hook.All(), 1)
		state.Store(2)
		rctest.Eventually(t, "stale Metadata responses", func() bool { return stale.Load() >= 2 })
		state.Store(1)
		rctest.RequireEmptyPoll(t, c, 20*time.Second)
		require.Len(t, hook.All(), 1)
		require.Equal(t, int64(3), rctest.Position(c).Next)
	})
}

func TestStaleTopicIDDoesNotMoveThePartition(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(rctest.Topic)}, "classic": rctest.InGroup(rctest.ManualCommit), "KIP-848": rctest.InGroup(rctest.ManualCommit, kgo.ServerSideBalancer()),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 4))
				var stale atomic.Int32
				env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
					if stale.Add(-1) >= 0 {
						return env.MetadataResponse(req, [16]byte{1}, [2]int32{0, 0})
					}
					return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
				})
				c := env.Consumer(opts...)
				rctest.Read(t, c, 5)
				stale.Store(2) // one response for the consumer and one for kgo
				c.ForceMetadataRefresh()
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				env.Update(func() {
					stub.Log = append(stub.Log, batchtest.Data(5, 6))
					stub.LSO = 7
					stub.HW = 7
				})
				require.Equal(t, rctest.OffsetRange(5, 6), rctest.ReadOffsets(t, c, 2))
				if name != "direct" {
					require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
					require.EqualValues(t, 7, env.Committed(0))
				}
			})
		})
	}
}

func TestStaleFirstTopicIDKeepsTheStartOffset(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		env.StubMetadata(func(req *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse {
			if nth == 0 {
				return env.MetadataResponse(req, [16]byte{1}, [2]int32{0, -1})
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, -1})
		})
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(5)), 5))
	})
}

// One of the two members has no partition of the old topic.
func TestEveryMemberCommitsInARecreatedTopic(t *testing.T) {
	kafkatest.Slow(t)
	for name, subscription := range map[string][]kgo.Opt{"named": nil, "regex": {kgo.ConsumeRegex()}} {
		t.Run(name, func(t *testing.T) {
			rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				opts = slices.Concat(opts, subscription, []kgo.Opt{rctest.ManualCommit})
				members := []*rctest.Member{env.Join(nil, opts...), env.Join(nil, opts...)}
				env.Produce(rctest.Topic, 0, "0")
				env.Sleep(20 * time.Second)
				require.NoError(t, env.DeleteTopic(rctest.Topic))
				require.NoError(t, env.CreateTopic(rctest.Topic, 2, nil))
				env.Produce(rctest.Topic, 0, "1", "2")
				env.Produce(rctest.Topic, 1, "3", "4")
				rctest.RequireConsumed(t, rctest.Numbers(0, 4), members...)
				env.Sleep(20 * time.Second)
				rctest.WaitForBalance(t, 2, members[0].Consumer, members[1].Consumer)
				for _, m := range members {
					require.NoError(t, m.CommitUncommittedOffsets(t.Context()))
				}
				require.Equal(t, []int64{2, 2}, []int64{env.Committed(0), env.Committed(1)})
			})
		})
	}
}

// An eager balancer revokes all partitions in any rebalance, so it is not among the cases.
func TestRecreatedTopicHoldsUpNoOther(t *testing.T) {
	kafkatest.Slow(t)
	for name, subscription := range map[string][]kgo.Opt{"named": nil, "regex": {kgo.ConsumeRegex()}} {
		t.Run(name, func(t *testing.T) {
			kafkatest.NeedsSynctests(t)
			rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				require.NoError(t, env.CreateTopic("other", 1, nil))
				var revoked atomic.Bool
				onRevoked := rcconsumer.OnPartitionsRevoked(func(_ context.Context, _ *rcconsumer.Consumer, partitions map[string][]int32) {
					revoked.CompareAndSwap(false, len(partitions["other"]) > 0)
				})
				m := env.Join(nil, slices.Concat(opts, subscription, []kgo.Opt{kgo.ConsumeTopics(rctest.Topic, "other"), onRevoked})...)
				env.Produce(rctest.Topic, 0, "0")
				env.Produce("other", 0, "1")
				rctest.RequireConsumed(t, rctest.Numbers(0, 1), m)
				env.Sleep(20 * time.Second)

				env.RecreateTopic()
				env.Produce(rctest.Topic, 0, "2")
				const last = 40
				for n := 3; n <= last; n++ {
					value := strconv.Itoa(n)
					env.Produce("other", 0, value)
					env.Sleep(time.Second)
					require.True(t, slices.ContainsFunc(m.Consumed(), func(r rctest.ConsumedRecord) bool { return r.Value == value }), "record %d is late", n)
				}
				rctest.RequireConsumed(t, rctest.Numbers(0, last), m)
				require.False(t, revoked.Load())
			}, "cooperative", "KIP-848")
		})
	}
}

func TestRegexGroupFindsATopicThatWasBrieflyMissing(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		m := env.Join(nil, slices.Concat(opts, []kgo.Opt{kgo.ConsumeRegex(), rctest.ManualCommit})...)
		env.Produce(rctest.Topic, 0, "0")
		env.Sleep(20 * time.Second)
		require.NoError(t, env.DeleteTopic(rctest.Topic))
		env.Sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
		env.Produce(rctest.Topic, 0, "1")
		rctest.RequireConsumed(t, rctest.Numbers(0, 1), m)
	})
}

// commitRecorder records the offsets and topic IDs of OffsetCommit requests.
type commitRecorder struct {
	mu      sync.Mutex
	offsets []int64
	ids     [][16]byte
}

func recordCommits(env *rctest.Env) *commitRecorder {
	s := new(commitRecorder)
	env.ControlKey(int16(kmsg.OffsetCommit), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, rt := range kreq.(*kmsg.OffsetCommitRequest).Topics {
			for _, rp := range rt.Partitions {
				s.offsets = append(s.offsets, rp.Offset)
				s.ids = append(s.ids, rt.TopicID)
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
	kafkatest.Slow(t)
	byName := kversion.Stable()
	byName.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	clusters := map[string][]kfake.Opt{"by ID": nil, "by name": {kfake.MaxVersions(byName)}}
	protocols := map[string][]kgo.Opt{"classic": nil, "KIP-848": {kgo.ServerSideBalancer()}}
	subscriptions := map[string][]kgo.Opt{
		"named": {kgo.ConsumeTopics(rctest.Topic)}, "regex": {kgo.ConsumeRegex(), kgo.ConsumeTopics("^" + rctest.Topic + "$")},
	}
	for cluster, fakes := range clusters {
		for protocol, opts := range protocols {
			for subscription, topics := range subscriptions {
				t.Run(cluster+" "+protocol+" "+subscription, func(t *testing.T) {
					rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
						// A blocked commit would also block a classic rebalance.
						testCommitAfterRecreation(t, env, protocol == "KIP-848", append(append([]kgo.Opt{kgo.MetadataMaxAge(2 * rctest.CommitInterval)}, opts...), topics...))
					}, fakes...)
				})
			}
		}
	}
}

func testCommitAfterRecreation(t *testing.T, env *rctest.Env, hold bool, opts []kgo.Opt) {
	env.Produce(rctest.Topic, 0, rctest.Values(9)...)
	all := append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.AutoCommitInterval(rctest.CommitInterval), kgo.GreedyAutoCommit()}, opts...)
	c := env.Consumer(all...)
	rctest.ReadOffsets(t, c, 9)
	rctest.Eventually(t, "the first commit", func() bool { return env.Committed(0) == 9 })

	release := func() rctest.CommitResult { return rctest.CommitResult{} }
	if hold {
		release = rctest.StartBlockedCommit(c, rctest.EpochOffsets(1, 8))
	}
	env.RecreateTopic()
	env.Produce(rctest.Topic, 0, rctest.Values(3)...)
	seen := recordCommits(env)
	id := env.TopicInfo(rctest.Topic).TopicID
	time.Sleep(10 * rctest.CommitInterval)
	require.NotContains(t, release().Results, "t/0 <nil>", "the commit for the old topic must fail")
	require.Equal(t, []int64{0, 1, 2}, rctest.ReadIgnoringErrors(t, c, 3))
	rctest.Eventually(t, "the commit in the new topic", func() bool { return env.Committed(0) == 3 })
	time.Sleep(5 * rctest.CommitInterval)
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
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		old := rctest.Read(t, c, 10)
		require.NoError(t, env.DeleteTopic(rctest.Topic))
		env.Sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, -1, env.Committed(0))
	}, capVersion(kmsg.OffsetCommit, 9))
}

func TestFetchByNameWaitsForTopicIDConfirmation(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		c := env.Consumer(rctest.StartAt(0))
		rctest.Read(t, c, 10)
		c.PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Second)
		env.RecreateTopic()
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0)) // the same leader epoch as before
		env.Produce(rctest.Topic, 0, rctest.Values(15)...)
		c.ForceMetadataRefresh()
		env.Sleep(time.Millisecond)
		c.ResumeFetchTopics(rctest.Topic)
		require.Equal(t, rctest.OffsetRange(0, 14), rctest.ReadOffsets(t, c, 15))
	}, capVersion(kmsg.Fetch, 12))
}

func TestOneSlowMetadataResponseDoesNotHideARecreationForLong(t *testing.T) {
	// A log that has shrunk ends the pause after the slow response.
	for records, limit := range map[int]time.Duration{15: partition.MaxVerifyPause + 10*time.Second, 5: 10 * time.Second} {
		t.Run(strconv.Itoa(records), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				c := env.Consumer(rctest.StartAt(0))
				rctest.Read(t, c, 10)
				c.PauseFetchTopics(rctest.Topic) // no Fetch sees the topic missing
				var delayed atomic.Bool
				env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
					env.DropControl()
					env.SleepControl(func() { time.Sleep(9 * time.Second) })
					delayed.Store(true)
					return nil, nil, false
				})
				rctest.Eventually(t, "the slow response", delayed.Load)
				env.Sleep(time.Second)
				env.RecreateTopic()
				require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0)) // the same leader epoch as before
				env.Produce(rctest.Topic, 0, rctest.Values(records)...)
				env.Sleep(limit)
				require.Zero(t, rctest.Position(c).Next)
			}, capVersion(kmsg.Fetch, 12))
		})
	}
}

func TestFetchedCommitIsNotAppliedToARecreatedTopic(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		env.StoreCommit(10, "")
		recreate := sync.OnceFunc(func() {
			env.RecreateTopic()
			env.Produce(rctest.Topic, 0, rctest.Values(15)...)
		})
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit, rctest.AdjustOffsets(func(map[string]map[int32]kgo.Offset) { recreate() }))...)
		require.Equal(t, rctest.OffsetRange(0, 14), rctest.OffsetsOf(rctest.CollectRecords(t, c, 15)))
	})
}

func TestSeekDoesNotCarryOverIntoARecreatedTopic(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(4)...)
		c := env.Consumer(rctest.StartAt(0))
		c.PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Second)
		rctest.Seek(c, 2)
		env.RecreateTopic()
		env.Produce(rctest.Topic, 0, rctest.Values(4)...)
		c.ResumeFetchTopics(rctest.Topic)
		require.Equal(t, rctest.OffsetRange(0, 3), rctest.ReadOffsets(t, c, 4))
	})
}

func TestRegexGroupDoesNotRecreateADeletedTopic(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(kgo.ConsumeRegex(), kgo.AllowAutoTopicCreation(), rctest.ManualCommit)...)
		rctest.Read(t, c, 1)
		require.NoError(t, env.DeleteTopic(rctest.Topic))
		env.Sleep(time.Minute)
		require.Nil(t, env.TopicInfo(rctest.Topic))
		require.Empty(t, rctest.Assignment(c))
	}, kfake.AllowAutoTopicCreation())
}

// Until a Fetch succeeds, a new topic ID may only correct stale metadata. A lower end offset
// rules that out.
func TestRecreationBeforeTheFirstFetchFollowsResetPolicy(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(6)...)
		link := env.NewLink()
		first := link.Lose(-1, kmsg.Fetch)
		c := env.Consumer(link.Option(), kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		<-first
		link.Lose(-1, kmsg.Fetch, kmsg.Metadata)
		env.RecreateTopic()
		end := env.BeginTxn(rctest.Topic, 0, rctest.Values(8)...)
		link.SetRule(nil)
		env.Sleep(10 * time.Second)
		end(true)
		require.Equal(t, rctest.OffsetRange(0, 7), rctest.OffsetsOf(rctest.CollectRecords(t, c, 8)))
	})
}

func TestStartOffsetIsConfirmedWithoutALongPoll(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		rctest.RequireEmptyPoll(t, env.Consumer(rctest.StartFrom(kgo.NewOffset().AtEnd())), 2*time.Second)
		fetches := env.FetchesOf(stub)
		require.Zero(t, fetches[0].MaxWait)
		require.Positive(t, fetches[1].MaxWait)
	})
}

// kgo keeps using an ID that the coordinator has rejected.
func TestGroupResubscribesIfOffsetFetchRejectsTheTopicID(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		fault := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: rctest.Topic, Err: kerr.UnknownTopicID, Count: -1})
		c := env.Consumer(rctest.InGroup()...)
		require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.UnknownTopicID)
		fault.Remove()
		rctest.CollectRecords(t, c, 1)
	})
}
