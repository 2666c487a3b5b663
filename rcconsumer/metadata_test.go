package rcconsumer_test

import (
	"errors"
	"fmt"
	"slices"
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
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

func TestNewPartitionsAreConsumed(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(time.Second))
		env.produce(topic, 0, "a")
		read(t, c, 1)
		_, err := kadm.NewClient(env.kgoClient()).CreatePartitions(t.Context(), 2, topic)
		require.NoError(t, err)
		env.produce(topic, 1, "b")
		env.produce(topic, 2, "c")
		read(t, c, 2)
		require.Len(t, c.Positions()[topic], 3)
	})
}

func TestAssignedPartitionIsConsumedOnceCreated(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {2: kgo.NewOffset().AtStart()}}))
		requireEmptyPoll(t, c, 10*time.Second)
		_, err := kadm.NewClient(env.kgoClient()).CreatePartitions(t.Context(), 2, topic)
		require.NoError(t, err)
		env.produce(topic, 2, "c")
		require.Equal(t, int32(2), read(t, c, 1)[0].Partition)
		require.Len(t, c.Positions()[topic], 1)
	})
}

func TestRegexMatchesNewTopicsAndHonoursExclusions(t *testing.T) {
	withEnv(t, 1, 0, func(t *testing.T, env *testEnv) {
		for _, name := range []string{"a-1", "a-x", "b-1"} {
			require.NoError(t, env.CreateTopic(name, 1, nil))
		}
		c := env.consumer(kgo.ConsumeTopics("^a-"), kgo.ConsumeRegex(), kgo.ConsumeExcludeTopics("-x$"), kgo.MetadataMaxAge(time.Second))
		require.NoError(t, env.CreateTopic("a-2", 1, nil))
		for _, name := range []string{"a-1", "a-2", "a-x", "b-1"} {
			env.produce(name, 0, name)
		}
		var got []string
		for _, r := range read(t, c, 2) {
			got = append(got, string(r.Value))
		}
		slices.Sort(got)
		require.Equal(t, []string{"a-1", "a-2"}, got)
		requireEmptyPoll(t, c, 5*time.Second)
		require.NoError(t, env.DeleteTopic("a-1"))
		eventually(t, "the deleted topic to be unassigned", func() bool { return len(c.Positions()) == 1 })
		require.NoError(t, env.CreateTopic("a-1", 1, nil))
		env.produce("a-1", 0, "again")
		require.Equal(t, "again", string(read(t, c, 1)[0].Value))
	})
}

func TestMissingTopicIsAwaitedWithoutPollError(t *testing.T) {
	withEnv(t, 1, 0, func(t *testing.T, env *testEnv) {
		var hook errorHook
		c := env.consumer(kgo.ConsumeTopics(topic), rcconsumer.WithHooks(&hook))
		requireEmptyPoll(t, c, 20*time.Second)
		require.True(t, hook.saw(kerr.UnknownTopicOrPartition))
		env.locked(func() { require.LessOrEqual(t, env.metadataRequests, 20) })
		require.Nil(t, env.TopicInfo(topic), "Metadata requests must not create the topic")
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		env.produce(topic, 0, "a")
		require.Equal(t, []int64{0}, readOffsets(t, c, 1))
	})
}

// A broker that has just started may briefly omit a topic. Source:
// kgo.ConsiderMissingTopicDeletedAfter.
func TestBrieflyMissingRegexTopicKeepsPosition(t *testing.T) {
	for name, start := range map[string]kgo.Offset{"start": kgo.NewOffset().AtStart(), "end": kgo.NewOffset().AtEnd()} {
		t.Run(name, func(t *testing.T) { testBrieflyMissingTopic(t, start) })
	}
}

func testBrieflyMissingTopic(t *testing.T, start kgo.Offset) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 2))
		var drop atomic.Int32
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if req.Topics == nil && drop.Add(-1) >= 0 {
				return env.metadataResponse(req, env.topicID)
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
		})
		c := env.consumer(append(fastMetadata, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), kgo.ConsumeStartOffset(start))...)
		if start == kgo.NewOffset().AtStart() {
			require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		} else {
			eventually(t, "the start offset", func() bool { return position(c).Next == 3 })
		}
		drop.Store(2)
		eventually(t, "a response without the topic", func() bool { return drop.Load() < 0 })
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5)}, 6, 6 })
		require.Equal(t, offsetRange(3, 5), readOffsets(t, c, 3))
		requireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestMissingRegexTopicIsEventuallyRemoved(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 2))
		var missing atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if missing.Load() {
				return env.metadataResponse(req, env.topicID)
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
		})
		c := env.consumer(append(fastMetadata, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), kgo.ConsiderMissingTopicDeletedAfter(10*time.Second))...)
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		missing.Store(true)
		eventually(t, "the topic to be removed", func() bool { return len(c.Positions()) == 0 })
	})
}

// A cluster can permanently lose its leader epochs. Source: twmb/franz-go#119.
func TestPersistentlyLowerLeaderEpochIsAccepted(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		var back atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if back.Load() {
				return env.metadataResponse(req, env.topicID, [2]int32{1, 3})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 7})
		})
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case !back.Load():
				return nil
			case pf.node == 0:
				return errorPartition(kerr.NotLeaderForPartition)
			case pf.epoch != 3 && pf.epoch != -1:
				return errorPartition(kerr.UnknownLeaderEpoch)
			}
			return nil
		})
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 2)}, 3, 3 })
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		back.Store(true)
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5)}, 6, 6 })
		require.Equal(t, offsetRange(3, 5), readOffsets(t, c, 3))
	}, kfake.Ports(9092, 9093))
}

// A suspended broker accepts requests but never responds, and kgo may pick it
// several times in a row. Each such broker may add about a second.
func TestMetadataRefreshSkipsUnresponsiveBrokers(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		old := env.LeaderFor(topic, 0)
		next := (old + 1) % 3
		var suspended atomic.Bool
		env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			if env.CurrentNode() == next || !suspended.Load() {
				return nil, nil, false
			}
			env.SleepControl(func() { <-env.ended() })
			return nil, errors.New("test finished"), true
		})
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.node == old && suspended.Load() {
				return errorPartition(kerr.NotLeaderForPartition)
			}
			return nil
		})
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		readers := make([]*rcconsumer.Consumer, 15)
		for i := range readers {
			readers[i] = env.consumer(startAt(0))
			require.Equal(t, offsetRange(0, 4), readOffsets(t, readers[i], 5))
			for range i { // varies the position in kgo's rotation of brokers and seeds
				require.NoError(t, readers[i].Ping(t.Context()))
			}
		}
		suspended.Store(true)
		env.update(func() {
			stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}, 10, 10
		})
		require.NoError(t, env.MoveTopicPartition(topic, 0, next))
		began := time.Now()
		for _, c := range readers {
			require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		}
		require.Less(t, time.Since(began), 4*time.Second)
	})
}

// partitionErrors records the latest OnFetchError error of each partition.
type partitionErrors struct {
	mu  sync.Mutex
	all map[int32]error
}

func (h *partitionErrors) OnFetchError(_ string, partition int32, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all[partition] = err
}

func (h *partitionErrors) of(partition int32) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[partition]
}

func TestLeaderlessPartitionsAreReported(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.metadataResponse(req, env.topicID, [2]int32{-1, 4})
		})
		errHook := &partitionErrors{all: make(map[int32]error)}
		c := env.consumer(rcconsumer.WithHooks(errHook), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
			topic: {0: kgo.NewOffset().At(0), 77: kgo.NewOffset().At(0)},
		}))
		eventually(t, "both partitions", func() bool { return errHook.of(0) != nil && errHook.of(77) != nil })
		require.ErrorIs(t, errHook.of(0), kerr.LeaderNotAvailable)
		require.ErrorIs(t, errHook.of(77), kerr.UnknownTopicOrPartition)
		requireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestInFlightMetadataDoesNotRestorePurgedTopic(t *testing.T) {
	for name, code := range map[string]int16{"success": 0, "error": kerr.TopicAuthorizationFailed.Code} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				requested, hold := make(chan struct{}), make(chan struct{})
				var named atomic.Int32
				env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
					env.KeepControl()
					req := kreq.(*kmsg.MetadataRequest)
					if len(req.Topics) == 0 || named.Add(1) > 1 {
						return nil, nil, false
					}
					close(requested)
					env.SleepControl(func() {
						select {
						case <-hold:
						case <-env.ended():
						}
					})
					env.KeepControl()
					resp := env.metadataResponse(kreq, env.topicID, [2]int32{0, 0})
					resp.Topics[0].ErrorCode = code
					return resp, nil, true
				})
				c := env.consumer(kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(time.Second))
				waitForSignal(t, "the request", requested)
				purge(c)
				close(hold)
				env.requireUnassigned(t, c)
				require.Equal(t, int32(1), named.Load(), "the purged topic must not be requested again")
			})
		})
	}
}

// An unauthorized topic must not look empty. Polls return the error at the same
// rate as kgo until access is granted.
func TestPersistentTopicErrorIsReturnedPeriodically(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		var allowed atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.metadataResponse(req, env.topicID, [2]int32{0, 0})
			if !allowed.Load() {
				resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
			return resp
		})
		c := env.consumer(kgo.ConsumeTopics(topic))
		began := time.Now()
		for range 10 {
			require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
		}
		per := time.Since(began) / 9
		require.GreaterOrEqual(t, per, 5*time.Second)
		require.LessOrEqual(t, per, 10*time.Second)

		allowed.Store(true)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, time.Minute)
	})
}

// Purging a topic clears its pending error and the rate limit on its errors.
func TestTopicErrorIsReturnedAgainAfterReAdd(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var requested atomic.Int32
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.metadataResponse(req, env.topicID, [2]int32{0, 0})
			if len(req.Topics) > 0 {
				requested.Add(1)
			}
			resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			return resp
		})
		c := env.consumer(kgo.ConsumeTopics(topic))
		require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
		requireEmptyPoll(t, c, 4*time.Second)
		purge(c)
		c.AddConsumeTopics(topic)
		require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
		requireEmptyPoll(t, c, 4*time.Second)

		purge(c)
		before := requested.Load()
		c.AddConsumeTopics(topic)
		eventually(t, "the error", func() bool { return requested.Load() > before })
		time.Sleep(time.Second)
		purge(c) // discards the pending error
		requireEmptyPoll(t, c, time.Minute)
	})
}

// A broker that has just started may have incomplete metadata. The consumer
// reports the missing partition to hooks and keeps fetching it.
func TestPartitionMissingFromMetadataIsStillFetched(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stub := env.stub(1, batchtest.Data(0, 4))
		env.stub(0)
		var omitPartition atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if omitPartition.Load() {
				return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0}, [2]int32{0, 0})
		})
		var errHook errorHook
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(time.Second), rcconsumer.WithHooks(&errHook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		omitPartition.Store(true)
		eventually(t, "the error", func() bool { return errHook.count() == 1 })
		require.True(t, errHook.saw(kerr.UnknownTopicOrPartition))
		env.update(func() { stub.log = append(stub.log, batchtest.Data(5, 9)); stub.lso, stub.hw = 10, 10 })
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, time.Minute)
		require.Equal(t, 1, errHook.count())
	})
}

func TestWrongPasswordReachesPolls(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(topic)}, "regex": {kgo.ConsumeTopics(topic), kgo.ConsumeRegex()},
		"group": inGroup(), "regex group": inGroup(kgo.ConsumeRegex()),
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.SASLAuthenticate}, Err: kerr.SaslAuthenticationFailed, TopLevel: true, Count: -1})
				c := env.consumer(append(opts, kgo.SASL(saslplain.Auth{User: "user", Pass: "wrong"}.AsMechanism()))...)
				for range 3 {
					require.ErrorIs(t, poll(c, 10*time.Second).Err(), kerr.SaslAuthenticationFailed)
					requireEmptyPoll(t, c, time.Second)
				}
			}, kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", "right"))
		})
	}
}

// After a reassignment, Kafka 2.1 to 2.3 can report a leader epoch that the leader
// rejects (KAFKA-9212, twmb/franz-go#1556).
func TestLeaderEpochIsUsedFromMetadataV9(t *testing.T) {
	for version, used := range map[int16]bool{7: false, 8: false, 9: true, 10: true} {
		t.Run(fmt.Sprint("v", version), func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "a")
				versions := kversion.Stable()
				versions.SetMaxKeyVersion(kmsg.Metadata.Int16(), version)
				require.Len(t, poll(env.consumer(kgo.ConsumeTopics(topic), kgo.MaxVersions(versions)), time.Minute).Records(), 1)
				env.locked(func() { require.Equal(t, used, env.fetches[0].req.Topics[0].Partitions[0].CurrentLeaderEpoch >= 0) })
			})
		})
	}
}
