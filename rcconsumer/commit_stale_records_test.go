package rcconsumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

func TestRecordPolledBeforeSeekCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		env.produce(topic, 0, values(100)...)
		c := env.consumer(opts...)
		held := read(t, c, 100)
		seek(c, 50)
		read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.committed(0))
	})
}

func TestRecordPolledBeforeResetCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		stub := env.stub(0, batchtest.Data(0, 19))
		c := env.consumer(opts...)
		held := read(t, c, 20)
		env.update(func() { stub.log, stub.start, stub.lso, stub.hw = batchtest.Log{batchtest.Data(50, 59)}, 50, 60, 60 })
		read(t, c, 10)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.committed(0))
	})
}

func TestRecordPolledBeforeRebalanceCommitsOnlyItself(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		env.produce(topic, 0, values(100)...)
		var from atomic.Int64
		c := env.consumer(append(opts, kgo.Balancers(kgo.RangeBalancer()),
			adjustOffsets(func(m map[string]map[int32]kgo.Offset) { m[topic][0] = exactly(from.Swap(50)) }))...)
		held := read(t, c, 100)
		c.ForceRebalance()
		read(t, c, 50)
		require.NoError(t, ack(c, held[9]))
		require.EqualValues(t, 10, env.committed(0))
	})
}

// Until the group's offset is known, the consumer cannot tell whether a record is below it.
func TestRecordCommittedBeforeOffsetFetchDoesNotRewind(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(100)...)
		var old atomic.Pointer[kgo.Record]
		result := make(chan error, 1)
		c := env.consumer(inGroup(manualCommit, kgo.Balancers(kgo.RangeBalancer()),
			rcconsumer.OnPartitionsAssigned(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				if r := old.Swap(nil); r != nil {
					result <- c.CommitRecords(ctx, r)
				}
			}))...)
		held := read(t, c, 100)
		require.NoError(t, c.CommitRecords(t.Context(), held[99]))
		old.Store(held[9])
		c.ForceRebalance()
		require.ErrorIs(t, <-result, kerr.RebalanceInProgress)
		require.EqualValues(t, 100, env.committed(0))
	})
}

func TestTruncatedRecordDoesNotCommitItsReplacement(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60)})
		c := env.consumer(append(opts, fastMetadata...)...)
		held := read(t, c, 100)
		env.replaceLog(stub, 5, epochLog(4, 0, 59), epochLog(5, 60, 119))
		setLeaders([2]int32{0, 5})
		replacements := collectRecords(t, c, 60)
		for _, step := range []struct {
			record *kgo.Record
			want   int64
		}{{held[9], 10}, {held[99], 60}, {replacements[39], 100}} {
			require.NoError(t, ack(c, step.record))
			require.Equal(t, step.want, env.committed(0))
		}
	})
}

func TestRecordOfADeletedTopicCommitsNothing(t *testing.T) {
	withAcks(t, func(t *testing.T, env *testEnv, opts []kgo.Opt, ack ackFunc) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(opts...)
		old := *read(t, c, 10)[9] // a copy still identifies the old topic
		env.recreateTopic()
		env.produce(topic, 0, values(15)...)
		require.Error(t, c.CommitRecords(t.Context(), &old))
		current := collectRecords(t, c, 15)
		require.ErrorIs(t, c.CommitRecords(t.Context(), &old), kerr.UnknownTopicID)
		_ = ack(c, &old) // MarkCommitRecords cannot report the error
		require.EqualValues(t, -1, env.committed(0))
		require.NoError(t, ack(c, current[2]))
		require.EqualValues(t, 3, env.committed(0))
		require.NoError(t, ack(c, &kgo.Record{Topic: topic, Offset: 5, LeaderEpoch: -1}))
		require.EqualValues(t, 6, env.committed(0))
	})
}

// When retention passes the position, the consumer resets to the log start
// offset. The application may still be processing earlier records, so a commit
// of the new position would lose them in a crash.
func TestResetDoesNotCommitUnprocessedRecords(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		c := env.consumer(inGroup(kgo.AutoCommitInterval(time.Second))...)
		for _, o := range [][]int64{offsetRange(0, 4), offsetRange(5, 9)} {
			require.Equal(t, o, offsets(c.PollRecords(t.Context(), 5)))
		}
		time.Sleep(2 * time.Second)
		env.update(func() {
			stub.log = batchtest.Log{batchtest.Data(20, 24)}
			stub.start, stub.lso, stub.hw = 20, 25, 25
		})
		eventually(t, "the reset to the log start offset", func() bool { return position(c).Next == 20 })
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 5, env.committed(0))
		require.Equal(t, offsetRange(20, 24), offsets(poll(c, testTimeout)))
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 20, env.committed(0), "the next poll makes the reset offset committable")
	})
}
