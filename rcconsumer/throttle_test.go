package rcconsumer_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// stubThrottled stubs partition 0 to return one batch per response, with the
// given throttle time.
func stubThrottled(env *testEnv, millis int32) {
	stub := env.stub(0, singleRecordBatches(0, 9)...)
	env.update(func() {
		stub.maxBatches = 1
		env.throttle[0] = millis
	})
}

// Source: KIP-219.
func TestThrottleTimeIsAppliedOnce(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubThrottled(env, 2000)
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		env.Lock()
		defer env.Unlock()
		for i := 1; i < 10; i++ {
			require.InDelta(t, 2, (env.fetches[i].at - env.fetches[i-1].at).Seconds(), 0.1)
		}
	})
}

func TestNegativeThrottleIsIgnored(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubThrottled(env, math.MinInt32)
		c := env.consumer(startAt(0))
		began := time.Now()
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		require.Less(t, time.Since(began), time.Second)
	})
}

// Like kgo, the consumer honours a throttle of weeks. It must not queue a Fetch
// that blocks heartbeats, and Close must not wait for the throttle.
func TestLongThrottleDoesNotBlockHeartbeatsOrClose(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubThrottled(env, math.MaxInt32)
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 0), readOffsets(t, c, 1))
		require.Zero(t, env.fetchesDuring(time.Hour))
		began := time.Now()
		for range 10 {
			_, err := kmsg.NewPtrHeartbeatRequest().RequestWith(t.Context(), c.Kgo().Broker(0))
			require.NoError(t, err)
		}
		c.Close()
		require.Less(t, time.Since(began), time.Second)
	})
}

func TestThrottledFollowerFallsBackToLeader(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		env.update(func() {
			stub.maxBatches = 1
			env.throttle[follower] = 3_600_000
		})
		var hook sourceHook
		c := env.consumer(startAt(0), kgo.Rack(rack), kgo.WithHooks(&hook))
		began := time.Now()
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.Less(t, time.Since(began), time.Second)
		require.Equal(t, append(sentBy(follower, 1), sentBy(leader, 4)...), hook.take())
	})
}

// A Fetch sent during the throttle time would wait inside kgo and block all
// other requests to that broker. Source: KIP-219.
func TestFetchHonoursThrottleTime(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, singleRecordBatches(0, 9)...).maxBatches = 1
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) { resp.ThrottleMillis = 2000 }
		c := env.consumer(startAt(0))
		for range 10 {
			readOffsets(t, c, 1)
			began := time.Now()
			_, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.Kgo())
			require.NoError(t, err)
			require.Less(t, time.Since(began), time.Second)
		}
		env.Lock()
		defer env.Unlock()
		for i := 1; i < 10; i++ {
			require.GreaterOrEqual(t, env.fetches[i].at-env.fetches[i-1].at, 2*time.Second)
		}
	})
}

// KIP-219 sets no upper bound on the throttle time, and kgo honours any value. A
// throttle of several weeks must affect only the broker that sent it.
func TestMaxThrottleDelaysOnlyItsBroker(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9)).maxBatches = 1
		stub := env.stub(1, batchtest.Data(0, 9))
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			resp.ThrottleMillis = math.MinInt32
			for _, topic := range resp.Topics {
				for _, p := range topic.Partitions {
					if p.Partition == 0 {
						resp.ThrottleMillis = math.MaxInt32
					}
				}
			}
		}
		c, err := rcconsumer.New(append(env.opts(), kgo.ConsumeTopics(topic))...)
		require.NoError(t, err)
		read(t, c, 20)
		before := env.fetchCount()
		env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(10, 19)), 20, 20 })
		require.Equal(t, offsetRange(10, 19), readOffsets(t, c, 10))
		time.Sleep(longIdle)
		env.locked(func() {
			for _, fetched := range env.fetches[before:] {
				require.EqualValues(t, 1, fetched.node)
			}
		})
		began := time.Now()
		c.Close()
		require.Less(t, time.Since(began), time.Minute)
	})
}

// A request to a throttled broker waits inside kgo and blocks all others,
// including fetches. Source: KIP-219.
func TestEndOffsetRefreshHonoursThrottleTime(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		stub := env.stub(1)
		env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) { resp.ThrottleMillis = 20_000 }
		c := env.consumer(firstPartitions(2))
		c.PauseFetchPartitions(map[string][]int32{topic: {0}})
		for o := range int64(120) {
			env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(o, o)), o+1, o+1 })
			sent := time.Now()
			require.Equal(t, []int64{o}, readOffsets(t, c, 1))
			require.Less(t, time.Since(sent), time.Second)
			time.Sleep(time.Second)
		}
		require.Equal(t, int64(50), position(c).HighWatermark)
		require.LessOrEqual(t, env.listOffsetsCount(), 7)
		require.GreaterOrEqual(t, env.listOffsetsCount(), 4)
	})
}

// The broker's other partitions are still fetched while the reset waits for the
// throttle time.
func TestOffsetResetHonoursThrottleTime(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		stub := env.stub(1)
		env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) { resp.ThrottleMillis = 20_000 }
		c := env.consumer(firstPartitions(2))
		var reset []int64
		for o := range int64(120) {
			env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(o, o)), o+1, o+1 })
			sent, got := time.Now(), false
			for !got {
				poll(c, testTimeout).EachRecord(func(r *kgo.Record) {
					if r.Partition == 1 {
						require.Equal(t, o, r.Offset)
						got = true
					} else {
						reset = append(reset, r.Offset)
					}
				})
				require.Less(t, time.Since(sent), time.Second)
			}
			time.Sleep(time.Second)
		}
		require.Len(t, reset, 30)
		require.Equal(t, int64(10), reset[0], "the log start offset")
		require.LessOrEqual(t, env.listOffsetsCount(), 7)
	})
}
