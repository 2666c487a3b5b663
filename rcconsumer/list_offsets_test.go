package rcconsumer_test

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

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Sources: KAFKA-2334 and redpanda#11130, OFFSET_NOT_AVAILABLE right after an
// election; Kafka's OffsetFetcherTest testListOffsetSendsReadCommitted.
func TestListOffsetsRetriesWithIsolationLevel(t *testing.T) {
	for _, uncommitted := range []bool{false, true} {
		t.Run(map[bool]string{false: "read_committed", true: "read_uncommitted"}[uncommitted], func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stubDefaultLog(env)
				reject := 5
				env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					if reject--; reject >= 0 {
						resp.Topics[0].Partitions[0].ErrorCode = kerr.OffsetNotAvailable.Code
					}
				}
				opts, want, level := []kgo.Opt{startFrom(kgo.NewOffset().AtEnd())}, int64(40), int8(1)
				if uncommitted {
					opts, want, level = append(opts, rcconsumer.ReadUncommitted()), 50, 0
				}
				c := env.consumer(opts...)
				waitForPosition(t, c, want)
				require.Empty(t, c.PollFetches(noWait))
				env.Lock()
				defer env.Unlock()
				for _, l := range env.listOffsets {
					require.Equal(t, level, l.IsolationLevel)
				}
			})
		})
	}
}

func TestNonRetriableListOffsetsErrorIsReturned(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		denied := true
		env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			if denied {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			}
		}
		c := env.consumer(startFrom(kgo.NewOffset().AtEnd().Relative(-5)))
		for range 2 {
			require.ErrorIs(t, pollError(t, c).Err, kerr.TopicAuthorizationFailed)
			require.Equal(t, int64(-1), position(c).Next, "the position is still unknown")
		}
		before := 0
		env.locked(func() { before = len(env.listOffsets) })
		time.Sleep(20 * time.Second)
		env.locked(func() {
			require.LessOrEqual(t, len(env.listOffsets)-before, 12+8, "requests for the start offset plus end offset refreshes")
			denied = false
		})
		require.Equal(t, offsetRange(35, 39), readIgnoringErrors(t, c, 5))
	})
}

// Source: KAFKA-7703, where a stale ListOffsets response overwrote a newer
// position.
func TestSeekOverridesInFlightListOffsets(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		var c *rcconsumer.Consumer
		env.editListOffsets = func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse) {
			if c != nil {
				seek(c, 38)
				c = nil
			}
		}
		env.Lock() // blocks the response until c is set
		cons := env.consumer(startFrom(kgo.NewOffset().AtStart()))
		c = cons
		env.Unlock()
		require.Equal(t, offsetRange(38, 39), readOffsets(t, cons, 2))
		requireEmptyPoll(t, cons, 5*time.Second)
	})
}

// blockFirst delays kfake's first response for an API until release is called.
// The channel is closed when the request arrives.
func blockFirst(env *testEnv, key kmsg.Key) (requested <-chan struct{}, release func()) {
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
			case <-env.ended():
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
			withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
				env.produceLabelled(topic, 0, 0, 4)
				requested, release := blockFirst(env, kmsg.ListOffsets)
				c := env.consumer(startFrom(kgo.NewOffset().AtStart()), kgo.MetadataMaxAge(time.Second))
				waitForSignal(t, "the first ListOffsets request", requested)
				// A broker handles these requests in order, so the second must go to a
				// different leader.
				require.NoError(t, env.MoveTopicPartition(topic, 0, 1))
				remove(c)
				c.AddConsumePartitions(partition0At(kgo.NewOffset().AtEnd().Relative(-2)))
				if inOrder {
					release()
				}
				require.Equal(t, offsetRange(2, 3), readOffsets(t, c, 2))
				if !inOrder {
					release()
				}
				requireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int64(4), position(c).Next)
			})
		})
	}
}

// A late ListOffsets response must neither change the position nor fire
// OnOffsetReset.
func TestOffsetLookupForRemovedPartitionIsIgnored(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produceLabelled(topic, 0, 0, 4)
		requested, release := blockFirst(env, kmsg.ListOffsets)
		var resets resetHook
		c := env.consumer(startAt(7), rcconsumer.WithHooks(&resets))
		waitForSignal(t, "the ListOffsets request for the reset", requested)
		purge(c)
		c.AddConsumePartitions(partition0At(exactly(1)))
		require.Equal(t, offsetRange(1, 3), readOffsets(t, c, 3))
		release()
		requireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(4), position(c).Next)
		require.Empty(t, resets.all())
	})
}

func TestFailingListOffsetsDelaysNoOtherPartition(t *testing.T) {
	withEnv(t, 1, 3, func(t *testing.T, env *testEnv) {
		for p := range int32(3) {
			env.produceLabelled(topic, p, 0, 1)
		}
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Topic: topic, Partitions: []int32{1}, Err: kerr.NotLeaderForPartition, Count: -1})
		c, began := env.consumer(kgo.ConsumeTopics(topic)), time.Now()
		read(t, c, 2)
		require.Less(t, time.Since(began), 100*time.Millisecond)
		_, reported := findReason(c.Health(), rcconsumer.CauseLeader)
		require.True(t, reported)
	})
}

func TestSlowTimestampLookupDoesNotDelayOthers(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, singleRecordBatches(0, 9)...)
		env.stub(1, singleRecordBatches(0, 2)...)
		at := batchtest.Timestamp(5)
		link := env.newLink()
		link.SetDelay(func(r rctest.Request) time.Duration {
			if bytes.Contains(r.Frame, binary.BigEndian.AppendUint64(nil, uint64(at))) {
				return 16 * time.Second
			}
			return 0
		})
		c := env.consumer(link.Option(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AfterMilli(at), 1: kgo.NewOffset().AtStart()}}))
		require.Equal(t, offsetRange(0, 2), offsets(poll(c, time.Second)))
		require.Equal(t, offsetRange(5, 9), offsets(poll(c, 17*time.Second)))
	})
}

func TestHangingListOffsetsDoesNotDelayOtherBrokers(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.MoveTopicPartition(topic, 0, 0))
		require.NoError(t, env.MoveTopicPartition(topic, 1, 1))
		env.produce(topic, 0, "a", "b", "c")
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
		c := env.consumer(kgo.ConsumeTopics(topic))
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		require.Less(t, time.Since(began), 3*time.Second)
	}, kfake.Ports(9092, 9093))
}
