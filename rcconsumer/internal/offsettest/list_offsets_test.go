package offsettest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Sources: KAFKA-2334 and redpanda#11130, OFFSET_NOT_AVAILABLE right after an
// election; Kafka's OffsetFetcherTest testListOffsetSendsReadCommitted.
func TestListOffsetsRetriesWithIsolationLevel(t *testing.T) {
	for _, uncommitted := range []bool{false, true} {
		t.Run(map[bool]string{false: "read_committed", true: "read_uncommitted"}[uncommitted], func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubDefaultLog(env)
				reject := 5
				env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					reject--
					if reject >= 0 {
						resp.Topics[0].Partitions[0].ErrorCode = kerr.OffsetNotAvailable.Code
					}
				}
				opts, want, level := []kgo.Opt{rctest.StartFrom(kgo.NewOffset().AtEnd())}, int64(40), int8(1)
				if uncommitted {
					opts = append(opts, rcconsumer.ReadUncommitted())
					want = 50
					level = 0
				}
				c := env.Consumer(opts...)
				rctest.WaitForPosition(t, c, want)
				require.Empty(t, c.PollFetches(rctest.NoWait))
				env.Lock()
				defer env.Unlock()
				for _, l := range env.ListOffsets {
					require.Equal(t, level, l.IsolationLevel)
				}
			})
		})
	}
}

func TestNonRetriableListOffsetsErrorIsReturned(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		denied := true
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			if denied {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
		}
		c := env.Consumer(rctest.StartFrom(kgo.NewOffset().AtEnd().Relative(-5)))
		for range 2 {
			require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.TopicAuthorizationFailed)
			require.Equal(t, int64(-1), rctest.Position(c).Next, "the position is still unknown")
		}
		before := 0
		env.Locked(func() { before = len(env.ListOffsets) })
		time.Sleep(20 * time.Second)
		env.Locked(func() {
			require.LessOrEqual(t, len(env.ListOffsets)-before, 12+8, "requests for the start offset plus end offset refreshes")
			denied = false
		})
		require.Equal(t, rctest.OffsetRange(35, 39), rctest.ReadIgnoringErrors(t, c, 5))
	})
}

// Source: KAFKA-7703, where a stale ListOffsets response overwrote a newer
// position.
func TestSeekOverridesInFlightListOffsets(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		var c *rcconsumer.Consumer
		env.EditListOffsets = func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse) {
			if c != nil {
				rctest.Seek(c, 38)
				c = nil
			}
		}
		env.Lock() // blocks the response until c is set
		cons := env.Consumer(rctest.StartFrom(kgo.NewOffset().AtStart()))
		c = cons
		env.Unlock()
		require.Equal(t, rctest.OffsetRange(38, 39), rctest.ReadOffsets(t, cons, 2))
		rctest.RequireEmptyPoll(t, cons, 5*time.Second)
	})
}

// blockFirst delays kfake's first response for an API until release is called.
// The channel is closed when the request arrives.
func blockFirst(env *rctest.Env, key kmsg.Key) (requested <-chan struct{}, release func()) {
	began, held := make(chan struct{}), make(chan struct{})
	var nth atomic.Int32
	env.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		if nth.Add(1) > 1 {
			return nil, nil, false
		}
		close(began)
		env.SleepControl(func() {
			select {
			case <-held:
			case <-env.Done():
			}
		})
		env.KeepControl()
		return nil, nil, false
	})
	return began, func() { close(held) }
}

// Source: KAFKA-7703, where a stale ListOffsets response overwrote a newer
// position.
func TestLatestOffsetLookupWins(t *testing.T) {
	for name, inOrder := range map[string]bool{"responses in order": true, "responses out of order": false} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
				env.ProduceLabelled(rctest.Topic, 0, 0, 4)
				requested, release := blockFirst(env, kmsg.ListOffsets)
				c := env.Consumer(rctest.StartFrom(kgo.NewOffset().AtStart()), kgo.MetadataMaxAge(time.Second))
				rctest.WaitForSignal(t, "the first ListOffsets request", requested)
				// A broker handles these requests in order, so the second must go to a
				// different leader.
				require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1))
				rctest.Remove(c)
				c.AddConsumePartitions(rctest.Partition0At(kgo.NewOffset().AtEnd().Relative(-2)))
				if inOrder {
					release()
				}
				require.Equal(t, rctest.OffsetRange(2, 3), rctest.ReadOffsets(t, c, 2))
				if !inOrder {
					release()
				}
				rctest.RequireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int64(4), rctest.Position(c).Next)
			})
		})
	}
}

// A late ListOffsets response must neither change the position nor fire
// OnOffsetReset.
func TestOffsetLookupForRemovedPartitionIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.ProduceLabelled(rctest.Topic, 0, 0, 4)
		requested, release := blockFirst(env, kmsg.ListOffsets)
		var resets rctest.ResetHook
		c := env.Consumer(rctest.StartAt(7), rcconsumer.WithHooks(&resets))
		rctest.WaitForSignal(t, "the ListOffsets request for the reset", requested)
		rctest.Purge(c)
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(1)))
		require.Equal(t, rctest.OffsetRange(1, 3), rctest.ReadOffsets(t, c, 3))
		release()
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(4), rctest.Position(c).Next)
		require.Empty(t, resets.All())
	})
}

func TestFailingListOffsetsDelaysNoOtherPartition(t *testing.T) {
	rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
		for p := range int32(3) {
			env.ProduceLabelled(rctest.Topic, p, 0, 1)
		}
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Topic: rctest.Topic, Partitions: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1})
		c, began := env.Consumer(kgo.ConsumeTopics(rctest.Topic)), time.Now()
		rctest.Read(t, c, 2)
		require.Less(t, time.Since(began), 100*time.Millisecond)
		_, reported := rctest.FindReason(c.Health(), rcconsumer.CauseLeader)
		require.True(t, reported)
	})
}

// A broker serves a connection's requests in order, so only a lookup that is due with the slow one can precede it.
// The partitions learn their leader one by one. Their first lookups therefore fail here, and the retries are due together.
func TestSlowTimestampLookupDoesNotDelayOthers(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.SingleRecordBatches(0, 9)...)
		env.Stub(1, rctest.SingleRecordBatches(0, 2)...)
		at := batchtest.Timestamp(5)
		isRetry := func() bool { return env.Elapsed() > 50*time.Millisecond }
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			if isRetry() {
				return
			}
			for i := range resp.Topics[0].Partitions {
				resp.Topics[0].Partitions[i].ErrorCode = kerr.OffsetNotAvailable.Code
			}
		}
		link := env.NewLink()
		link.SetDelay(func(r testnet.Request) time.Duration {
			if isRetry() && bytes.Contains(r.Frame, binary.BigEndian.AppendUint64(nil, uint64(at))) {
				return 16 * time.Second
			}
			return 0
		})
		c := env.Consumer(link.Option(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: kgo.NewOffset().AfterMilli(at), 1: kgo.NewOffset().AtStart()}}))
		require.Equal(t, rctest.OffsetRange(0, 2), rctest.Offsets(rctest.Poll(c, time.Second)))
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.Offsets(rctest.Poll(c, 17*time.Second)))
	})
}

func TestHangingListOffsetsDoesNotDelayOtherBrokers(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0))
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 1, 1))
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		release := make(chan struct{})
		defer close(release)
		env.ControlKey(int16(kmsg.ListOffsets), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			if env.CurrentNode() != 1 {
				return nil, nil, false
			}
			env.SleepControl(func() { <-release }) // simulates a network partition
			env.KeepControl()
			return nil, errors.New("gone"), true
		})
		began := time.Now()
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		require.Equal(t, rctest.OffsetRange(0, 2), rctest.ReadOffsets(t, c, 3))
		require.Less(t, time.Since(began), 3*time.Second)
	}, kfake.Ports(9092, 9093))
}
