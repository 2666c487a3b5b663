package fetchtest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Source: kafka4beam/brod#326.
func TestEmptyResponseDoesNotMovePosition(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 49), batchtest.Data(50, 79).Txn(4), batchtest.Commit(80, 4))
		stub.LSO = 50
		stub.HW = 80
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 49), rctest.ReadOffsets(t, c, 50))
		rctest.RequireEmptyPoll(t, c, 30*time.Second)
		p := rctest.Position(c)
		require.Equal(t, []int64{50, 50, 80, 30}, []int64{p.Next, p.LastStableOffset, p.HighWatermark, p.HeldBack()})
		require.True(t, p.CaughtUp())
		env.Update(func() {
			stub.LSO = 81
			stub.HW = 81
		})
		require.Equal(t, rctest.OffsetRange(50, 79), rctest.ReadOffsets(t, c, 30))
		rctest.WaitForPosition(t, c, 81)
	})
}

// Compaction removed every record between the fetch offset and the end offset.
// Sources: kafka4beam/brod#263, Kafka's LocalLog.read.
func TestCompactedTailIsCaughtUpWithoutMovingPosition(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub := env.Stub(0, batchtest.Data(0, 9))
		stub.LSO = 20
		stub.HW = 20
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		rctest.Eventually(t, "the consumer to catch up", func() bool { return rctest.Position(c).CaughtUp() })
		p := rctest.Position(c)
		require.Equal(t, []int64{10, 20, 0}, []int64{p.Next, p.LastStableOffset, p.ReadableLag()})
		alone := 0
		for _, pf := range env.FetchesOf(stub) {
			if pf.MaxWait == 0 {
				alone++
			}
		}
		require.Equal(t, 2, alone)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 25)
		env.Update(func() {
			stub.Log = append(stub.Log, batchtest.Data(20, 24))
			stub.LSO = 25
			stub.HW = 25
		})
		require.False(t, func() bool { time.Sleep(time.Second); return rctest.Position(c).Next != 20 }())
		require.Equal(t, rctest.OffsetRange(20, 24), rctest.ReadOffsets(t, c, 5))
		rctest.WaitForPosition(t, c, 25)
	})
}

// A partition's response can also be empty because other partitions exhausted
// MaxBytes.
func TestFullResponseIsNotMistakenForCompactedTail(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub := env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Offset == 0 && !pf.Alone {
				return rctest.EmptyPartition(10, 10)
			}
			return nil
		})
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 9)}
			stub.LSO = 10
			stub.HW = 10
		})
		env.Stub(1)
		c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		for rctest.Position(c).Next < 10 {
			require.False(t, rctest.Position(c).CaughtUp())
			require.NoError(t, rctest.Poll(c, rctest.Timeout).Err())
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(100, 199))
				stub.Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
					sp := test.log.Partition(nil)
					sp.LastStableOffset = 200
					sp.HighWatermark = 200
					return sp
				}
				c := env.Consumer(rctest.StartAt(100))
				e := rctest.PollError(t, c)
				var noProgress *rcconsumer.NoProgressError
				require.ErrorAs(t, e.Err, &noProgress)
				require.Equal(t, rcconsumer.NoProgressError{Topic: rctest.Topic, Offset: 100, Bytes: len(test.log.Bytes())}, *noProgress)
				require.LessOrEqual(t, env.FetchCount(), 5)
				require.LessOrEqual(t, env.FetchesDuring(time.Minute), 20)
				require.Equal(t, int64(100), rctest.Position(c).Next)
				env.Update(func() { stub.Handler = nil })
				require.Equal(t, rctest.OffsetRange(100, 199), rctest.ReadIgnoringErrors(t, c, 100))
			})
		})
	}
}

func TestTailProbeStopsAtEndOffset(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Nth == 0 {
				return rctest.EmptyPartition(5, 5)
			}
			return rctest.EmptyPartition(0, 0) // the end offset drops to the position, so there is no tail to probe
		})
		stub := env.Stub(1, batchtest.Data(0, 4))
		c := env.Consumer(rctest.FirstPartitions(2))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}
			stub.LSO = 10
			stub.HW = 10
		})
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
	})
}

func TestCompactedTailIsDetectedAmongOtherPartitions(t *testing.T) {
	rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { return rctest.EmptyPartition(0, 0) })
		env.StubFunc(1, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { return rctest.EmptyPartition(5, 5) })
		env.StubFunc(2, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.Offset, pf.Offset)}.Partition(nil)
			p.HighWatermark = pf.Offset + 1
			p.LastStableOffset = pf.Offset + 1
			return p
		})
		env.Update(func() { env.FetchDelay = 50 * time.Millisecond }) // lets the fake clock advance between fetches
		c := env.Consumer(rctest.FirstPartitions(3))
		rctest.Eventually(t, "the compacted tail to be detected", func() bool {
			rctest.Poll(c, 100*time.Millisecond)
			p, known := c.Position(rctest.Topic, 1)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				if test.compacted {
					env.EnableCompaction()
				}
				if test.denied {
					env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
				}
				stub := env.Stub(0, batchtest.Data(0, 9))
				env.Update(func() {
					stub.LSO = 20
					stub.HW = 20
					env.EditListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						if req.Topics[0].Partitions[0].Timestamp == -4 {
							resp.Topics[0].Partitions[0].Offset = test.localStart
						}
					}
				})
				c := env.Consumer(rctest.StartAt(0))
				require.Less(t, env.FetchesDuring(30*time.Second), 100)
				require.False(t, rctest.Position(c).CaughtUp(), "records are buffered")
				rctest.Read(t, c, 10)
				require.Equal(t, test.caughtUp, rctest.Position(c).CaughtUp())
				_, waiting := rctest.FindReason(c.Health(), "no_data_below_end")
				require.Equal(t, !test.caughtUp, waiting)

				env.Update(func() { stub.Log = append(stub.Log, batchtest.Data(10, 19)) })
				require.Equal(t, rctest.OffsetRange(10, 19), rctest.ReadOffsets(t, c, 10))
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}

// The end offset includes a trailing marker that compaction has removed.
// Sources: quixio/quix-streams#1017, redpanda#8698.
func TestCaughtUpWhenLastMarkerIsCompacted(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stub := env.Stub(0, batchtest.Data(0, 90))
		env.Update(func() {
			stub.LSO = 92
			stub.HW = 92
		})
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress())
		began, n := time.Now(), 0
		for !rctest.Position(c).CaughtUp() {
			fs := rctest.Poll(c, rctest.Timeout)
			require.NoError(t, fs.Err())
			n += len(rctest.Offsets(fs))
		}
		require.Equal(t, 91, n)
		require.Less(t, time.Since(began), 3*time.Second)
		l := rctest.LagOf(c)
		require.Equal(t, []int64{91, 92, 0}, []int64{l.Next, l.LastStableOffset, l.ReadableLag()})
		require.Zero(t, l.OldestUnread)
	})
}

// If the fetch offset is above the LSO, as after an unclean election, the broker
// responds immediately. The retry delay must not grow with FetchMaxWait.
func TestLongFetchMaxWaitDoesNotDelayRetryAboveLSO(t *testing.T) {
	kafkatest.Slow(t)
	for name, partitions := range map[string]int32{"alone": 1, "with an idle partition": 2} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				stable := int64(3)
				stub := env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
				stub.Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
					if stable < 10 {
						return rctest.EmptyPartition(stable, 10)
					}
					return nil
				}
				if partitions > 1 {
					env.Stub(1)
				}
				c := env.Consumer(kgo.FetchMaxWait(time.Hour), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
					rctest.Topic: {0: kgo.NewOffset().At(5), 1: kgo.NewOffset().At(0)},
				}))
				time.Sleep(10 * time.Minute)
				require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 50)
				env.Update(func() { stable = 10 })
				began := time.Now()
				require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
				require.LessOrEqual(t, time.Since(began), 2*time.Second)
			})
		})
	}
}

// The compacted tail follows the fetch offset, so it says nothing once the buffer
// between the position and that offset is dropped.
func TestCompactedTailDoesNotHideDroppedRecords(t *testing.T) {
	setUp := func(env *rctest.Env) {
		env.EnableCompaction()
		stub := env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19).Size(10_000).Codec(batchtest.Gzip), batchtest.Data(20, 29))
		env.Update(func() {
			stub.LSO = 31
			stub.HW = 31
		})
	}
	requireLag := func(t *testing.T, p rcconsumer.Position) {
		t.Helper()
		require.Equal(t, []int64{10, 21}, []int64{p.Next, p.ReadableLag()})
		require.False(t, p.CaughtUp())
	}
	t.Run("undecodable batch", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			setUp(env)
			c := env.Consumer(rctest.StartAt(0), kgo.MaxDecompressBatchBytes(5000))
			env.Sleep(5 * time.Second)
			rctest.Read(t, c, 10)
			require.Error(t, rctest.PollError(t, c).Err)
			requireLag(t, rctest.Position(c))
		})
	})
	t.Run("revocation", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			setUp(env)
			var revoked rcconsumer.Position
			c := env.Consumer(rctest.InGroup(rcconsumer.OnPartitionsRevoked(func(_ context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				revoked = rctest.Position(c)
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
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		env.EnableCompaction()
		stubs := env.StubQuietPartitions(rctest.SessionPartitions)
		env.StubSessions()
		env.StubFunc(1, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.Offset, pf.Offset)}.Partition(nil)
			p.HighWatermark = pf.Offset + 1
			p.LastStableOffset = pf.Offset + 1
			return p
		})
		env.Update(func() {
			stubs[7].LSO = 5
			stubs[7].HW = 5
			env.FetchDelay = 50 * time.Millisecond
		})
		c := env.Consumer(rctest.FirstPartitions(rctest.SessionPartitions))
		rctest.Eventually(t, "the compacted tail to be detected", func() bool {
			rctest.Poll(c, 100*time.Millisecond)
			p, known := c.Position(rctest.Topic, 7)
			return known && p.CaughtUp()
		})
	})
}
