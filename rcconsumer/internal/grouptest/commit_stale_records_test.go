package grouptest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRecordPolledBeforeSeekCommitsOnlyItself(t *testing.T) {
	rctest.WithAcks(t, func(t *testing.T, env *rctest.Env, opts []kgo.Opt, ack rctest.AckFunc) {
		env.Produce(rctest.Topic, 0, rctest.Values(100)...)
		c := env.Consumer(opts...)
		held := rctest.Read(t, c, 100)
		rctest.Seek(c, 50)
		rctest.Read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.Committed(0))
	})
}

func TestRecordPolledBeforeResetCommitsOnlyItself(t *testing.T) {
	rctest.WithAcks(t, func(t *testing.T, env *rctest.Env, opts []kgo.Opt, ack rctest.AckFunc) {
		stub := env.Stub(0, batchtest.Data(0, 19))
		c := env.Consumer(opts...)
		held := rctest.Read(t, c, 20)
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(50, 59)}
			stub.Start = 50
			stub.LSO = 60
			stub.HW = 60
		})
		rctest.Read(t, c, 10)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.Committed(0))
	})
}

func TestRecordPolledBeforeRebalanceCommitsOnlyItself(t *testing.T) {
	rctest.WithAcks(t, func(t *testing.T, env *rctest.Env, opts []kgo.Opt, ack rctest.AckFunc) {
		env.Produce(rctest.Topic, 0, rctest.Values(100)...)
		var from atomic.Int64
		c := env.Consumer(append(opts, kgo.Balancers(kgo.RangeBalancer()),
			rctest.AdjustOffsets(func(m map[string]map[int32]kgo.Offset) { m[rctest.Topic][0] = rctest.Exactly(from.Swap(50)) }))...)
		held := rctest.Read(t, c, 100)
		c.ForceRebalance()
		rctest.Read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.Committed(0))
	})
}

// Until the group's offset is known, the consumer cannot tell whether a record is below it.
func TestRecordCommittedBeforeOffsetFetchDoesNotRewind(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(100)...)
		var old atomic.Pointer[kgo.Record]
		result := make(chan error, 1)
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit, kgo.Balancers(kgo.RangeBalancer()),
			rcconsumer.OnPartitionsAssigned(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				if r := old.Swap(nil); r != nil {
					result <- c.CommitRecords(ctx, r)
				}
			}))...)
		held := rctest.Read(t, c, 100)
		require.NoError(t, c.CommitRecords(t.Context(), held[99]))
		old.Store(held[9])
		c.ForceRebalance()
		require.ErrorIs(t, <-result, kerr.RebalanceInProgress)
		require.EqualValues(t, 100, env.Committed(0))
	})
}

func TestTruncatedRecordDoesNotCommitItsReplacement(t *testing.T) {
	rctest.WithAcks(t, func(t *testing.T, env *rctest.Env, opts []kgo.Opt, ack rctest.AckFunc) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
		c := env.Consumer(append(opts, rctest.FastMetadata...)...)
		held := rctest.Read(t, c, 100)
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 119))
		setLeaders([2]int32{0, 5})
		replacements := rctest.CollectRecords(t, c, 60)
		for _, step := range []struct {
			record *kgo.Record
			want   int64
		}{{held[9], 10}, {held[99], 60}, {replacements[39], 100}} {
			require.NoError(t, ack(c, step.record))
			require.Equal(t, step.want, env.Committed(0))
		}
	})
}

func TestRecordOfADeletedTopicCommitsNothing(t *testing.T) {
	rctest.WithAcks(t, func(t *testing.T, env *rctest.Env, opts []kgo.Opt, ack rctest.AckFunc) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		c := env.Consumer(opts...)
		old := *rctest.Read(t, c, 10)[9] // a copy still identifies the old topic
		env.RecreateTopic()
		env.Produce(rctest.Topic, 0, rctest.Values(15)...)
		require.Error(t, c.CommitRecords(t.Context(), &old))
		current := rctest.CollectRecords(t, c, 15)
		require.ErrorIs(t, c.CommitRecords(t.Context(), &old), kerr.UnknownTopicID)
		_ = ack(c, &old) // MarkCommitRecords cannot report the error
		require.EqualValues(t, -1, env.Committed(0))
		require.NoError(t, ack(c, current[2]))
		require.EqualValues(t, 3, env.Committed(0))
		require.NoError(t, ack(c, &kgo.Record{Topic: rctest.Topic, Offset: 5, LeaderEpoch: -1}))
		require.EqualValues(t, 6, env.Committed(0))
	})
}

// When retention passes the position, the consumer resets to the log start
// offset. The application may still be processing earlier records, so a commit
// of the new position would lose them in a crash.
func TestResetDoesNotCommitUnprocessedRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 9))
		c := env.Consumer(rctest.InGroup(kgo.AutoCommitInterval(time.Second))...)
		for _, o := range [][]int64{rctest.OffsetRange(0, 4), rctest.OffsetRange(5, 9)} {
			require.Equal(t, o, rctest.Offsets(c.PollRecords(t.Context(), 5)))
		}
		time.Sleep(2 * time.Second)
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(20, 24)}
			stub.Start = 20
			stub.LSO = 25
			stub.HW = 25
		})
		rctest.Eventually(t, "the reset to the log start offset", func() bool { return rctest.Position(c).Next == 20 })
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 5, env.Committed(0))
		require.Equal(t, rctest.OffsetRange(20, 24), rctest.Offsets(rctest.Poll(c, rctest.Timeout)))
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 20, env.Committed(0), "the next poll makes the reset offset committable")
	})
}
