package markertest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover the lookup of an outcome in the coordinator's history, which precedes a hold.

var withHistory = kfake.SeedTopics(3, txns.StateTopic)

// writeHistory gives producer 1 a transaction in all partitions for each outcome, from epoch 0 on, at the time of the records.
func writeHistory(t *testing.T, env *rctest.Env, partitions int32, commits ...bool) {
	writeHistoryAt(t, env, time.UnixMilli(batchtest.BaseTime), partitions, commits...)
}

func writeHistoryAt(t *testing.T, env *rctest.Env, at time.Time, partitions int32, commits ...bool) {
	topic := kmsg.TxnMetadataValueTopic{Topic: rctest.Topic}
	for p := range partitions {
		topic.Partitions = append(topic.Partitions, p)
	}
	var records []*kgo.Record
	add := func(state kmsg.TransactionState, epoch int) {
		key := kmsg.TxnMetadataKey{TransactionalID: "checkout"}
		value := kmsg.TxnMetadataValue{
			Version: 1, ProducerID: 1, ProducerEpoch: int16(epoch), State: state, ClientTransactionVersion: 2, Topics: []kmsg.TxnMetadataValueTopic{topic},
		}
		records = append(records, &kgo.Record{Topic: txns.StateTopic, Partition: 2, Timestamp: at, Key: key.AppendTo(nil), Value: value.AppendTo(nil)})
	}
	add(kmsg.TransactionStateEmpty, 0)
	for epoch, commit := range commits {
		add(kmsg.TransactionStateOngoing, epoch)
		if commit {
			add(kmsg.TransactionStatePrepareCommit, epoch+1)
			add(kmsg.TransactionStateCompleteCommit, epoch+1)
		} else {
			add(kmsg.TransactionStatePrepareAbort, epoch+1)
			add(kmsg.TransactionStateCompleteAbort, epoch+1)
		}
	}
	producer := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	defer producer.Close()
	require.NoError(t, producer.ProduceSync(t.Context(), records...).FirstErr())
}

func failHistory(env *rctest.Env, key kmsg.Key, err *kerr.Error) *kfake.FaultHandle {
	return env.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Topic: txns.StateTopic, Err: err, Count: -1})
}

// Producer 1 has no marker for offsets 0 and 2, nor for 3. As on Kafka, the list follows its next marker.
func TestHistoryDecidesUnwrittenMarkers(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"default": nil, "RequireMarkers": {rctest.RequireMarkers}} {
		for i := range 1 << 4 {
			commits, batches := []bool{i&1 == 0, i&2 == 0, i&4 == 0}, i/8
			t.Run(fmt.Sprint(name, commits, batches), func(t *testing.T) {
				kafkatest.SlowCase(t, 5)
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					writeHistory(t, env, 1, commits...)
					next, list := batchtest.Commit(5, 1), batchtest.Aborted()
					if !commits[2] {
						next = batchtest.Abort(5, 1)
						list = batchtest.Aborted(1, 0)
					}
					stub := env.Stub(0, rctest.RecordOf(0, 1), batchtest.Data(1, 1), rctest.RecordOf(2, 1), rctest.RecordOf(3, 1).Epoch(1), rctest.RecordOf(4, 1).Epoch(2), next.Epoch(3), batchtest.Data(6, 6))
					env.Update(func() {
						stub.MaxBatches = batches
						stub.Aborted = list
					})
					returned := map[int64]bool{0: commits[0], 1: true, 2: commits[0], 3: commits[1], 4: commits[2], 6: true}
					want := slices.DeleteFunc(rctest.OffsetRange(0, 6), func(o int64) bool { return !returned[o] })

					var warnings rctest.WarningLog
					c := env.Consumer(append(opts, rctest.StartAt(0), kgo.WithLogger(&warnings), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))...)
					require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
					require.Less(t, env.Elapsed(), 2*time.Second)
					rctest.Seek(c, 0)
					require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
					rctest.RequireEmptyPoll(t, c, time.Minute)
					require.Equal(t, []string{stated.FoundMessage, stated.FoundMessage}, warnings.Lines())
					require.EqualValues(t, 2, c.Metrics().Topics[rctest.Topic].FoundOutcomes)
				}, withHistory)
			})
		}
	}
}

// The list names the first transaction from its start, because the broker takes both for one that has aborted.
func TestHistoryDecidesACommitLongBeforeTheNextAbort(t *testing.T) {
	for _, megabytes := range []int64{2, 30} {
		t.Run(fmt.Sprint(megabytes), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				writeHistory(t, env, 1, true, false)
				log := batchtest.Log{rctest.RecordOf(0, 1)}
				for i := range megabytes {
					log = append(log, batchtest.Data(1+i, 1+i).Size(1<<20))
				}
				stub := env.Stub(0, append(log, rctest.RecordOf(megabytes+1, 1).Epoch(1), batchtest.Abort(megabytes+2, 1).Epoch(2))...)
				env.Update(func() { stub.Aborted = batchtest.Aborted(1, 0) })

				c := env.Consumer(rctest.StartAt(0), kgo.WithLogger(new(rctest.WarningLog)))
				want := rctest.OffsetRange(0, megabytes)
				require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
				rctest.RequireEmptyPoll(t, c, time.Minute)
			}, withHistory)
		})
	}
}

func TestHoldWaitsForTheLookupAndHoldsUpNoOther(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		writeHistory(t, env, 1, false)
		outage := failHistory(env, kmsg.ListOffsets, kerr.NotLeaderForPartition)
		stub, live := env.Stub(0, rctest.TwoEpochs(batchtest.Commit)...), env.Stub(1)
		c := env.Consumer(rctest.FirstPartitions(2))
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))

		rctest.RequireEmptyPoll(t, c, 20*time.Second)
		reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseOutcomeLookup)
		require.Contains(t, reason.Text, "offset 2, producer 1")
		require.True(t, c.Health().Ready)
		require.False(t, rctest.Position(c).CaughtUp())
		require.NoError(t, rctest.Position(c).Hold)
		require.Less(t, len(env.FetchesOf(stub)), 6)
		env.AppendLog(live, batchtest.Data(0, 0))
		began := env.Elapsed()
		rctest.Read(t, c, 1)
		require.Less(t, env.Elapsed()-began, 100*time.Millisecond)

		require.ErrorContains(t, rctest.PollError(t, c).Err, "could not find the outcome (__transaction_state: ")
		require.Less(t, env.Elapsed(), 31*time.Second)
		outage.Remove()
		env.Sleep(time.Minute)
		require.Equal(t, []int64{3, 5}, rctest.ReadOffsets(t, c, 2))
		require.Empty(t, c.Health().Reasons)
	}, withHistory)
}

// The records are from another cluster, and a local producer had their ID and epoch before.
func TestOlderHistoryDecidesNoRestoredRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		writeHistoryAt(t, env, time.UnixMilli(batchtest.BaseTime).Add(-2*time.Hour), 1, true)
		env.Stub(0, rctest.TwoEpochs(batchtest.Commit)...)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))
		require.ErrorContains(t, rctest.PollError(t, c).Err, string(txns.TooOld))
		rctest.RequireEmptyPoll(t, c, time.Minute)
	}, withHistory)
}

func TestGrantEndsAHold(t *testing.T) {
	for _, polls := range []bool{true, false} {
		t.Run(fmt.Sprint("polls ", polls), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				writeHistory(t, env, 1, true)
				denial := failHistory(env, kmsg.Metadata, kerr.TopicAuthorizationFailed)
				env.Stub(0, rctest.TwoEpochs(batchtest.Commit)...)
				c := env.JoinedConsumer()
				want := []int64{0, 1, 2, 3, 5}
				if polls {
					rctest.Read(t, c, 2)
					want = want[2:]
					began := env.Elapsed()
					require.ErrorContains(t, rctest.PollError(t, c).Err, "READ on the topic")
					require.Less(t, env.Elapsed()-began, time.Second)
				}

				env.Sleep(3*time.Minute + time.Second)
				require.LessOrEqual(t, denial.Hits(), 4)
				require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseStopped)
				denial.Remove()
				env.Sleep(time.Minute)
				require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
				require.NoError(t, rctest.Position(c).Hold)
			}, withHistory)
		})
	}
}

// The history has the proof only for partitions 0 and 1.
func TestProcessReadsAHistoryOnce(t *testing.T) {
	rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
		writeHistory(t, env, 2, false)
		for p := range int32(3) {
			env.Stub(p, rctest.TwoEpochs(batchtest.Commit)...)
		}
		reads := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch, kmsg.ListOffsets}, Topic: txns.StateTopic, Observe: true, Count: -1})
		var first int
		for round := range 2 {
			c := env.Consumer(rctest.FirstPartitions(3))
			got := rctest.ReadIgnoringErrors(t, c, 10)
			slices.Sort(got)
			require.Equal(t, []int64{0, 0, 0, 1, 1, 1, 3, 3, 5, 5}, got)
			env.Sleep(5 * time.Minute)
			pos, _ := c.Position(rctest.Topic, 2)
			require.ErrorContains(t, pos.Hold, string(txns.NotAdded))
			if round == 0 {
				first = reads.Hits()
			}
			c.Close()
		}
		require.Positive(t, first)
		require.Equal(t, first, reads.Hits())
	}, withHistory)
}

func TestHoldEndsWithItsRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.TwoEpochs(batchtest.Commit)...)
		c := env.JoinedConsumer()
		rctest.Read(t, c, 2)
		rctest.PollError(t, c)
		env.UpdateOffsets(func() { stub.Start = 2 })
		rctest.RequireEmptyPoll(t, c, time.Minute)
		require.Error(t, rctest.Position(c).Hold)

		env.UpdateOffsets(func() { stub.Start = 3 })
		env.Sleep(11 * time.Second)
		require.Equal(t, []int64{3, 5}, rctest.ReadIgnoringErrors(t, c, 2))
		require.NoError(t, rctest.Position(c).Hold)
		require.EqualValues(t, 1, c.Metrics().LossEvents[rcconsumer.LossDeleted])
	})
}
