package offsettest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// withAge sets the timestamps of a batch. The first record has the given age,
// and each later record is one second newer.
func withAge(b batchtest.Batch, age time.Duration) batchtest.Batch {
	first := time.Now().Add(-age).UnixMilli()
	i := int64(0)
	return b.Each(func(r batchtest.Record) batchtest.Record {
		r.Timestamp = first + i*1000
		i++
		return r
	})
}

func TestLagListsAllPartitionsInOrder(t *testing.T) {
	rctest.WithEnv(t, 2, 12, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.CreateTopic("s", 2, nil))
		for p := range int32(12) {
			stub := env.Stub(p, batchtest.Data(0, 9))
			env.Update(func() {
				stub.LSO = 10
				stub.HW = 12 + int64(p)
			})
		}
		require.Empty(t, env.Consumer().Lag(), "no partition is assigned")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic, "s"))
		rctest.Eventually(t, "the end offsets", func() bool {
			for _, l := range c.Lag() {
				if l.LastStableOffset < 0 && l.Topic == rctest.Topic {
					return false
				}
			}
			return len(c.Lag()) == 14
		})
		lags := c.Lag()
		require.Equal(t, "s", lags[0].Topic)
		require.Equal(t, "s", lags[1].Topic)
		for i, l := range lags[2:] {
			require.Equal(t, rctest.Topic, l.Topic)
			require.EqualValues(t, i, l.Partition)
			p, _ := c.Position(rctest.Topic, l.Partition)
			require.Equal(t, p, l.Position)
			require.Equal(t, int64(10), l.ReadableLag(), "LSO minus position")
			require.EqualValues(t, 2+i, l.HeldBack(), "high watermark minus LSO")
		}
	})
}

// Lag is measured to the LSO, and offsets beyond the LSO are reported
// separately. Source: KAFKA-7535.
func TestOldestUnreadIsAgeOfNextRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, withAge(batchtest.Data(0, 3), time.Hour), withAge(batchtest.Data(4, 4).Txn(1), 50*time.Minute), batchtest.Abort(5, 1),
			withAge(batchtest.Data(6, 7), 40*time.Minute))
		env.Update(func() {
			stub.Aborted = batchtest.Aborted(1, 4)
			stub.HW = 12
		})
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 8 })
		age := func() float64 { return rctest.LagOf(c).OldestUnread.Minutes() }
		require.InDelta(t, 60, age(), 0.1, "age from the batch header")
		require.Len(t, rctest.Offsets(c.PollRecords(t.Context(), 3)), 3)
		require.InDelta(t, 60, age(), 0.1, "age from the next record, which is 3 s newer")
		require.Less(t, age(), 60-3.0/60+0.001)
		time.Sleep(10 * time.Minute)
		require.InDelta(t, 70, age(), 0.1, "the age must grow over time")
		require.Equal(t, int64(5), rctest.LagOf(c).ReadableLag())
		require.Len(t, rctest.Offsets(c.PollRecords(t.Context(), 1)), 1)
		require.InDelta(t, 50, age(), 0.1, "aborted records must be ignored")
		require.Len(t, rctest.Offsets(rctest.Poll(c, rctest.Timeout)), 2)
		require.Zero(t, rctest.LagOf(c).OldestUnread, "all readable records are consumed")
		require.Equal(t, int64(4), rctest.LagOf(c).HeldBack())
	})
}

func TestOldestUnreadEdgeCases(t *testing.T) {
	const unknown, tiny = time.Duration(-1), time.Duration(1)
	future := batchtest.Data(0, 3) // default timestamps are ahead of the synctest clock
	tests := []struct {
		name string
		log  batchtest.Log
		then func(*rcconsumer.Consumer)
		want time.Duration
	}{
		{"future timestamp", batchtest.Log{future}, nil, tiny},
		{"no timestamp", batchtest.Log{future.Each(func(r batchtest.Record) batchtest.Record { r.Timestamp = -1; return r })}, nil, unknown},
		{"v0 message", batchtest.Log{batchtest.MessageV0(0, 3).Codec(batchtest.Gzip)}, nil, unknown},
		{"v1 message", batchtest.Log{batchtest.MessageV1(0, 3).Codec(batchtest.Gzip)}, nil, tiny},
		{"paused", batchtest.Log{future}, func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic) }, tiny},
		{"LogAppendTime", batchtest.Log{future.LogAppendTime(1)}, nil, 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, test.log...)
				env.Update(func() {
					stub.LSO = 4
					stub.HW = 4
				})
				c := env.Consumer(rctest.StartAt(0))
				rctest.Eventually(t, "the partition", func() bool { return len(c.Lag()) == 1 })
				rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 4 })
				if test.then != nil {
					test.then(c)
				}
				if test.want == 0 {
					require.InDelta(t, float64(time.Now().UnixMilli()-1), float64(rctest.LagOf(c).OldestUnread.Milliseconds()), 1)
					return
				}
				require.Equal(t, test.want, rctest.LagOf(c).OldestUnread)
			})
		})
	}
	t.Run("not fetched yet", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.StubFunc(0, rctest.Always(rctest.ErrorPartition(kerr.KafkaStorageError)))
			c := env.Consumer(rctest.StartAt(0))
			rctest.Eventually(t, "the partition", func() bool { return len(c.Lag()) == 1 })
			require.Equal(t, unknown, rctest.LagOf(c).OldestUnread)
		})
	})
	t.Run("compacted tail", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.EnableCompaction()
			env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { return rctest.EmptyPartition(4, 4) })
			c := env.Consumer(rctest.StartAt(0))
			rctest.Eventually(t, "the consumer to catch up", func() bool { return len(c.Lag()) == 1 && rctest.LagOf(c).CaughtUp() })
			require.Zero(t, rctest.LagOf(c).OldestUnread)
		})
	})
}

// Sources: Kafka's FetcherTest testReadCommittedLagMetric, KAFKA-7535.
func TestReadableLagEndsAtLSO(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		stub.HW = 9
		for _, uncommitted := range []bool{false, true} {
			opts := []kgo.Opt{rctest.StartAt(0)}
			if uncommitted {
				opts = append(opts, rcconsumer.ReadUncommitted())
			}
			c := env.Consumer(opts...)
			env.Update(func() {
				stub.Log = batchtest.Log{batchtest.Data(0, 3)}
				stub.LSO = 4
				stub.HW = 9
			})
			require.Equal(t, rctest.OffsetRange(0, 3), rctest.ReadOffsets(t, c, 4))
			env.Update(func() { stub.LSO = 7 })
			rctest.Eventually(t, "the new end offset", func() bool { return rctest.Position(c).LastStableOffset == 7 })
			p := rctest.Position(c)
			want := []int64{3, 2}
			if uncommitted {
				want = []int64{5, 2}
			}
			require.Equal(t, want, []int64{p.ReadableLag(), p.HeldBack()})
		}
	})
}

// An unclean election can lose a transaction marker, which is never rewritten.
// The consumer then stays at the LSO and reports how long it has been stuck.
// Source: KAFKA-20716.
func TestStuckLSOIsReportedWithAge(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(1), batchtest.Data(2, 2))
		env.Update(func() { stub.LSO = 1 })
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress())
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		rctest.Eventually(t, "the consumer to catch up", func() bool { return rctest.Position(c).CaughtUp() })
		for rctest.Poll(c, time.Second) == nil { // drain pending progress notifications
			continue
		}
		rctest.RequireEmptyPoll(t, c, rctest.LongIdle)
		l := rctest.LagOf(c)
		require.Equal(t, []int64{1, 1, 3}, []int64{l.Next, l.LastStableOffset, l.HighWatermark})
		require.Zero(t, l.ReadableLag())
		require.Zero(t, l.OldestUnread, "no readable record is pending")
		require.Equal(t, int64(2), l.HeldBack())
		require.InDelta(t, rctest.LongIdle.Seconds(), time.Since(l.StableSince).Seconds(), 5)
		require.Less(t, time.Since(l.UpdatedAt), 5*time.Second)
	})
}

// A delayed Produce request can open a transaction that only an administrator
// can abort. Sources: KAFKA-14884, KAFKA-18957.
func TestHangingTransactionBlocksUntilAborted(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 0).Txn(1), batchtest.Abort(1, 1), batchtest.Data(2, 2).Txn(1), batchtest.Data(3, 99), batchtest.Abort(100, 1))
		env.Update(func() {
			stub.LSO = 2
			stub.HW = 100
			stub.Aborted = batchtest.Aborted(1, 0)
		})
		c := env.Consumer(rctest.StartAt(0))
		rctest.WaitForPosition(t, c, 2)
		rctest.RequireEmptyPoll(t, c, 10*time.Minute)
		require.Equal(t, int64(98), rctest.Position(c).HeldBack())
		since := rctest.Position(c).StableSince
		require.Greater(t, time.Since(since), 9*time.Minute)
		env.Update(func() {
			stub.LSO = 101
			stub.HW = 101
			stub.Aborted = batchtest.Aborted(1, 2)
		})
		require.Equal(t, rctest.OffsetRange(3, 99), rctest.ReadOffsets(t, c, 97))
		rctest.WaitForPosition(t, c, 101)
		require.Zero(t, rctest.Position(c).HeldBack())
		require.True(t, rctest.Position(c).StableSince.After(since))
	})
}
