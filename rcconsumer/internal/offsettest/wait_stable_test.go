package offsettest

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestWaitStableReturnsAtTarget(t *testing.T) {
	tests := []struct {
		name  string
		opts  []kgo.Opt
		then  func(*rcconsumer.Consumer)
		lists bool // ListOffsets is needed
		after time.Duration
	}{
		{"fetched", []kgo.Opt{rctest.StartAt(40)}, nil, false, 10 * time.Millisecond},
		{"fetched with lag", []kgo.Opt{rctest.StartAt(10)}, nil, false, time.Second},
		{"fetched at read_uncommitted", []kgo.Opt{rctest.StartAt(50), rcconsumer.ReadUncommitted()}, nil, false, time.Second},
		{"unassigned", nil, nil, true, time.Second},
		{"paused", []kgo.Opt{rctest.StartAt(40)}, func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic) }, true, 1100 * time.Millisecond},
		{"idle with a long FetchMaxWait", []kgo.Opt{rctest.StartAt(50), kgo.FetchMaxWait(time.Hour)}, nil, true, 1100 * time.Millisecond},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubDefaultLog(env)
				c := env.Consumer(test.opts...)
				if len(test.opts) > 0 {
					rctest.Eventually(t, "the end offsets", func() bool { return rctest.Position(c).LastStableOffset == 40 })
				}
				if test.then != nil {
					test.then(c)
				}
				require.NoError(t, c.WaitStable(t.Context(), rctest.Targets(40)), "the target is already reached")
				done := rctest.StartWaitStable(c, t.Context(), rctest.Targets(45))
				rctest.RequireStillWaiting(t, done, 20*time.Second)
				env.Update(func() {
					stub.Log = append(stub.Log, batchtest.Data(40, 43))
					stub.LSO = 44
				})
				rctest.RequireStillWaiting(t, done, 20*time.Second)
				before := env.ListOffsetsCount()
				rctest.RequireStillWaiting(t, done, 20*time.Second)
				require.LessOrEqual(t, env.ListOffsetsCount()-before, 20+2*6, "one request per second, plus end offset refreshes")
				env.Update(func() {
					stub.Log = append(stub.Log, batchtest.Data(44, 44))
					stub.LSO = 45
				})
				require.NoError(t, rctest.WaitResult(t, done, test.after))
				require.Equal(t, test.lists, env.ListOffsetsCount() > 0)
			})
		})
	}
}

func TestWaitStableWithoutTargetsReturnsImmediately(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer()
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		for _, want := range []map[string]map[int32]int64{nil, {}, {"none": nil}, rctest.Targets(0), rctest.Targets(-5)} {
			require.NoError(t, c.WaitStable(cancelled, want))
		}
		require.Zero(t, env.ListOffsetsCount())
	})
}

func TestWaitStableTimeoutListsPendingPartitions(t *testing.T) {
	rctest.WithEnv(t, 2, 3, func(t *testing.T, env *rctest.Env) {
		for p := range int32(3) {
			stub := env.Stub(p, batchtest.Data(0, 9))
			env.Update(func() {
				stub.LSO = int64(5 + p)
				stub.HW = 10
			})
		}
		env.Update(func() { env.HangListOffsets = map[int32]bool{1: true} }) // leads partition 1
		c := env.Consumer()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		err := c.WaitStable(ctx, map[string]map[int32]int64{rctest.Topic: {0: 5, 1: 1, 2: 9}})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotContains(t, err.Error(), "partition 0", "reached")
		require.ErrorContains(t, err, "topic t partition 1: last stable offset -1, target 1", "unresponsive broker")
		require.ErrorContains(t, err, "topic t partition 2: last stable offset 7, target 9")
		env.Update(func() { env.HangListOffsets = nil })
		require.NoError(t, c.WaitStable(t.Context(), map[string]map[int32]int64{rctest.Topic: {0: 5, 1: 1}}))
	})
}

func TestWaitStableErrorListsAtMostTwentyPartitions(t *testing.T) {
	rctest.WithEnv(t, 1, 30, func(t *testing.T, env *rctest.Env) {
		want := make(map[int32]int64)
		for p := range int32(30) {
			env.Stub(p)
			want[p] = 1
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := env.Consumer().WaitStable(ctx, map[string]map[int32]int64{rctest.Topic: want})
		require.ErrorContains(t, err, "partition 0: last stable offset 0, target 1, topic t partition 1: ")
		require.ErrorContains(t, err, "partition 19: last stable offset 0, target 1, and 10 more: context deadline exceeded")
	})
}

func TestWaitStableReturnsOnClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		for name, c := range map[string]*rcconsumer.Consumer{"reading": env.Consumer(rctest.StartAt(40)), "not reading": env.Consumer()} {
			done := rctest.StartWaitStable(c, t.Context(), rctest.Targets(45))
			rctest.RequireStillWaiting(t, done, time.Second)
			c.Close()
			require.ErrorIs(t, rctest.WaitResult(t, done, time.Second), kgo.ErrClientClosed, name)
			require.ErrorIs(t, c.WaitStable(t.Context(), rctest.Targets(45)), kgo.ErrClientClosed, name)
		}
	})
}

func TestWaitStableReturnsPermanentErrors(t *testing.T) {
	t.Run("denied", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			rctest.StubDefaultLog(env)
			env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
			err := env.Consumer().WaitStable(t.Context(), rctest.Targets(45))
			require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)
			require.ErrorContains(t, err, "topic t partition 0")
		})
	})
	for name, want := range map[string]map[string]map[int32]int64{
		"no such topic": {"nowhere": {3: 1}}, "no such partition": {rctest.Topic: {3: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				began := time.Now()
				err := env.Consumer().WaitStable(t.Context(), want)
				require.ErrorIs(t, err, kerr.UnknownTopicOrPartition)
				require.ErrorContains(t, err, "partition 3")
				require.InDelta(t, 3.5, time.Since(began).Seconds(), 0.6, "must retry briefly in case the topic is new")
				require.Nil(t, env.TopicInfo("nowhere"), "WaitStable must not create the topic")
			})
		})
	}
}

func TestWaitStableRetriesTransientErrors(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.NotLeaderForPartition, kerr.OffsetNotAvailable, kerr.UnknownTopicOrPartition, kerr.KafkaStorageError} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubDefaultLog(env)
				n := 0
				env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					n++
					if n <= 4 {
						resp.Topics[0].Partitions[0].ErrorCode = code.Code
					}
				}
				require.NoError(t, env.Consumer().WaitStable(t.Context(), rctest.Targets(40)))
				require.Equal(t, 5, n)
			})
		})
	}
	t.Run("intermittently unknown topic", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			stub := rctest.StubDefaultLog(env)
			n := 0
			env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
				n++
				if n%3 != 0 {
					resp.Topics[0].Partitions[0].ErrorCode = kerr.UnknownTopicOrPartition.Code
				}
			}
			done := rctest.StartWaitStable(env.Consumer(), t.Context(), rctest.Targets(45))
			rctest.RequireStillWaiting(t, done, 30*time.Second)
			env.Update(func() { stub.LSO = 45 })
			require.NoError(t, rctest.WaitResult(t, done, 4*time.Second))
		})
	})
	t.Run("topic created later", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			done := rctest.StartWaitStable(env.Consumer(), t.Context(), map[string]map[int32]int64{"late": {0: 1}})
			rctest.RequireStillWaiting(t, done, time.Second)
			_, err := env.KgoClient(kgo.AllowAutoTopicCreation()).Request(t.Context(), newTopic("late"))
			require.NoError(t, err)
			env.Produce("late", 0, "x")
			require.NoError(t, rctest.WaitResult(t, done, 2*time.Second))
		})
	})
}

func newTopic(name string) *kmsg.CreateTopicsRequest {
	req := kmsg.NewPtrCreateTopicsRequest()
	rt := kmsg.NewCreateTopicsRequestTopic()
	rt.Topic = name
	rt.NumPartitions = 1
	rt.ReplicationFactor = 1
	req.Topics = append(req.Topics, rt)
	return req
}

// This test uses a real kfake transaction instead of a stub partition.
func TestWaitStableWaitsForOpenTransaction(t *testing.T) {
	rctest.WithEnv(t, 3, 2, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(rctest.StartAt(0))
		env.Produce(rctest.Topic, 1, "a", "b")
		finish := env.BeginTxn(rctest.Topic, 1, "c", "d")
		one := map[string]map[int32]int64{rctest.Topic: {1: 4}}
		require.NoError(t, c.WaitStable(t.Context(), map[string]map[int32]int64{rctest.Topic: {1: 2}}))
		done := rctest.StartWaitStable(c, t.Context(), one)
		rctest.RequireStillWaiting(t, done, 10*time.Second)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 1, 2))
		rctest.RequireStillWaiting(t, done, 10*time.Second)
		finish(false)
		require.NoError(t, rctest.WaitResult(t, done, 2*time.Second))
	}, kfake.DefaultNumPartitions(1))
}

func TestConcurrentWaitStable(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		c := env.Consumer(rctest.StartAt(40))
		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() { require.NoError(t, c.WaitStable(t.Context(), rctest.Targets(int64(41+i)))) })
		}
		for lso := int64(41); lso <= 90; lso++ {
			env.Update(func() {
				stub.Log = append(stub.Log, batchtest.Data(lso-1, lso-1))
				stub.LSO = lso
				stub.HW = max(stub.HW, lso)
			})
			time.Sleep(20 * time.Millisecond)
		}
		wg.Wait()
		require.Equal(t, rctest.OffsetRange(40, 89), rctest.ReadOffsets(t, c, 50), "WaitStable must not consume records")
	})
}
