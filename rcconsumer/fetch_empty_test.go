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
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		stub := env.Stub(0, batchtest.Data(0, 49), batchtest.Data(50, 79).Txn(4), batchtest.Commit(80, 4))
		stub.LSO, stub.HW = 50, 80
		c := env.Consumer(StartAt(0))
		require.Equal(t, OffsetRange(0, 49), ReadOffsets(t, c, 50))
		RequireEmptyPoll(t, c, 30*time.Second)
		p := Position(c)
		require.Equal(t, []int64{50, 50, 80, 30}, []int64{p.Next, p.LastStableOffset, p.HighWatermark, p.HeldBack()})
		require.True(t, p.CaughtUp())
		env.Update(func() { stub.LSO, stub.HW = 81, 81 })
		require.Equal(t, OffsetRange(50, 79), ReadOffsets(t, c, 30))
		WaitForPosition(t, c, 81)
	})
}

// Compaction removed every record between the fetch offset and the end offset.
// Sources: kafka4beam/brod#263, Kafka's LocalLog.read.
func TestCompactedTailIsCaughtUpWithoutMovingPosition(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.EnableCompaction()
		stub := env.Stub(0, batchtest.Data(0, 9))
		stub.LSO, stub.HW = 20, 20
		c := env.Consumer(StartAt(0))
		require.Equal(t, OffsetRange(0, 9), ReadOffsets(t, c, 10))
		Eventually(t, "the consumer to catch up", func() bool { return Position(c).CaughtUp() })
		p := Position(c)
		require.Equal(t, []int64{10, 20, 0}, []int64{p.Next, p.LastStableOffset, p.ReadableLag()})
		alone := 0
		for _, pf := range env.FetchesOf(stub) {
			if pf.MaxWait == 0 {
				alone++
			}
		}
		require.Equal(t, 2, alone)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 25)
		env.Update(func() { stub.Log, stub.LSO, stub.HW = append(stub.Log, batchtest.Data(20, 24)), 25, 25 })
		require.False(t, func() bool { time.Sleep(time.Second); return Position(c).Next != 20 }())
		require.Equal(t, OffsetRange(20, 24), ReadOffsets(t, c, 5))
		WaitForPosition(t, c, 25)
	})
}

// A partition's response can also be empty because other partitions exhausted
// MaxBytes.
func TestFullResponseIsNotMistakenForCompactedTail(t *testing.T) {
	WithEnv(t, 1, 2, func(t *testing.T, env *Env) {
		env.EnableCompaction()
		stub := env.StubFunc(0, func(pf PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Offset == 0 && !pf.Alone {
				return EmptyPartition(10, 10)
			}
			return nil
		})
		env.Update(func() { stub.Log, stub.LSO, stub.HW = batchtest.Log{batchtest.Data(0, 9)}, 10, 10 })
		env.Stub(1)
		c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{Topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		for Position(c).Next < 10 {
			require.False(t, Position(c).CaughtUp())
			require.NoError(t, Poll(c, Timeout).Err())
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
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				stub := env.Stub(0, batchtest.Data(100, 199))
				stub.Handler = func(PartitionFetch) *kmsg.FetchResponseTopicPartition {
					sp := test.log.Partition(nil)
					sp.LastStableOffset, sp.HighWatermark = 200, 200
					return sp
				}
				c := env.Consumer(StartAt(100))
				e := PollError(t, c)
				var noProgress *rcconsumer.NoProgressError
				require.ErrorAs(t, e.Err, &noProgress)
				require.Equal(t, rcconsumer.NoProgressError{Topic: Topic, Offset: 100, Bytes: len(test.log.Bytes())}, *noProgress)
				require.LessOrEqual(t, env.FetchCount(), 5)
				require.LessOrEqual(t, env.FetchesDuring(time.Minute), 20)
				require.Equal(t, int64(100), Position(c).Next)
				env.Update(func() { stub.Handler = nil })
				require.Equal(t, OffsetRange(100, 199), ReadIgnoringErrors(t, c, 100))
			})
		})
	}
}

func TestTailProbeStopsAtEndOffset(t *testing.T) {
	WithEnv(t, 1, 2, func(t *testing.T, env *Env) {
		env.StubFunc(0, func(pf PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Nth == 0 {
				return EmptyPartition(5, 5)
			}
			return EmptyPartition(0, 0) // the end offset drops to the position, so there is no tail to probe
		})
		stub := env.Stub(1, batchtest.Data(0, 4))
		c := env.Consumer(FirstPartitions(2))
		require.Equal(t, OffsetRange(0, 4), ReadOffsets(t, c, 5))
		env.Update(func() {
			stub.Log, stub.LSO, stub.HW = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}, 10, 10
		})
		require.Equal(t, OffsetRange(5, 9), ReadOffsets(t, c, 5))
	})
}

func TestCompactedTailIsDetectedAmongOtherPartitions(t *testing.T) {
	WithEnv(t, 1, 3, func(t *testing.T, env *Env) {
		env.EnableCompaction()
		env.StubFunc(0, func(PartitionFetch) *kmsg.FetchResponseTopicPartition { return EmptyPartition(0, 0) })
		env.StubFunc(1, func(PartitionFetch) *kmsg.FetchResponseTopicPartition { return EmptyPartition(5, 5) })
		env.StubFunc(2, func(pf PartitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.Offset, pf.Offset)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = pf.Offset+1, pf.Offset+1
			return p
		})
		env.Update(func() { env.FetchDelay = 50 * time.Millisecond }) // lets the fake clock advance between fetches
		c := env.Consumer(FirstPartitions(3))
		Eventually(t, "the compacted tail to be detected", func() bool {
			Poll(c, 100*time.Millisecond)
			p, known := c.Position(Topic, 1)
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
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				if test.compacted {
					env.EnableCompaction()
				}
				if test.denied {
					env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
				}
				stub := env.Stub(0, batchtest.Data(0, 9))
				env.Update(func() {
					stub.LSO, stub.HW = 20, 20
					env.EditListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						if req.Topics[0].Partitions[0].Timestamp == -4 {
							resp.Topics[0].Partitions[0].Offset = test.localStart
						}
					}
				})
				c := env.Consumer(StartAt(0))
				require.Less(t, env.FetchesDuring(30*time.Second), 100)
				require.False(t, Position(c).CaughtUp(), "records are buffered")
				Read(t, c, 10)
				require.Equal(t, test.caughtUp, Position(c).CaughtUp())
				_, waiting := FindReason(c.Health(), "no_data_below_end")
				require.Equal(t, !test.caughtUp, waiting)

				env.Update(func() { stub.Log = append(stub.Log, batchtest.Data(10, 19)) })
				require.Equal(t, OffsetRange(10, 19), ReadOffsets(t, c, 10))
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}

// The end offset includes a trailing marker that compaction has removed.
// Sources: quixio/quix-streams#1017, redpanda#8698.
func TestCaughtUpWhenLastMarkerIsCompacted(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.EnableCompaction()
		stub := env.Stub(0, batchtest.Data(0, 90))
		env.Update(func() { stub.LSO, stub.HW = 92, 92 })
		c := env.Consumer(StartAt(0), rcconsumer.ReturnOnProgress())
		began, n := time.Now(), 0
		for !Position(c).CaughtUp() {
			fs := Poll(c, Timeout)
			require.NoError(t, fs.Err())
			n += len(Offsets(fs))
		}
		require.Equal(t, 91, n)
		require.Less(t, time.Since(began), 3*time.Second)
		l := LagOf(c)
		require.Equal(t, []int64{91, 92, 0}, []int64{l.Next, l.LastStableOffset, l.ReadableLag()})
		require.Zero(t, l.OldestUnread)
	})
}

// If the fetch offset is above the LSO, as after an unclean election, the broker
// responds immediately. The retry delay must not grow with FetchMaxWait.
func TestLongFetchMaxWaitDoesNotDelayRetryAboveLSO(t *testing.T) {
	for name, partitions := range map[string]int32{"alone": 1, "with an idle partition": 2} {
		t.Run(name, func(t *testing.T) {
			WithEnv(t, 1, partitions, func(t *testing.T, env *Env) {
				stable := int64(3)
				stub := env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
				stub.Handler = func(PartitionFetch) *kmsg.FetchResponseTopicPartition {
					if stable < 10 {
						return EmptyPartition(stable, 10)
					}
					return nil
				}
				if partitions > 1 {
					env.Stub(1)
				}
				c := env.Consumer(kgo.FetchMaxWait(time.Hour), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
					Topic: {0: kgo.NewOffset().At(5), 1: kgo.NewOffset().At(0)},
				}))
				time.Sleep(10 * time.Minute)
				require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 50)
				env.Update(func() { stable = 10 })
				began := time.Now()
				require.Equal(t, OffsetRange(5, 9), ReadOffsets(t, c, 5))
				require.LessOrEqual(t, time.Since(began), 2*time.Second)
			})
		})
	}
}

// The compacted tail follows the fetch offset, so it says nothing once the buffer
// between the position and that offset is dropped.
func TestCompactedTailDoesNotHideDroppedRecords(t *testing.T) {
	setUp := func(env *Env) {
		env.EnableCompaction()
		stub := env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19).Size(10_000).Codec(batchtest.Gzip), batchtest.Data(20, 29))
		env.Update(func() { stub.LSO, stub.HW = 31, 31 })
	}
	requireLag := func(t *testing.T, p rcconsumer.Position) {
		t.Helper()
		require.Equal(t, []int64{10, 21}, []int64{p.Next, p.ReadableLag()})
		require.False(t, p.CaughtUp())
	}
	t.Run("undecodable batch", func(t *testing.T) {
		WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
			setUp(env)
			c := env.Consumer(StartAt(0), kgo.MaxDecompressBatchBytes(5000))
			env.Sleep(5 * time.Second)
			Read(t, c, 10)
			require.Error(t, PollError(t, c).Err)
			requireLag(t, Position(c))
		})
	})
	t.Run("revocation", func(t *testing.T) {
		WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
			setUp(env)
			var revoked rcconsumer.Position
			c := env.Consumer(InGroup(rcconsumer.OnPartitionsRevoked(func(_ context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				revoked = Position(c)
			}))...)
			env.Sleep(10 * time.Second)
			require.Len(t, c.PollRecords(t.Context(), 10).Records(), 10)
			c.Close()
			requireLag(t, revoked)
		})
	})
}

// In a session, the partitions with records may always come first.
func TestCompactedTailIsDetectedInABusySession(t *testing.T) {
	WithEnv(t, 1, SessionPartitions, func(t *testing.T, env *Env) {
		env.EnableCompaction()
		stubs := env.StubQuietPartitions(SessionPartitions)
		env.StubSessions()
		env.StubFunc(1, func(pf PartitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.Offset, pf.Offset)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = pf.Offset+1, pf.Offset+1
			return p
		})
		env.Update(func() { stubs[7].LSO, stubs[7].HW, env.FetchDelay = 5, 5, 50*time.Millisecond })
		c := env.Consumer(FirstPartitions(SessionPartitions))
		Eventually(t, "the compacted tail to be detected", func() bool {
			Poll(c, 100*time.Millisecond)
			p, known := c.Position(Topic, 7)
			return known && p.CaughtUp()
		})
	})
}
