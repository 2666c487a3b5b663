package rcconsumer_test

import (
	"context"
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

// Source: kafka4beam/brod#326.
func TestEmptyResponseDoesNotMovePosition(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 49), batchtest.Data(50, 79).Txn(4), batchtest.Commit(80, 4))
		stub.lso, stub.hw = 50, 80
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 49), readOffsets(t, c, 50))
		requireEmptyPoll(t, c, 30*time.Second)
		p := position(c)
		require.Equal(t, []int64{50, 50, 80, 30}, []int64{p.Next, p.LastStableOffset, p.HighWatermark, p.HeldBack()})
		require.True(t, p.CaughtUp())
		env.update(func() { stub.lso, stub.hw = 81, 81 })
		require.Equal(t, offsetRange(50, 79), readOffsets(t, c, 30))
		waitForPosition(t, c, 81)
	})
}

// Compaction removed every record between the fetch offset and the end offset.
// Sources: kafka4beam/brod#263, Kafka's LocalLog.read.
func TestCompactedTailIsCaughtUpWithoutMovingPosition(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stub := env.stub(0, batchtest.Data(0, 9))
		stub.lso, stub.hw = 20, 20
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		eventually(t, "the consumer to catch up", func() bool { return position(c).CaughtUp() })
		p := position(c)
		require.Equal(t, []int64{10, 20, 0}, []int64{p.Next, p.LastStableOffset, p.ReadableLag()})
		alone := 0
		for _, pf := range env.fetchesOf(stub) {
			if pf.maxWait == 0 {
				alone++
			}
		}
		require.Equal(t, 2, alone)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 25)
		env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(20, 24)), 25, 25 })
		require.False(t, func() bool { time.Sleep(time.Second); return position(c).Next != 20 }())
		require.Equal(t, offsetRange(20, 24), readOffsets(t, c, 5))
		waitForPosition(t, c, 25)
	})
}

// A partition's response can also be empty because other partitions exhausted
// MaxBytes.
func TestFullResponseIsNotMistakenForCompactedTail(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.offset == 0 && !pf.alone {
				return emptyPartition(10, 10)
			}
			return nil
		})
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 9)}, 10, 10 })
		env.stub(1)
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		for position(c).Next < 10 {
			require.False(t, position(c).CaughtUp())
			require.NoError(t, poll(c, testTimeout).Err())
		}
	})
}

// Sources: twmb/franz-go commit 6b11a2bb (batches that end below the fetch
// offset), IBM/sarama commits 8d1bd4c0 and 682468dc (nothing but a padding
// batch), Kafka's FetcherTest testFetchRequestInternalError.
func TestUnusableBytesReturnNoProgressError(t *testing.T) {
	tests := []struct {
		name string
		log  batchtest.Log
	}{
		{"batches below the fetch offset", batchtest.Log{batchtest.Data(50, 60)}},
		{"a truncated batch", batchtest.Log{batchtest.Data(100, 109).Cut(1)}},
		{"less than a batch header", batchtest.Log{batchtest.Raw("less")}},
		{"a padding batch", batchtest.Log{batchtest.Data(100, 109).OverrideLength(1 << 30)}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(100, 199))
				stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
					sp := test.log.Partition(nil)
					sp.LastStableOffset, sp.HighWatermark = 200, 200
					return sp
				}
				c := env.consumer(startAt(100))
				e := pollError(t, c)
				var noProgress *rcconsumer.NoProgressError
				require.ErrorAs(t, e.Err, &noProgress)
				require.Equal(t, rcconsumer.NoProgressError{Topic: topic, Offset: 100, Bytes: len(test.log.Bytes())}, *noProgress)
				require.LessOrEqual(t, env.fetchCount(), 5)
				require.LessOrEqual(t, env.fetchesDuring(time.Minute), 20)
				require.Equal(t, int64(100), position(c).Next)
				env.update(func() { stub.handler = nil })
				require.Equal(t, offsetRange(100, 199), readIgnoringErrors(t, c, 100))
			})
		})
	}
}

func TestTailProbeStopsAtEndOffset(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.nth == 0 {
				return emptyPartition(5, 5)
			}
			return emptyPartition(0, 0) // the end offset drops to the position, so there is no tail to probe
		})
		stub := env.stub(1, batchtest.Data(0, 4))
		c := env.consumer(firstPartitions(2))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.update(func() {
			stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}, 10, 10
		})
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
	})
}

func TestCompactedTailIsDetectedAmongOtherPartitions(t *testing.T) {
	withEnv(t, 1, 3, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		env.stubFunc(0, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return emptyPartition(0, 0) })
		env.stubFunc(1, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return emptyPartition(5, 5) })
		env.stubFunc(2, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.offset, pf.offset)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = pf.offset+1, pf.offset+1
			return p
		})
		env.update(func() { env.fetchDelay = 50 * time.Millisecond }) // lets the fake clock advance between fetches
		c := env.consumer(firstPartitions(3))
		eventually(t, "the compacted tail to be detected", func() bool {
			poll(c, 100*time.Millisecond)
			p, known := c.Position(topic, 1)
			return known && p.CaughtUp()
		})
	})
}

func TestEmptyResponsesAloneDoNotImplyCaughtUp(t *testing.T) {
	for name, test := range map[string]struct {
		compacted, denied bool
		localStart        int64
		caughtUp          bool
	}{
		"not compacted":         {},
		"compacted":             {compacted: true, caughtUp: true},
		"no ACL, remote offset": {compacted: true, denied: true, localStart: 15},
		"no ACL, local offset":  {denied: true, localStart: 10, caughtUp: true},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				if test.compacted {
					env.enableCompaction()
				}
				if test.denied {
					env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
				}
				stub := env.stub(0, batchtest.Data(0, 9))
				env.update(func() {
					stub.lso, stub.hw = 20, 20
					env.editListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						if req.Topics[0].Partitions[0].Timestamp == -4 {
							resp.Topics[0].Partitions[0].Offset = test.localStart
						}
					}
				})
				c := env.consumer(startAt(0))
				require.Less(t, env.fetchesDuring(30*time.Second), 100)
				require.False(t, position(c).CaughtUp(), "records are buffered")
				read(t, c, 10)
				require.Equal(t, test.caughtUp, position(c).CaughtUp())
				_, waiting := findReason(c.Health(), "no_data_below_end")
				require.Equal(t, !test.caughtUp, waiting)

				env.update(func() { stub.log = append(stub.log, batchtest.Data(10, 19)) })
				require.Equal(t, offsetRange(10, 19), readOffsets(t, c, 10))
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}

// The end offset includes a trailing marker that compaction has removed.
// Sources: quixio/quix-streams#1017, redpanda#8698.
func TestCaughtUpWhenLastMarkerIsCompacted(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stub := env.stub(0, batchtest.Data(0, 90))
		env.update(func() { stub.lso, stub.hw = 92, 92 })
		c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress())
		began, n := time.Now(), 0
		for !position(c).CaughtUp() {
			fs := poll(c, testTimeout)
			require.NoError(t, fs.Err())
			n += len(offsets(fs))
		}
		require.Equal(t, 91, n)
		require.Less(t, time.Since(began), 3*time.Second)
		l := lagOf(c)
		require.Equal(t, []int64{91, 92, 0}, []int64{l.Next, l.LastStableOffset, l.ReadableLag()})
		require.Zero(t, l.OldestUnread)
	})
}

// If the fetch offset is above the LSO, as after an unclean election, the broker
// responds immediately. The retry delay must not grow with FetchMaxWait.
func TestLongFetchMaxWaitDoesNotDelayRetryAboveLSO(t *testing.T) {
	for name, partitions := range map[string]int32{"alone": 1, "with an idle partition": 2} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, partitions, func(t *testing.T, env *testEnv) {
				stable := int64(3)
				stub := env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
				stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
					if stable < 10 {
						return emptyPartition(stable, 10)
					}
					return nil
				}
				if partitions > 1 {
					env.stub(1)
				}
				c := env.consumer(kgo.FetchMaxWait(time.Hour), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
					topic: {0: kgo.NewOffset().At(5), 1: kgo.NewOffset().At(0)},
				}))
				time.Sleep(10 * time.Minute)
				require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 50)
				env.update(func() { stable = 10 })
				began := time.Now()
				require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
				require.LessOrEqual(t, time.Since(began), 2*time.Second)
			})
		})
	}
}

// The compacted tail follows the fetch offset, so it says nothing once the buffer
// between the position and that offset is dropped.
func TestCompactedTailDoesNotHideDroppedRecords(t *testing.T) {
	setUp := func(env *testEnv) {
		env.enableCompaction()
		stub := env.stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19).Size(10_000).Codec(batchtest.Gzip), batchtest.Data(20, 29))
		env.update(func() { stub.lso, stub.hw = 31, 31 })
	}
	requireLag := func(t *testing.T, p rcconsumer.Position) {
		t.Helper()
		require.Equal(t, []int64{10, 21}, []int64{p.Next, p.ReadableLag()})
		require.False(t, p.CaughtUp())
	}
	t.Run("undecodable batch", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			setUp(env)
			c := env.consumer(startAt(0), kgo.MaxDecompressBatchBytes(5000))
			env.sleep(5 * time.Second)
			read(t, c, 10)
			require.Error(t, pollError(t, c).Err)
			requireLag(t, position(c))
		})
	})
	t.Run("revocation", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			setUp(env)
			var revoked rcconsumer.Position
			c := env.consumer(inGroup(rcconsumer.OnPartitionsRevoked(func(_ context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				revoked = position(c)
			}))...)
			env.sleep(10 * time.Second)
			require.Len(t, c.PollRecords(t.Context(), 10).Records(), 10)
			c.Close()
			requireLag(t, revoked)
		})
	})
}

// In a session, the partitions with records may always come first.
func TestCompactedTailIsDetectedInABusySession(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stubs := env.stubQuietPartitions(sessionPartitions)
		env.stubSessions()
		env.stubFunc(1, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.offset, pf.offset)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = pf.offset+1, pf.offset+1
			return p
		})
		env.update(func() { stubs[7].lso, stubs[7].hw, env.fetchDelay = 5, 5, 50*time.Millisecond })
		c := env.consumer(firstPartitions(sessionPartitions))
		eventually(t, "the compacted tail to be detected", func() bool {
			poll(c, 100*time.Millisecond)
			p, known := c.Position(topic, 7)
			return known && p.CaughtUp()
		})
	})
}
