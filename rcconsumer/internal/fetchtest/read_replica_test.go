package fetchtest

import (
	"net"
	"sync/atomic"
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

// Source: KIP-392; Kafka's FetcherTest, testPreferredReadReplica.
func TestFetchFromPreferredReplica(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		stub.MaxBatches = 1
		var hook rctest.SourceHook
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.WithHooks(&hook))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, rctest.SentBy(rctest.Follower, 5), hook.Take())
		for o := int64(5); o < 20; o++ {
			time.Sleep(9 * time.Second)
			env.AppendLog(stub, batchtest.Data(o, o))
			require.Equal(t, rctest.OffsetRange(o, o), rctest.ReadOffsets(t, c, 1))
		}
		require.Equal(t, rctest.SentBy(rctest.Follower, 15), hook.Take())
		fetches := env.FetchesAt(stub, rctest.Leader)
		require.Len(t, fetches, 1, "the leader is not rechecked while the follower returns records")
		require.GreaterOrEqual(t, fetches[0].Version, int16(11))
		require.Less(t, env.FetchesAt(stub, rctest.Follower)[0].At-fetches[0].At, 10*time.Millisecond)
		for _, pf := range env.FetchesAt(stub, rctest.Follower) {
			require.Equal(t, fetches[0].Epoch, pf.Epoch)
			require.Equal(t, rctest.Rack, pf.Rack)
		}
	})
}

func TestFetchFromLeaderWithoutRack(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Empty(t, env.FetchesAt(stub, rctest.Follower))
	})
}

// A broker's replica selector need not depend on the rack ID.
func TestPreferredReplicaIsUsedWithoutRack(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Node == rctest.Leader {
				return rctest.RedirectTo(rctest.Follower, 5)
			}
			return nil
		})
		env.AppendLog(stub, rctest.SingleRecordBatches(0, 4)...)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
	})
}

func TestRecordsInRedirectResponseAreDelivered(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		log := rctest.SingleRecordBatches(0, 9)
		stub := rctest.StubPreferredReplica(env, rctest.Follower, log, nil)
		base := stub.Handler
		env.Update(func() {
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				sp := base(pf)
				if sp != nil && pf.Node == rctest.Leader {
					sp.RecordBatches = log[:5].Partition(nil).RecordBatches
				}
				return sp
			}
		})
		var hook rctest.SourceHook
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.WithHooks(&hook))
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		require.Equal(t, append(rctest.SentBy(rctest.Leader, 5), rctest.SentBy(rctest.Follower, 5)...), hook.Take())
	})
}

func TestRecheckPreferredReplicaInterval(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.RecheckPreferredReplicaInterval(10*time.Second))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		time.Sleep(65 * time.Second)
		fetches := env.FetchesAt(stub, rctest.Leader)
		require.Len(t, fetches, 7)
		for i := 1; i < len(fetches); i++ {
			require.InDelta(t, 10, (fetches[i].At - fetches[i-1].At).Seconds(), 1)
			require.Equal(t, rctest.Rack, fetches[i].Rack)
		}
	})
}

// A follower that has stopped replicating is indistinguishable from an idle
// partition.
func TestIdleFollowerFallsBackToLeader(t *testing.T) {
	for name, wait := range map[string]time.Duration{"short polls": 500 * time.Millisecond, "long polls": time.Hour} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) { testStalledFollower(t, env, kgo.FetchMaxWait(wait)) })
		})
	}
}

func testStalledFollower(t *testing.T, env *rctest.Env, opts ...kgo.Opt) {
	stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
	c := env.Consumer(append(opts, rctest.StartAt(0), kgo.Rack(rctest.Rack))...)
	require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
	env.Update(func() {
		stub.Handler = nil // the leader does not redirect to an out-of-sync replica
		stub.ReplicaEnds = map[int32]int64{rctest.Follower: 5}
	})
	env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
	rctest.RequireEmptyPoll(t, c, 5*time.Second)
	require.EqualValues(t, 10, rctest.Position(c).LastStableOffset, "end offsets must still be refreshed from the leader")
	require.Equal(t, rctest.OffsetRange(5, 9), rctest.Offsets(rctest.Poll(c, 122*time.Second)))
}

func TestLeaderChangeClearsPreferredReplica(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), kgo.Rack(rctest.Rack))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		old := env.FetchesAt(stub, rctest.Follower)[0].Epoch
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 2))
		rctest.Eventually(t, "a follower fetch with the new epoch", func() bool {
			all := env.FetchesAt(stub, rctest.Follower)
			return all[len(all)-1].Epoch > old
		})
		fetches := env.FetchesAt(stub, 2)
		require.Len(t, fetches, 1)
		require.Equal(t, rctest.Rack, fetches[0].Rack)
		require.Len(t, env.FetchesAt(stub, rctest.Leader), 1)
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
	})
}

func TestQuietPartitionsStayAtTheirFollower(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct {
		opts       []kgo.Opt
		maxFetches int // in 25 seconds, which hold 50 long polls
	}{
		"default":          {nil, 60},
		"frequent recheck": {[]kgo.Opt{kgo.RecheckPreferredReplicaInterval(10 * time.Second)}, 110},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 2, 60, func(t *testing.T, env *rctest.Env) {
				stubs := env.StubQuietPartitions(60)
				var connects connectCounter
				c := env.Consumer(append(test.opts, kgo.Rack(rctest.Rack), kgo.WithHooks(&connects))...)
				for p, stub := range stubs { // the partitions move and become idle one by one
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {int32(p): rctest.Exactly(0)}})
					env.AppendLog(stub, batchtest.Data(0, 0))
					rctest.Read(t, c, 1)
					env.Sleep(400 * time.Millisecond)
				}
				env.Sleep(36 * time.Second)
				before := connects.Load()
				require.LessOrEqual(t, env.FetchesDuring(25*time.Second), test.maxFetches)
				require.LessOrEqual(t, connects.Load()-before, int32(1))
			})
		})
	}
}

type connectCounter struct{ atomic.Int32 }

func (c *connectCounter) OnBrokerConnect(kgo.BrokerMetadata, time.Duration, net.Conn, error) {
	c.Add(1)
}

func TestFollowerBehindLeaderHasAHealthReason(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.StubQuietPartitions(1)[0]
		c := env.NewHealthConsumer(rctest.StartAt(0), kgo.Rack(rctest.Rack))
		c.WaitHealthy(t)
		env.Update(func() { stub.ReplicaEnds = map[int32]int64{rctest.Follower: 0} })
		env.AppendLog(stub, batchtest.Data(0, 4))
		c.WaitForCause(t, rcconsumer.CauseNoData, "follower 1 is behind the leader")
		env.Update(func() { stub.ReplicaEnds = nil })
		c.WaitHealthy(t)
	})
}
