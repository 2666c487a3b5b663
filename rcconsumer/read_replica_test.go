package rcconsumer_test

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// In the read replica tests, broker 0 leads partition 0 and redirects to broker
// 1, a follower in the consumer's rack.
const (
	leader, follower = int32(0), int32(1)
	rack             = "near"
)

// redirectTo returns a leader's empty response with the given preferred read
// replica and end offset.
func redirectTo(replica int32, end int64) *kmsg.FetchResponseTopicPartition {
	p := emptyPartition(end, end)
	p.PreferredReadReplica = replica
	return p
}

// stubPreferredReplica stubs partition 0 so that the leader redirects fetches
// with a rack ID to replica. The follower responds through handler, or from the
// log if handler is nil.
func stubPreferredReplica(env *testEnv, replica int32, log batchtest.Log, handler func(partitionFetch) *kmsg.FetchResponseTopicPartition) *stubPartition {
	stub := env.stub(0, log...)
	env.update(func() {
		stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case pf.node == follower && handler != nil:
				return handler(pf)
			case pf.node != follower && pf.rack == rack && pf.offset <= stub.hw:
				return redirectTo(replica, stub.hw)
			}
			return nil
		}
	})
	return stub
}

// fetchesAt returns the fetches of a stub partition that one broker received.
func (env *testEnv) fetchesAt(stub *stubPartition, node int32) []partitionFetch {
	return slices.DeleteFunc(env.fetchesOf(stub), func(pf partitionFetch) bool { return pf.node != node })
}

// sourceHook records the source broker of each record.
type sourceHook struct {
	mu  sync.Mutex
	all []int32
}

func (h *sourceHook) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, slices.Repeat([]int32{b.NodeID}, m.NumRecords)...)
}

func (h *sourceHook) take() []int32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.all
	h.all = nil
	return all
}

// fetchInFlight reports whether a stubbed Fetch is awaiting its response.
func (env *testEnv) fetchInFlight() bool {
	synctest.Wait()
	env.Lock()
	defer env.Unlock()
	return env.inFlight > 0
}

// sentBy returns the expected sourceHook entries for n records from one broker.
func sentBy(node int32, n int) []int32 { return slices.Repeat([]int32{node}, n) }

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

// stubQuietPartitions stubs n empty partitions whose leader redirects fetches with a rack
// to the follower.
func (env *testEnv) stubQuietPartitions(n int32) (stubs []*stubPartition) {
	for p := range n {
		require.NoError(env.t, env.MoveTopicPartition(topic, p, leader))
		stubs = append(stubs, env.stubFunc(p, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.node == leader && pf.rack == rack {
				return redirectTo(follower, pf.offset)
			}
			return nil
		}))
	}
	return stubs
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
