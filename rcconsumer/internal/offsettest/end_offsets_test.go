package offsettest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// requireFreshEndOffsets requires, for the duration d, that a partition's end
// offsets are never older than limit.
func requireFreshEndOffsets(t *testing.T, c *rcconsumer.Consumer, partition int32, d, limit time.Duration) {
	t.Helper()
	for deadline := time.Now().Add(d); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		p, _ := c.Position(rctest.Topic, partition)
		require.LessOrEqual(t, time.Since(p.UpdatedAt), limit)
	}
}

// A consumer that is not fetching must still report its lag and LSO. Sources:
// KAFKA-7535, Karafka's page on stable offsets.
func TestEndOffsetsStayFreshWithoutFetches(t *testing.T) {
	hour := kgo.FetchMaxWait(time.Hour)
	pause := func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic) }
	tests := []struct {
		name   string
		start  int64
		opts   []kgo.Opt
		script func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition
		then   func(*rcconsumer.Consumer)
	}{
		{"paused", 20, nil, nil, pause},
		{"paused at the end", 40, nil, nil, pause},
		{"idle with a long FetchMaxWait", 40, []kgo.Opt{hour}, nil, nil},
		{"blocked with a long FetchMaxWait", 40, []kgo.Opt{hour}, nil, nil},
		{"storage error", 20, nil, rctest.Always(rctest.ErrorPartition(kerr.KafkaStorageError)), nil},
		{"denied", 20, nil, rctest.Always(rctest.ErrorPartition(kerr.TopicAuthorizationFailed)), nil},
		{"truncated batch", 20, nil, rctest.Always(batchtest.Log{batchtest.Data(20, 29).Cut(1)}.Partition(nil)), nil},
		{"stopped", 70, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())}, nil, nil},
		{"consumer buffer full", 20, []kgo.Opt{rcconsumer.BufferBytes(100)}, nil, nil},
		{"partition buffer full", 20, []kgo.Opt{kgo.FetchMaxPartitionBytes(100)}, nil, nil},
		{"never fetched", 20, nil, nil, pause},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubDefaultLog(env)
				stub.Handler = test.script
				if test.name == "idle with a long FetchMaxWait" {
					stub.HW = stub.LSO
				}
				from := kgo.NewOffset().At(test.start)
				if test.name == "stopped" {
					from = kgo.NoResetOffset().At(test.start)
				}
				c := env.Consumer(append(test.opts, rctest.StartFrom(from))...)
				if test.name != "never fetched" {
					rctest.Eventually(t, "a fetch", func() bool { return env.FetchCount() > 0 })
				}
				if test.then != nil {
					test.then(c)
				}
				rctest.Eventually(t, "the end offsets", func() bool { return rctest.Position(c).LastStableOffset == 40 })
				requireFreshEndOffsets(t, c, 0, time.Minute, 5*time.Second)
				env.Update(func() { stub.HW = 60 })
				requireFreshEndOffsets(t, c, 0, 5*time.Second, 5*time.Second)
				require.Equal(t, int64(60), rctest.Position(c).HighWatermark)
				require.Equal(t, int64(20), rctest.Position(c).HeldBack())
			})
		})
	}
}

func TestNoEndOffsetRefreshWhileFetching(t *testing.T) {
	for name, start := range map[string]int64{"idle": 50, "blocked": 40, "reading": 10} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubDefaultLog(env)
				if name == "idle" {
					env.Update(func() { stub.LSO = 50 })
				}
				env.Stub(1)
				c := env.Consumer(rctest.StartAt(start))
				rctest.Eventually(t, "a fetch", func() bool { return rctest.Position(c).LastStableOffset > 0 })
				requireFreshEndOffsets(t, c, 0, time.Minute, time.Second)
				require.Zero(t, env.ListOffsetsCount())
			})
		})
	}
}

// Refreshing takes two requests per leader every four seconds, regardless of the
// partition count.
func TestEndOffsetRefreshRequestRate(t *testing.T) {
	kafkatest.Slow(t)
	const partitions, brokers = 200, 3
	rctest.WithEnv(t, brokers, partitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			env.Stub(p, batchtest.Data(0, 4))
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Eventually(t, "all partitions", func() bool { return len(c.Positions()[rctest.Topic]) == partitions })
		c.PauseFetchTopics(rctest.Topic)
		time.Sleep(10 * time.Second)
		env.Locked(func() {
			env.ListOffsets = nil
			env.ListOffsetsNodes = nil
		})
		fetches := env.FetchCount()
		for range 60 * 10 {
			for _, p := range c.Positions()[rctest.Topic] {
				require.LessOrEqual(t, time.Since(p.UpdatedAt), 5*time.Second)
			}
			time.Sleep(100 * time.Millisecond)
		}
		require.Equal(t, fetches, env.FetchCount())
		env.Locked(func() {
			perLeader := make(map[int32]int)
			levels := make(map[int8]int)
			for i, l := range env.ListOffsets {
				perLeader[env.ListOffsetsNodes[i]]++
				levels[l.IsolationLevel]++
				require.GreaterOrEqual(t, len(l.Topics[0].Partitions), partitions/brokers)
			}
			require.Len(t, perLeader, brokers)
			for leader, n := range perLeader {
				require.LessOrEqual(t, n, 2*(60/4+1), "leader %d", leader)
				require.GreaterOrEqual(t, n, 2*(60/4-1), "leader %d", leader)
			}
			require.InDelta(t, levels[0], levels[1], brokers)
		})
	})
}

func TestUnresponsiveBrokerDoesNotDelayOtherEndOffsets(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		env.Stub(1, batchtest.Data(0, 4))
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Read(t, c, 10)
		env.Update(func() { env.HangListOffsets = map[int32]bool{0: true} })
		c.PauseFetchTopics(rctest.Topic)
		requireFreshEndOffsets(t, c, 1, time.Minute, 5*time.Second)
		p, _ := c.Position(rctest.Topic, 0)
		require.Greater(t, time.Since(p.UpdatedAt), 50*time.Second, "UpdatedAt must show that the offsets are stale")
		env.Update(func() { env.HangListOffsets = nil })
		rctest.Eventually(t, "the broker's response", func() bool { return time.Since(rctest.Position(c).UpdatedAt) < time.Second })
		requireFreshEndOffsets(t, c, 0, time.Minute, 5*time.Second)
	})
}

// Sources: redpanda#7458 (OFFSET_NOT_AVAILABLE from ListOffsets), KAFKA-2334.
func TestEndOffsetRefreshErrorIsRetriedSilently(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.OffsetNotAvailable, kerr.KafkaStorageError, kerr.TopicAuthorizationFailed} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubDefaultLog(env)
				var hook rctest.ErrorHook
				c := env.Consumer(rctest.StartAt(40), rcconsumer.WithHooks(&hook))
				rctest.Eventually(t, "the end offsets", func() bool { return rctest.Position(c).LastStableOffset == 40 })
				c.PauseFetchTopics(rctest.Topic)
				rctest.RequireEmptyPoll(t, c, time.Second) // let the in-flight Fetch complete
				env.Update(func() {
					stub.LSO = 45
					env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						resp.Topics[0].Partitions[0].ErrorCode = code.Code
						resp.Topics[0].Partitions[0].Offset = -1
					}
				})
				rctest.RequireEmptyPoll(t, c, time.Minute)
				require.Equal(t, int64(40), rctest.Position(c).LastStableOffset)
				require.False(t, hook.Saw(code), "a refresh failure must not reach OnFetchError")
				require.LessOrEqual(t, env.ListOffsetsCount(), 2*60/4+6)
				env.Update(func() { env.EditListOffsets = nil })
				time.Sleep(5 * time.Second)
				require.Equal(t, int64(45), rctest.Position(c).LastStableOffset)
			})
		})
	}
}

func TestFailingPartitionDoesNotDelayOtherEndOffsets(t *testing.T) {
	rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
		for p := range int32(3) {
			env.Stub(p, batchtest.Data(0, 4))
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Read(t, c, 15)
		env.Update(func() {
			env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
				for i, p := range resp.Topics[0].Partitions {
					if p.Partition == 1 {
						resp.Topics[0].Partitions[i].ErrorCode = kerr.KafkaStorageError.Code
					}
				}
			}
		})
		c.PauseFetchTopics(rctest.Topic)
		time.Sleep(10 * time.Second)
		for range 60 * 10 {
			for _, p := range []int32{0, 2} {
				requireFreshEndOffsets(t, c, p, 50*time.Millisecond, 5*time.Second)
			}
		}
		broken, _ := c.Position(rctest.Topic, 1)
		require.Greater(t, time.Since(broken.UpdatedAt), time.Minute)
	})
}

// One failed request must not make the end offsets older than
// StableOffsetInterval.
func TestEndOffsetRefreshRetriesWithinInterval(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		fail := false
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			if fail {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code
			}
			fail = false
		}
		c := env.Consumer(rctest.StartAt(40))
		rctest.Eventually(t, "the end offsets", func() bool { return rctest.Position(c).LastStableOffset == 40 })
		c.PauseFetchTopics(rctest.Topic)
		for range 10 {
			before := rctest.Position(c).UpdatedAt
			rctest.Eventually(t, "an end offset refresh", func() bool { return rctest.Position(c).UpdatedAt.After(before) })
			env.Locked(func() { fail = true })
			requireFreshEndOffsets(t, c, 0, 5*time.Second+100*time.Millisecond, 5*time.Second+50*time.Millisecond)
			env.Locked(func() { require.False(t, fail) })
		}
	})
}

func TestStableOffsetIntervalBoundsAge(t *testing.T) {
	for _, bad := range []time.Duration{-1, 0, 99 * time.Millisecond} {
		_, err := rcconsumer.New(rcconsumer.StableOffsetInterval(bad))
		require.ErrorContains(t, err, "StableOffsetInterval", "%v", bad)
	}
	for _, d := range []time.Duration{100 * time.Millisecond, time.Second, time.Minute} {
		t.Run(d.String(), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubDefaultLog(env)
				c := env.Consumer(rctest.StartAt(40), rcconsumer.StableOffsetInterval(d))
				c.PauseFetchTopics(rctest.Topic)
				rctest.Eventually(t, "an end offset refresh", func() bool { return rctest.Position(c).LastStableOffset == 40 })
				before := env.ListOffsetsCount()
				requireFreshEndOffsets(t, c, 0, 10*d, d)
				require.LessOrEqual(t, env.ListOffsetsCount()-before, 2*14)
			})
		})
	}
}

// A refresh shows that a paused partition is caught up, which is progress for
// ReturnOnProgress.
func TestEndOffsetRefreshWakesPoll(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		c := env.Consumer(rcconsumer.ReturnOnProgress())
		c.PauseFetchTopics(rctest.Topic)
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: kgo.NewOffset().At(40)}})
		require.False(t, rctest.Position(c).CaughtUp())
		fs := rctest.Poll(c, rctest.Timeout)
		require.Empty(t, fs, "want an empty poll that signals progress")
		require.True(t, rctest.Position(c).CaughtUp())
		require.Zero(t, env.FetchCount())
	})
}

// StableSince is the time at which Fetch or ListOffsets first returned the
// current LSO.
func TestStableSinceChangesOnlyWithLSO(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		c := env.Consumer(rctest.StartAt(40))
		rctest.Eventually(t, "the end offsets", func() bool { return rctest.Position(c).LastStableOffset == 40 })
		since := rctest.Position(c).StableSince
		require.WithinDuration(t, time.Now(), since, time.Second)
		time.Sleep(time.Minute)
		require.Equal(t, since, rctest.Position(c).StableSince, "fetched")
		c.PauseFetchTopics(rctest.Topic)
		time.Sleep(time.Minute)
		env.Update(func() { stub.HW = 99 })
		time.Sleep(time.Minute)
		require.Equal(t, since, rctest.Position(c).StableSince, "sampled")
		require.Equal(t, int64(59), rctest.Position(c).HeldBack())
		movedAt := time.Now()
		env.Update(func() { stub.LSO = 60 })
		rctest.Eventually(t, "the new end offset", func() bool { return rctest.Position(c).LastStableOffset == 60 })
		require.WithinDuration(t, movedAt, rctest.Position(c).StableSince, 5*time.Second)
		require.False(t, rctest.Position(c).StableSince.Before(movedAt))
	})
}

// A paused partition is not fetched, so only the refresh can detect a leader
// change.
func TestEndOffsetRefreshFollowsLeaderChange(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		c := env.Consumer(rctest.StartAt(0), kgo.MetadataMaxAge(time.Hour))
		require.Len(t, rctest.Read(t, c, 2), 2)
		c.PauseFetchTopics(rctest.Topic)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1))
		env.Produce(rctest.Topic, 0, "c")
		time.Sleep(7 * time.Second)
		require.Equal(t, int64(3), rctest.Position(c).HighWatermark)
		requireFreshEndOffsets(t, c, 0, time.Minute, 5*time.Second)
	}, kfake.DefaultNumPartitions(1))
}
