package offsettest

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

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestNewPartitionsAreConsumed(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.MetadataMaxAge(time.Second))
		env.Produce(rctest.Topic, 0, "a")
		rctest.Read(t, c, 1)
		_, err := kadm.NewClient(env.KgoClient()).CreatePartitions(t.Context(), 2, rctest.Topic)
		require.NoError(t, err)
		env.Produce(rctest.Topic, 1, "b")
		env.Produce(rctest.Topic, 2, "c")
		rctest.Read(t, c, 2)
		require.Len(t, c.Positions()[rctest.Topic], 3)
	})
}

func TestAssignedPartitionIsConsumedOnceCreated(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {2: kgo.NewOffset().AtStart()}}))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		_, err := kadm.NewClient(env.KgoClient()).CreatePartitions(t.Context(), 2, rctest.Topic)
		require.NoError(t, err)
		env.Produce(rctest.Topic, 2, "c")
		require.Equal(t, int32(2), rctest.Read(t, c, 1)[0].Partition)
		require.Len(t, c.Positions()[rctest.Topic], 1)
	})
}

func TestRegexMatchesNewTopicsAndHonoursExclusions(t *testing.T) {
	rctest.WithEnv(t, 1, 0, func(t *testing.T, env *rctest.Env) {
		for _, name := range []string{"a-1", "a-x", "b-1"} {
			require.NoError(t, env.CreateTopic(name, 1, nil))
		}
		c := env.Consumer(kgo.ConsumeTopics("^a-"), kgo.ConsumeRegex(), kgo.ConsumeExcludeTopics("-x$"), kgo.MetadataMaxAge(time.Second))
		require.NoError(t, env.CreateTopic("a-2", 1, nil))
		for _, name := range []string{"a-1", "a-2", "a-x", "b-1"} {
			env.Produce(name, 0, name)
		}
		var got []string
		for _, r := range rctest.Read(t, c, 2) {
			got = append(got, string(r.Value))
		}
		slices.Sort(got)
		require.Equal(t, []string{"a-1", "a-2"}, got)
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.NoError(t, env.DeleteTopic("a-1"))
		rctest.Eventually(t, "the deleted topic to be unassigned", func() bool { return len(c.Positions()) == 1 })
		require.NoError(t, env.CreateTopic("a-1", 1, nil))
		env.Produce("a-1", 0, "again")
		require.Equal(t, "again", string(rctest.Read(t, c, 1)[0].Value))
	})
}

func TestMissingTopicIsAwaitedWithoutPollError(t *testing.T) {
	rctest.WithEnv(t, 1, 0, func(t *testing.T, env *rctest.Env) {
		var hook rctest.ErrorHook
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.WithHooks(&hook))
		rctest.RequireEmptyPoll(t, c, 20*time.Second)
		require.True(t, hook.Saw(kerr.UnknownTopicOrPartition))
		env.Locked(func() { require.LessOrEqual(t, env.MetadataRequests, 20) })
		require.Nil(t, env.TopicInfo(rctest.Topic), "Metadata requests must not create the topic")
		require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
		env.Produce(rctest.Topic, 0, "a")
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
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
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 2))
		var drop atomic.Int32
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if req.Topics == nil && drop.Add(-1) >= 0 {
				return env.MetadataResponse(req, env.TopicID)
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
		})
		c := env.Consumer(append(rctest.FastMetadata, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), kgo.ConsumeStartOffset(start))...)
		if start == kgo.NewOffset().AtStart() {
			require.Equal(t, rctest.OffsetRange(0, 2), rctest.ReadOffsets(t, c, 3))
		} else {
			rctest.Eventually(t, "the start offset", func() bool { return rctest.Position(c).Next == 3 })
		}
		drop.Store(2)
		rctest.Eventually(t, "a response without the topic", func() bool { return drop.Load() < 0 })
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5)}
			stub.LSO = 6
			stub.HW = 6
		})
		require.Equal(t, rctest.OffsetRange(3, 5), rctest.ReadOffsets(t, c, 3))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestMissingRegexTopicIsEventuallyRemoved(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 2))
		var missing atomic.Bool
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if missing.Load() {
				return env.MetadataResponse(req, env.TopicID)
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
		})
		c := env.Consumer(append(rctest.FastMetadata, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), kgo.ConsiderMissingTopicDeletedAfter(10*time.Second))...)
		require.Equal(t, rctest.OffsetRange(0, 2), rctest.ReadOffsets(t, c, 3))
		missing.Store(true)
		rctest.Eventually(t, "the topic to be removed", func() bool { return len(c.Positions()) == 0 })
	})
}

func TestDeletingARegexTopicCausesNoPollError(t *testing.T) {
	t.Parallel()
	for name, group := range map[string]kgo.Opt{"direct": kgo.WithHooks(), "in a group": kgo.ConsumerGroup("g")} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				require.NoError(t, env.CreateTopic("other", 2, nil))
				env.Produce("other", 0, "a")
				c := env.Consumer(group, kgo.ConsumeRegex(), kgo.ConsumeTopics("^(t|other)$"))
				rctest.Read(t, c, 1)
				require.NoError(t, env.DeleteTopic("other"))
				rctest.RequireEmptyPoll(t, c, 2*time.Minute)
				require.NotContains(t, c.Positions(), "other")
				env.Produce(rctest.Topic, 0, "b")
				rctest.Read(t, c, 1)
			})
		})
	}
}

// A cluster can permanently lose its leader epochs. Source: twmb/franz-go#119.
func TestPersistentlyLowerLeaderEpochIsAccepted(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		var back atomic.Bool
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if back.Load() {
				return env.MetadataResponse(req, env.TopicID, [2]int32{1, 3})
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, 7})
		})
		stub := env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case !back.Load():
				return nil
			case pf.Node == 0:
				return rctest.ErrorPartition(kerr.NotLeaderForPartition)
			case pf.Epoch != 3 && pf.Epoch != -1:
				return rctest.ErrorPartition(kerr.UnknownLeaderEpoch)
			}
			return nil
		})
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 2)}
			stub.LSO = 3
			stub.HW = 3
		})
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 2), rctest.ReadOffsets(t, c, 3))
		back.Store(true)
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5)}
			stub.LSO = 6
			stub.HW = 6
		})
		require.Equal(t, rctest.OffsetRange(3, 5), rctest.ReadOffsets(t, c, 3))
	}, kfake.Ports(9092, 9093))
}

// A suspended broker accepts requests but never responds, and kgo may pick it
// several times in a row. Each such broker may add about a second.
func TestMetadataRefreshSkipsUnresponsiveBrokers(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		old := env.LeaderFor(rctest.Topic, 0)
		next := (old + 1) % 3
		var suspended atomic.Bool
		env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			if env.CurrentNode() == next || !suspended.Load() {
				return nil, nil, false
			}
			env.SleepControl(func() { <-env.Done() })
			return nil, errors.New("test finished"), true
		})
		stub := env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Node == old && suspended.Load() {
				return rctest.ErrorPartition(kerr.NotLeaderForPartition)
			}
			return nil
		})
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4)}
			stub.LSO = 5
			stub.HW = 5
		})
		readers := make([]*rcconsumer.Consumer, 15)
		for i := range readers {
			readers[i] = env.Consumer(rctest.StartAt(0))
			require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, readers[i], 5))
			for range i { // varies the position in kgo's rotation of brokers and seeds
				require.NoError(t, readers[i].Ping(t.Context()))
			}
		}
		suspended.Store(true)
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}
			stub.LSO = 10
			stub.HW = 10
		})
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, next))
		began := time.Now()
		for _, c := range readers {
			require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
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
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.MetadataResponse(req, env.TopicID, [2]int32{-1, 4})
		})
		errHook := &partitionErrors{all: make(map[int32]error)}
		c := env.Consumer(rcconsumer.WithHooks(errHook), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
			rctest.Topic: {0: kgo.NewOffset().At(0), 77: kgo.NewOffset().At(0)},
		}))
		rctest.Eventually(t, "both partitions", func() bool { return errHook.of(0) != nil && errHook.of(77) != nil })
		require.ErrorIs(t, errHook.of(0), kerr.LeaderNotAvailable)
		require.ErrorIs(t, errHook.of(77), kerr.UnknownTopicOrPartition)
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestInFlightMetadataDoesNotRestorePurgedTopic(t *testing.T) {
	for name, code := range map[string]int16{"success": 0, "error": kerr.TopicAuthorizationFailed.Code} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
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
						case <-env.Done():
						}
					})
					env.KeepControl()
					resp := env.MetadataResponse(kreq, env.TopicID, [2]int32{0, 0})
					resp.Topics[0].ErrorCode = code
					return resp, nil, true
				})
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.MetadataMaxAge(time.Second))
				rctest.WaitForSignal(t, "the request", requested)
				rctest.Purge(c)
				close(hold)
				env.RequireUnassigned(t, c)
				require.Equal(t, int32(1), named.Load(), "the purged topic must not be requested again")
			})
		})
	}
}

// An unauthorized topic must not look empty. Polls return the error at the same
// rate as kgo until access is granted.
func TestPersistentTopicErrorIsReturnedPeriodically(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		var allowed atomic.Bool
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
			if !allowed.Load() {
				resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
			return resp
		})
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		began := time.Now()
		for range 10 {
			require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.TopicAuthorizationFailed)
		}
		per := time.Since(began) / 9
		require.GreaterOrEqual(t, per, 5*time.Second)
		require.LessOrEqual(t, per, 10*time.Second)

		allowed.Store(true)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		rctest.RequireEmptyPoll(t, c, time.Minute)
	})
}

// Purging a topic clears its pending error and the rate limit on its errors.
func TestTopicErrorIsReturnedAgainAfterReAdd(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var requested atomic.Int32
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
			if len(req.Topics) > 0 {
				requested.Add(1)
			}
			resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			return resp
		})
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.TopicAuthorizationFailed)
		rctest.RequireEmptyPoll(t, c, 4*time.Second)
		rctest.Purge(c)
		c.AddConsumeTopics(rctest.Topic)
		require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.TopicAuthorizationFailed)
		rctest.RequireEmptyPoll(t, c, 4*time.Second)

		rctest.Purge(c)
		before := requested.Load()
		c.AddConsumeTopics(rctest.Topic)
		rctest.Eventually(t, "the error", func() bool { return requested.Load() > before })
		time.Sleep(time.Second)
		rctest.Purge(c) // discards the pending error
		rctest.RequireEmptyPoll(t, c, time.Minute)
	})
}

// A broker that has just started may have incomplete metadata. The consumer
// reports the missing partition to hooks and keeps fetching it.
func TestPartitionMissingFromMetadataIsStillFetched(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(1, batchtest.Data(0, 4))
		env.Stub(0)
		var omitPartition atomic.Bool
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if omitPartition.Load() {
				return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
			}
			return env.MetadataResponse(req, env.TopicID, [2]int32{0, 0}, [2]int32{0, 0})
		})
		var errHook rctest.ErrorHook
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.MetadataMaxAge(time.Second), rcconsumer.WithHooks(&errHook))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		omitPartition.Store(true)
		rctest.Eventually(t, "the error", func() bool { return errHook.Count() == 1 })
		require.True(t, errHook.Saw(kerr.UnknownTopicOrPartition))
		env.Update(func() {
			stub.Log = append(stub.Log, batchtest.Data(5, 9))
			stub.LSO = 10
			stub.HW = 10
		})
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		rctest.RequireEmptyPoll(t, c, time.Minute)
		require.Equal(t, 1, errHook.Count())
	})
}

func TestWrongPasswordReachesPolls(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"direct": {kgo.ConsumeTopics(rctest.Topic)}, "regex": {kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeRegex()},
		"group": rctest.InGroup(), "regex group": rctest.InGroup(kgo.ConsumeRegex()),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.SASLAuthenticate}, Err: kerr.SaslAuthenticationFailed, TopLevel: true, Count: -1})
				c := env.Consumer(append(opts, kgo.SASL(saslplain.Auth{User: "user", Pass: "wrong"}.AsMechanism()))...)
				for range 3 {
					require.ErrorIs(t, rctest.Poll(c, 10*time.Second).Err(), kerr.SaslAuthenticationFailed)
					rctest.RequireEmptyPoll(t, c, time.Second)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				versions := kversion.Stable()
				versions.SetMaxKeyVersion(kmsg.Metadata.Int16(), version)
				require.Len(t, rctest.Poll(env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.MaxVersions(versions)), time.Minute).Records(), 1)
				env.Locked(func() { require.Equal(t, used, env.Fetches[0].Req.Topics[0].Partitions[0].CurrentLeaderEpoch >= 0) })
			})
		})
	}
}
