package rcconsumer_test

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Source: KIP-392; Kafka's FetcherTest, testPreferredReadReplica.
func TestFetchFromPreferredReplica(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		stub.maxBatches = 1
		var hook sourceHook
		c := env.consumer(startAt(0), kgo.Rack(rack), kgo.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.Equal(t, sentBy(follower, 5), hook.take())
		for o := int64(5); o < 20; o++ {
			time.Sleep(9 * time.Second)
			env.appendLog(stub, batchtest.Data(o, o))
			require.Equal(t, offsetRange(o, o), readOffsets(t, c, 1))
		}
		require.Equal(t, sentBy(follower, 15), hook.take())
		fetches := env.fetchesAt(stub, leader)
		require.Len(t, fetches, 1, "the leader is not rechecked while the follower returns records")
		require.GreaterOrEqual(t, fetches[0].version, int16(11))
		require.Less(t, env.fetchesAt(stub, follower)[0].at-fetches[0].at, 10*time.Millisecond)
		for _, pf := range env.fetchesAt(stub, follower) {
			require.Equal(t, fetches[0].epoch, pf.epoch)
			require.Equal(t, rack, pf.rack)
		}
	})
}

func TestFetchFromLeaderWithoutRack(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.Empty(t, env.fetchesAt(stub, follower))
	})
}

// A broker's replica selector need not depend on the rack ID.
func TestPreferredReplicaIsUsedWithoutRack(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.node == leader {
				return redirectTo(follower, 5)
			}
			return nil
		})
		env.appendLog(stub, singleRecordBatches(0, 4)...)
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

func TestRecordsInRedirectResponseAreDelivered(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		log := singleRecordBatches(0, 9)
		stub := stubPreferredReplica(env, follower, log, nil)
		base := stub.handler
		env.update(func() {
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				sp := base(pf)
				if sp != nil && pf.node == leader {
					sp.RecordBatches = log[:5].Partition(nil).RecordBatches
				}
				return sp
			}
		})
		var hook sourceHook
		c := env.consumer(startAt(0), kgo.Rack(rack), kgo.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		require.Equal(t, append(sentBy(leader, 5), sentBy(follower, 5)...), hook.take())
	})
}

func TestRecheckPreferredReplicaInterval(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		c := env.consumer(startAt(0), kgo.Rack(rack), kgo.RecheckPreferredReplicaInterval(10*time.Second))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		time.Sleep(65 * time.Second)
		fetches := env.fetchesAt(stub, leader)
		require.Len(t, fetches, 7)
		for i := 1; i < len(fetches); i++ {
			require.InDelta(t, 10, (fetches[i].at - fetches[i-1].at).Seconds(), 1)
			require.Equal(t, rack, fetches[i].rack)
		}
	})
}

// A follower that has stopped replicating is indistinguishable from an idle
// partition.
func TestIdleFollowerFallsBackToLeader(t *testing.T) {
	for name, wait := range map[string]time.Duration{"short polls": 500 * time.Millisecond, "long polls": time.Hour} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) { testStalledFollower(t, env, kgo.FetchMaxWait(wait)) })
		})
	}
}

func testStalledFollower(t *testing.T, env *testEnv, opts ...kgo.Opt) {
	stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
	c := env.consumer(append(opts, startAt(0), kgo.Rack(rack))...)
	require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	env.update(func() {
		stub.handler = nil // the leader does not redirect to an out-of-sync replica
		stub.replicaEnds = map[int32]int64{follower: 5}
	})
	env.appendLog(stub, singleRecordBatches(5, 9)...)
	requireEmptyPoll(t, c, 5*time.Second)
	require.EqualValues(t, 10, position(c).LastStableOffset, "end offsets must still be refreshed from the leader")
	require.Equal(t, offsetRange(5, 9), offsets(poll(c, 122*time.Second)))
}

func TestLeaderChangeClearsPreferredReplica(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		c := env.consumer(append(fastMetadata, startAt(0), kgo.Rack(rack))...)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		old := env.fetchesAt(stub, follower)[0].epoch
		require.NoError(t, env.MoveTopicPartition(topic, 0, 2))
		eventually(t, "a follower fetch with the new epoch", func() bool {
			all := env.fetchesAt(stub, follower)
			return all[len(all)-1].epoch > old
		})
		fetches := env.fetchesAt(stub, 2)
		require.Len(t, fetches, 1)
		require.Equal(t, rack, fetches[0].rack)
		require.Len(t, env.fetchesAt(stub, leader), 1)
		env.appendLog(stub, singleRecordBatches(5, 9)...)
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
	})
}

func TestQuietPartitionsStayAtTheirFollower(t *testing.T) {
	for name, test := range map[string]struct {
		opts       []kgo.Opt
		maxFetches int // in 25 seconds, which hold 50 long polls
	}{
		"default":          {nil, 60},
		"frequent recheck": {[]kgo.Opt{kgo.RecheckPreferredReplicaInterval(10 * time.Second)}, 110},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 2, 60, func(t *testing.T, env *testEnv) {
				stubs := env.stubQuietPartitions(60)
				var connects connectCounter
				c := env.consumer(append(test.opts, kgo.Rack(rack), kgo.WithHooks(&connects))...)
				for p, stub := range stubs { // the partitions move and become idle one by one
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {int32(p): exactly(0)}})
					env.appendLog(stub, batchtest.Data(0, 0))
					read(t, c, 1)
					env.sleep(400 * time.Millisecond)
				}
				env.sleep(36 * time.Second)
				before := connects.Load()
				require.LessOrEqual(t, env.fetchesDuring(25*time.Second), test.maxFetches)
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
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		stub := env.stubQuietPartitions(1)[0]
		c := env.healthConsumer(startAt(0), kgo.Rack(rack))
		c.waitHealthy(t)
		env.update(func() { stub.replicaEnds = map[int32]int64{follower: 0} })
		env.appendLog(stub, batchtest.Data(0, 4))
		c.waitForCause(t, rcconsumer.CauseNoData, "follower 1 is behind the leader")
		env.update(func() { stub.replicaEnds = nil })
		c.waitHealthy(t)
	})
}
