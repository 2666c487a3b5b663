package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// requireFreshEndOffsets requires, for the duration d, that a partition's end
// offsets are never older than limit.
func requireFreshEndOffsets(t *testing.T, c *rcconsumer.Consumer, partition int32, d, limit time.Duration) {
	t.Helper()
	for deadline := time.Now().Add(d); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		p, _ := c.Position(topic, partition)
		require.LessOrEqual(t, time.Since(p.UpdatedAt), limit)
	}
}

// A consumer that is not fetching must still report its lag and LSO. Sources:
// KAFKA-7535, Karafka's page on stable offsets.
func TestEndOffsetsStayFreshWithoutFetches(t *testing.T) {
	hour := kgo.FetchMaxWait(time.Hour)
	pause := func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic) }
	tests := []struct {
		name   string
		start  int64
		opts   []kgo.Opt
		script func(partitionFetch) *kmsg.FetchResponseTopicPartition
		then   func(*rcconsumer.Consumer)
	}{
		{"paused", 20, nil, nil, pause},
		{"paused at the end", 40, nil, nil, pause},
		{"idle with a long FetchMaxWait", 40, []kgo.Opt{hour}, nil, nil},
		{"blocked with a long FetchMaxWait", 40, []kgo.Opt{hour}, nil, nil},
		{"storage error", 20, nil, always(errorPartition(kerr.KafkaStorageError)), nil},
		{"denied", 20, nil, always(errorPartition(kerr.TopicAuthorizationFailed)), nil},
		{"truncated batch", 20, nil, always(batchtest.Log{batchtest.Data(20, 29).Cut(1)}.Partition(nil)), nil},
		{"stopped", 70, []kgo.Opt{kgo.ConsumeResetOffset(kgo.NoResetOffset())}, nil, nil},
		{"consumer buffer full", 20, []kgo.Opt{rcconsumer.BufferBytes(100)}, nil, nil},
		{"partition buffer full", 20, []kgo.Opt{kgo.FetchMaxPartitionBytes(100)}, nil, nil},
		{"never fetched", 20, nil, nil, pause},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := stubDefaultLog(env)
				stub.handler = test.script
				if test.name == "idle with a long FetchMaxWait" {
					stub.hw = stub.lso
				}
				from := kgo.NewOffset().At(test.start)
				if test.name == "stopped" {
					from = kgo.NoResetOffset().At(test.start)
				}
				c := env.consumer(append(test.opts, startFrom(from))...)
				if test.name != "never fetched" {
					eventually(t, "a fetch", func() bool { return env.fetchCount() > 0 })
				}
				if test.then != nil {
					test.then(c)
				}
				eventually(t, "the end offsets", func() bool { return position(c).LastStableOffset == 40 })
				requireFreshEndOffsets(t, c, 0, time.Minute, 5*time.Second)
				env.update(func() { stub.hw = 60 })
				requireFreshEndOffsets(t, c, 0, 5*time.Second, 5*time.Second)
				require.Equal(t, int64(60), position(c).HighWatermark)
				require.Equal(t, int64(20), position(c).HeldBack())
			})
		})
	}
}

func TestNoEndOffsetRefreshWhileFetching(t *testing.T) {
	for name, start := range map[string]int64{"idle": 50, "blocked": 40, "reading": 10} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				stub := stubDefaultLog(env)
				if name == "idle" {
					env.update(func() { stub.lso = 50 })
				}
				env.stub(1)
				c := env.consumer(startAt(start))
				eventually(t, "a fetch", func() bool { return position(c).LastStableOffset > 0 })
				requireFreshEndOffsets(t, c, 0, time.Minute, time.Second)
				require.Zero(t, env.listOffsetsCount())
			})
		})
	}
}

// Refreshing takes two requests per leader every four seconds, regardless of the
// partition count.
func TestEndOffsetRefreshRequestRate(t *testing.T) {
	const partitions, brokers = 200, 3
	withEnv(t, brokers, partitions, func(t *testing.T, env *testEnv) {
		for p := range int32(partitions) {
			env.stub(p, batchtest.Data(0, 4))
		}
		c := env.consumer(kgo.ConsumeTopics(topic))
		eventually(t, "all partitions", func() bool { return len(c.Positions()[topic]) == partitions })
		c.PauseFetchTopics(topic)
		time.Sleep(10 * time.Second)
		env.locked(func() { env.listOffsets, env.listOffsetsNodes = nil, nil })
		fetches := env.fetchCount()
		for range 60 * 10 {
			for _, p := range c.Positions()[topic] {
				require.LessOrEqual(t, time.Since(p.UpdatedAt), 5*time.Second)
			}
			time.Sleep(100 * time.Millisecond)
		}
		require.Equal(t, fetches, env.fetchCount())
		env.locked(func() {
			perLeader := make(map[int32]int)
			levels := make(map[int8]int)
			for i, l := range env.listOffsets {
				perLeader[env.listOffsetsNodes[i]]++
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
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.stub(1, batchtest.Data(0, 4))
		c := env.consumer(kgo.ConsumeTopics(topic))
		read(t, c, 10)
		env.update(func() { env.hangListOffsets = map[int32]bool{0: true} })
		c.PauseFetchTopics(topic)
		requireFreshEndOffsets(t, c, 1, time.Minute, 5*time.Second)
		p, _ := c.Position(topic, 0)
		require.Greater(t, time.Since(p.UpdatedAt), 50*time.Second, "UpdatedAt must show that the offsets are stale")
		env.update(func() { env.hangListOffsets = nil })
		eventually(t, "the broker's response", func() bool { return time.Since(position(c).UpdatedAt) < time.Second })
		requireFreshEndOffsets(t, c, 0, time.Minute, 5*time.Second)
	})
}

// Sources: redpanda#7458 (OFFSET_NOT_AVAILABLE from ListOffsets), KAFKA-2334.
func TestEndOffsetRefreshErrorIsRetriedSilently(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.OffsetNotAvailable, kerr.KafkaStorageError, kerr.TopicAuthorizationFailed} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := stubDefaultLog(env)
				var hook errorHook
				c := env.consumer(startAt(40), rcconsumer.WithHooks(&hook))
				eventually(t, "the end offsets", func() bool { return position(c).LastStableOffset == 40 })
				c.PauseFetchTopics(topic)
				requireEmptyPoll(t, c, time.Second) // let the in-flight Fetch complete
				env.update(func() {
					stub.lso = 45
					env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						resp.Topics[0].Partitions[0].ErrorCode = code.Code
						resp.Topics[0].Partitions[0].Offset = -1
					}
				})
				requireEmptyPoll(t, c, time.Minute)
				require.Equal(t, int64(40), position(c).LastStableOffset)
				require.False(t, hook.saw(code), "a refresh failure must not reach OnFetchError")
				require.LessOrEqual(t, env.listOffsetsCount(), 2*60/4+6)
				env.update(func() { env.editListOffsets = nil })
				time.Sleep(5 * time.Second)
				require.Equal(t, int64(45), position(c).LastStableOffset)
			})
		})
	}
}

func TestFailingPartitionDoesNotDelayOtherEndOffsets(t *testing.T) {
	withEnv(t, 1, 3, func(t *testing.T, env *testEnv) {
		for p := range int32(3) {
			env.stub(p, batchtest.Data(0, 4))
		}
		c := env.consumer(kgo.ConsumeTopics(topic))
		read(t, c, 15)
		env.update(func() {
			env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
				for i, p := range resp.Topics[0].Partitions {
					if p.Partition == 1 {
						resp.Topics[0].Partitions[i].ErrorCode = kerr.KafkaStorageError.Code
					}
				}
			}
		})
		c.PauseFetchTopics(topic)
		time.Sleep(10 * time.Second)
		for range 60 * 10 {
			for _, p := range []int32{0, 2} {
				requireFreshEndOffsets(t, c, p, 50*time.Millisecond, 5*time.Second)
			}
		}
		broken, _ := c.Position(topic, 1)
		require.Greater(t, time.Since(broken.UpdatedAt), time.Minute)
	})
}

// One failed request must not make the end offsets older than
// StableOffsetInterval.
func TestEndOffsetRefreshRetriesWithinInterval(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		fail := false
		env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			if fail {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code
			}
			fail = false
		}
		c := env.consumer(startAt(40))
		eventually(t, "the end offsets", func() bool { return position(c).LastStableOffset == 40 })
		c.PauseFetchTopics(topic)
		for range 10 {
			before := position(c).UpdatedAt
			eventually(t, "an end offset refresh", func() bool { return position(c).UpdatedAt.After(before) })
			env.locked(func() { fail = true })
			requireFreshEndOffsets(t, c, 0, 5*time.Second+100*time.Millisecond, 5*time.Second+50*time.Millisecond)
			env.locked(func() { require.False(t, fail) })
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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stubDefaultLog(env)
				c := env.consumer(startAt(40), rcconsumer.StableOffsetInterval(d))
				c.PauseFetchTopics(topic)
				eventually(t, "an end offset refresh", func() bool { return position(c).LastStableOffset == 40 })
				before := env.listOffsetsCount()
				requireFreshEndOffsets(t, c, 0, 10*d, d)
				require.LessOrEqual(t, env.listOffsetsCount()-before, 2*14)
			})
		})
	}
}

// A refresh shows that a paused partition is caught up, which is progress for
// ReturnOnProgress.
func TestEndOffsetRefreshWakesPoll(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		c := env.consumer(rcconsumer.ReturnOnProgress())
		c.PauseFetchTopics(topic)
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(40)}})
		require.False(t, position(c).CaughtUp())
		fs := poll(c, testTimeout)
		require.Empty(t, fs, "want an empty poll that signals progress")
		require.True(t, position(c).CaughtUp())
		require.Zero(t, env.fetchCount())
	})
}

// StableSince is the time at which Fetch or ListOffsets first returned the
// current LSO.
func TestStableSinceChangesOnlyWithLSO(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := stubDefaultLog(env)
		c := env.consumer(startAt(40))
		eventually(t, "the end offsets", func() bool { return position(c).LastStableOffset == 40 })
		since := position(c).StableSince
		require.WithinDuration(t, time.Now(), since, time.Second)
		time.Sleep(time.Minute)
		require.Equal(t, since, position(c).StableSince, "fetched")
		c.PauseFetchTopics(topic)
		time.Sleep(time.Minute)
		env.update(func() { stub.hw = 99 })
		time.Sleep(time.Minute)
		require.Equal(t, since, position(c).StableSince, "sampled")
		require.Equal(t, int64(59), position(c).HeldBack())
		movedAt := time.Now()
		env.update(func() { stub.lso = 60 })
		eventually(t, "the new end offset", func() bool { return position(c).LastStableOffset == 60 })
		require.WithinDuration(t, movedAt, position(c).StableSince, 5*time.Second)
		require.False(t, position(c).StableSince.Before(movedAt))
	})
}

// A paused partition is not fetched, so only the refresh can detect a leader
// change.
func TestEndOffsetRefreshFollowsLeaderChange(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b")
		c := env.consumer(startAt(0), kgo.MetadataMaxAge(time.Hour))
		require.Len(t, read(t, c, 2), 2)
		c.PauseFetchTopics(topic)
		require.NoError(t, env.MoveTopicPartition(topic, 0, 1))
		env.produce(topic, 0, "c")
		time.Sleep(7 * time.Second)
		require.Equal(t, int64(3), position(c).HighWatermark)
		requireFreshEndOffsets(t, c, 0, time.Minute, 5*time.Second)
	}, kfake.DefaultNumPartitions(1))
}
