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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "old 0", "old 1")
				var hook resetHook
				opts := append([]kgo.Opt{
					kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), rcconsumer.WithHooks(&hook),
				}, test.opts...)
				c := env.consumer(opts...)
				readOffsets(t, c, 2)
				require.NoError(t, env.DeleteTopic(topic))
				require.NoError(t, env.CreateTopic(topic, 1, nil))
				env.produce(topic, 0, "new 0", "new 1", "new 2")
				if test.want == nil {
					require.ErrorIs(t, pollError(t, c).Err, kerr.UnknownTopicID)
					requireEmptyPoll(t, c, 10*time.Second)
					seek(c, 1)
					require.Equal(t, offsetRange(1, 2), readOffsets(t, c, 2))
					return
				}
				eventually(t, "the reset", func() bool { return len(hook.all()) == 1 && position(c).Next >= 0 })
				env.produce(topic, 0, "new 3")
				var got []string
				for _, r := range read(t, c, len(test.want)) {
					got = append(got, string(r.Value))
				}
				require.Equal(t, test.want, got)
				require.Equal(t, int64(4), position(c).Next)
				require.Equal(t, int64(4), position(c).HighWatermark)
			})
		})
	}
}

func TestPreviousTopicIDIsNotTreatedAsRecreation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 2))
		old := env.topicID
		env.update(func() { env.topicID[3] ^= 0x55 })
		var state, stale atomic.Int32 // state 0: old ID, 1: new ID, 2: old once more
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			switch state.Load() {
			case 0:
				return env.metadataResponse(req, old, [2]int32{0, 0})
			case 2:
				stale.Add(1)
				return env.metadataResponse(req, old, [2]int32{0, 0})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
		})
		var hook resetHook
		c := env.consumer(append(fastMetadata, startAt(0), rcconsumer.WithHooks(&hook))...)
		eventually(t, "the old topic", func() bool { return env.fetchCount() > 0 })
		state.Store(1)
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		require.Len(t, hook.all(), 1)
		state.Store(2)
		eventually(t, "stale Metadata responses", func() bool { return stale.Load() >= 2 })
		state.Store(1)
		requireEmptyPoll(t, c, 20*time.Second)
		require.Len(t, hook.all(), 1)
		require.Equal(t, int64(3), position(c).Next)
	})
}

func TestStaleTopicIDDoesNotMoveThePartition(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(topic)}, "classic": inGroup(manualCommit), "KIP-848": inGroup(manualCommit, kgo.ServerSideBalancer()),
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4))
				var stale atomic.Int32
				env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
					if stale.Add(-1) >= 0 {
						return env.metadataResponse(req, [16]byte{1}, [2]int32{0, 0})
					}
					return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
				})
				c := env.consumer(opts...)
				read(t, c, 5)
				stale.Store(2) // one response for the consumer and one for kgo
				c.ForceMetadataRefresh()
				requireEmptyPoll(t, c, 10*time.Second)
				env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(5, 6)), 7, 7 })
				require.Equal(t, offsetRange(5, 6), readOffsets(t, c, 2))
				if name != "direct" {
					require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
					require.EqualValues(t, 7, env.committed(0))
				}
			})
		})
	}
}

func TestStaleFirstTopicIDKeepsTheStartOffset(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		env.stubMetadata(func(req *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse {
			if nth == 0 {
				return env.metadataResponse(req, [16]byte{1}, [2]int32{0, -1})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, -1})
		})
		require.Equal(t, offsetRange(5, 9), readOffsets(t, env.consumer(startAt(5)), 5))
	})
}

// One of the two members has no partition of the old topic.
func TestEveryMemberCommitsInARecreatedTopic(t *testing.T) {
	for name, subscription := range map[string][]kgo.Opt{"named": nil, "regex": {kgo.ConsumeRegex()}} {
		t.Run(name, func(t *testing.T) {
			forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
				opts = slices.Concat(opts, subscription, []kgo.Opt{manualCommit})
				members := []*member{env.join(nil, opts...), env.join(nil, opts...)}
				env.produce(topic, 0, "0")
				env.sleep(20 * time.Second)
				require.NoError(t, env.DeleteTopic(topic))
				require.NoError(t, env.CreateTopic(topic, 2, nil))
				env.produce(topic, 0, "1", "2")
				env.produce(topic, 1, "3", "4")
				requireConsumed(t, numbers(0, 4), members...)
				env.sleep(20 * time.Second)
				waitForBalance(t, 2, members[0].Consumer, members[1].Consumer)
				for _, m := range members {
					require.NoError(t, m.CommitUncommittedOffsets(t.Context()))
				}
				require.Equal(t, []int64{2, 2}, []int64{env.committed(0), env.committed(1)})
			})
		})
	}
}

func TestRegexGroupFindsATopicThatWasBrieflyMissing(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		m := env.join(nil, slices.Concat(opts, []kgo.Opt{kgo.ConsumeRegex(), manualCommit})...)
		env.produce(topic, 0, "0")
		env.sleep(20 * time.Second)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		env.produce(topic, 0, "1")
		requireConsumed(t, numbers(0, 1), m)
	})
}

// commitRecorder records the offsets and topic IDs of OffsetCommit requests.
type commitRecorder struct {
	mu      sync.Mutex
	offsets []int64
	ids     [][16]byte
}

func recordCommits(env *testEnv) *commitRecorder {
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
		"named": {kgo.ConsumeTopics(topic)}, "regex": {kgo.ConsumeRegex(), kgo.ConsumeTopics("^" + topic + "$")},
	}
	for cluster, fakes := range clusters {
		for protocol, opts := range protocols {
			for subscription, topics := range subscriptions {
				t.Run(cluster+" "+protocol+" "+subscription, func(t *testing.T) {
					withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
						// A blocked commit would also block a classic rebalance.
						testCommitAfterRecreation(t, env, protocol == "KIP-848", append(append([]kgo.Opt{kgo.MetadataMaxAge(2 * commitInterval)}, opts...), topics...))
					}, fakes...)
				})
			}
		}
	}
}

func testCommitAfterRecreation(t *testing.T, env *testEnv, hold bool, opts []kgo.Opt) {
	env.produce(topic, 0, values(9)...)
	all := append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.AutoCommitInterval(commitInterval), kgo.GreedyAutoCommit()}, opts...)
	c := env.consumer(all...)
	readOffsets(t, c, 9)
	eventually(t, "the first commit", func() bool { return env.committed(0) == 9 })

	release := func() commitResult { return commitResult{} }
	if hold {
		release = startBlockedCommit(c, epochOffsets(1, 8))
	}
	env.recreateTopic()
	env.produce(topic, 0, values(3)...)
	seen := recordCommits(env)
	id := env.TopicInfo(topic).TopicID
	time.Sleep(10 * commitInterval)
	require.NotContains(t, release().results, "t/0 <nil>", "the commit for the old topic must fail")
	require.Equal(t, []int64{0, 1, 2}, readIgnoringErrors(t, c, 3))
	eventually(t, "the commit in the new topic", func() bool { return env.committed(0) == 3 })
	time.Sleep(5 * commitInterval)
	require.EqualValues(t, 3, env.committed(0))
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
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(inGroup(manualCommit)...)
		old := read(t, c, 10)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(10 * time.Second)
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, -1, env.committed(0))
	}, capVersion(kmsg.OffsetCommit, 9))
}

func TestFetchByNameWaitsForTopicIDConfirmation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(startAt(0))
		read(t, c, 10)
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		env.recreateTopic()
		require.NoError(t, env.MoveTopicPartition(topic, 0, 0)) // the same leader epoch as before
		env.produce(topic, 0, values(15)...)
		c.ForceMetadataRefresh()
		env.sleep(time.Millisecond)
		c.ResumeFetchTopics(topic)
		require.Equal(t, offsetRange(0, 14), readOffsets(t, c, 15))
	}, capVersion(kmsg.Fetch, 12))
}

func TestFetchedCommitIsNotAppliedToARecreatedTopic(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		env.storeCommit(10, "")
		recreate := sync.OnceFunc(func() {
			env.recreateTopic()
			env.produce(topic, 0, values(15)...)
		})
		c := env.consumer(inGroup(manualCommit, adjustOffsets(func(map[string]map[int32]kgo.Offset) { recreate() }))...)
		require.Equal(t, offsetRange(0, 14), offsetsOf(collectRecords(t, c, 15)))
	})
}

func TestSeekDoesNotCarryOverIntoARecreatedTopic(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(4)...)
		c := env.consumer(startAt(0))
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		seek(c, 2)
		env.recreateTopic()
		env.produce(topic, 0, values(4)...)
		c.ResumeFetchTopics(topic)
		require.Equal(t, offsetRange(0, 3), readOffsets(t, c, 4))
	})
}

func TestRegexGroupDoesNotRecreateADeletedTopic(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(kgo.ConsumeRegex(), kgo.AllowAutoTopicCreation(), manualCommit)...)
		read(t, c, 1)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(time.Minute)
		require.Nil(t, env.TopicInfo(topic))
		require.Empty(t, assignment(c))
	}, kfake.AllowAutoTopicCreation())
}

// Until a Fetch succeeds, a new topic ID may only correct stale metadata. A lower end offset
// rules that out.
func TestRecreationBeforeTheFirstFetchFollowsResetPolicy(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(6)...)
		link := env.newLink()
		first := link.Lose(-1, kmsg.Fetch)
		c := env.consumer(link.Option(), kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		<-first
		link.Lose(-1, kmsg.Fetch, kmsg.Metadata)
		env.recreateTopic()
		end := env.beginTxn(topic, 0, values(8)...)
		link.SetRule(nil)
		env.sleep(10 * time.Second)
		end(true)
		require.Equal(t, offsetRange(0, 7), offsetsOf(collectRecords(t, c, 8)))
	})
}

func TestStartOffsetIsConfirmedWithoutALongPoll(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := stubDefaultLog(env)
		requireEmptyPoll(t, env.consumer(startFrom(kgo.NewOffset().AtEnd())), 2*time.Second)
		fetches := env.fetchesOf(stub)
		require.Zero(t, fetches[0].maxWait)
		require.Positive(t, fetches[1].maxWait)
	})
}

// kgo keeps using an ID that the coordinator has rejected.
func TestGroupResubscribesIfOffsetFetchRejectsTheTopicID(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		fault := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: topic, Err: kerr.UnknownTopicID, Count: -1})
		c := env.consumer(inGroup()...)
		require.ErrorIs(t, pollError(t, c).Err, kerr.UnknownTopicID)
		fault.Remove()
		collectRecords(t, c, 1)
	})
}
