package fetchtest

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// stubThrottled stubs partition 0 to return one batch per response, with the
// given throttle time.
func stubThrottled(env *rctest.Env, millis int32) {
	stub := env.Stub(0, rctest.SingleRecordBatches(0, 9)...)
	env.Update(func() {
		stub.MaxBatches = 1
		env.ThrottleMillis[0] = millis
	})
}

// Source: KIP-219.
func TestThrottleTimeIsAppliedOnce(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubThrottled(env, 2000)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		env.Lock()
		defer env.Unlock()
		for i := 1; i < 10; i++ {
			require.InDelta(t, 2, (env.Fetches[i].At - env.Fetches[i-1].At).Seconds(), 0.1)
		}
	})
}

func TestNegativeThrottleIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubThrottled(env, math.MinInt32)
		c := env.Consumer(rctest.StartAt(0))
		began := time.Now()
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		require.Less(t, time.Since(began), time.Second)
	})
}

// Like kgo, the consumer honours a throttle of weeks. It must not queue a Fetch
// that blocks heartbeats, and Close must not wait for the throttle.
func TestLongThrottleDoesNotBlockHeartbeatsOrClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubThrottled(env, math.MaxInt32)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 0), rctest.ReadOffsets(t, c, 1))
		require.Zero(t, env.FetchesDuring(time.Hour))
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
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		env.Update(func() {
			stub.MaxBatches = 1
			env.ThrottleMillis[rctest.Follower] = 3_600_000
		})
		var hook rctest.SourceHook
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.WithHooks(&hook))
		began := time.Now()
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Less(t, time.Since(began), time.Second)
		require.Equal(t, append(rctest.SentBy(rctest.Follower, 1), rctest.SentBy(rctest.Leader, 4)...), hook.Take())
	})
}

// A Fetch sent during the throttle time would wait inside kgo and block all
// other requests to that broker. Source: KIP-219.
func TestFetchHonoursThrottleTime(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.SingleRecordBatches(0, 9)...).MaxBatches = 1
		env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) { resp.ThrottleMillis = 2000 }
		c := env.Consumer(rctest.StartAt(0))
		for range 10 {
			rctest.ReadOffsets(t, c, 1)
			began := time.Now()
			_, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), c.Kgo())
			require.NoError(t, err)
			require.Less(t, time.Since(began), time.Second)
		}
		env.Lock()
		defer env.Unlock()
		for i := 1; i < 10; i++ {
			require.GreaterOrEqual(t, env.Fetches[i].At-env.Fetches[i-1].At, 2*time.Second)
		}
	})
}

// KIP-219 sets no upper bound on the throttle time, and kgo honours any value. A
// throttle of several weeks must affect only the broker that sent it.
func TestMaxThrottleDelaysOnlyItsBroker(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9)).MaxBatches = 1
		stub := env.Stub(1, batchtest.Data(0, 9))
		env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			resp.ThrottleMillis = math.MinInt32
			for _, topic := range resp.Topics {
				for _, p := range topic.Partitions {
					if p.Partition == 0 {
						resp.ThrottleMillis = math.MaxInt32
					}
				}
			}
		}
		c, err := rcconsumer.New(append(env.Options(), kgo.ConsumeTopics(rctest.Topic))...)
		require.NoError(t, err)
		rctest.Read(t, c, 20)
		before := env.FetchCount()
		env.Update(func() {
			stub.Log = append(stub.Log, batchtest.Data(10, 19))
			stub.LSO = 20
			stub.HW = 20
		})
		require.Equal(t, rctest.OffsetRange(10, 19), rctest.ReadOffsets(t, c, 10))
		time.Sleep(rctest.LongIdle)
		env.Locked(func() {
			for _, fetched := range env.Fetches[before:] {
				require.EqualValues(t, 1, fetched.Node)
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
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		stub := env.Stub(1)
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) { resp.ThrottleMillis = 20_000 }
		c := env.Consumer(rctest.FirstPartitions(2))
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		for o := range int64(120) {
			env.Update(func() {
				stub.Log = append(stub.Log, batchtest.Data(o, o))
				stub.LSO = o + 1
				stub.HW = o + 1
			})
			sent := time.Now()
			require.Equal(t, []int64{o}, rctest.ReadOffsets(t, c, 1))
			require.Less(t, time.Since(sent), time.Second)
			time.Sleep(time.Second)
		}
		require.Equal(t, int64(50), rctest.Position(c).HighWatermark)
		require.LessOrEqual(t, env.ListOffsetsCount(), 7)
		require.GreaterOrEqual(t, env.ListOffsetsCount(), 4)
	})
}

// The broker's other partitions are still fetched while the reset waits for the
// throttle time.
func TestOffsetResetHonoursThrottleTime(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		stub := env.Stub(1)
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) { resp.ThrottleMillis = 20_000 }
		c := env.Consumer(rctest.FirstPartitions(2))
		var reset []int64
		for o := range int64(120) {
			env.Update(func() {
				stub.Log = append(stub.Log, batchtest.Data(o, o))
				stub.LSO = o + 1
				stub.HW = o + 1
			})
			sent, got := time.Now(), false
			for !got {
				rctest.Poll(c, rctest.Timeout).EachRecord(func(r *kgo.Record) {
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
		require.LessOrEqual(t, env.ListOffsetsCount(), 7)
	})
}
