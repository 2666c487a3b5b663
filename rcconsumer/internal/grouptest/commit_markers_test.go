package grouptest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// commitMethod is one way for an application to commit the records it polled.
type commitMethod struct {
	name   string
	opts   []kgo.Opt
	commit func(*testing.T, *rcconsumer.Consumer, []*kgo.Record)
}

var commitMethods = []commitMethod{
	{"auto", nil, func(_ *testing.T, c *rcconsumer.Consumer, _ []*kgo.Record) {
		c.PollFetches(rctest.CancelledContext()) // returns no records, but acknowledges the previous poll
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
	}},
	{"greedy", []kgo.Opt{kgo.GreedyAutoCommit()}, func(*testing.T, *rcconsumer.Consumer, []*kgo.Record) {
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
	}},
	{"marks", []kgo.Opt{kgo.AutoCommitMarks()}, func(_ *testing.T, c *rcconsumer.Consumer, rs []*kgo.Record) {
		c.MarkCommitRecords(rs...)
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
	}},
	{"CommitMarkedOffsets", []kgo.Opt{kgo.AutoCommitMarks()}, func(t *testing.T, c *rcconsumer.Consumer, rs []*kgo.Record) {
		c.MarkCommitRecords(rs...)
		require.NoError(t, c.CommitMarkedOffsets(t.Context()))
	}},
	{"CommitUncommittedOffsets", []kgo.Opt{rctest.ManualCommit}, func(t *testing.T, c *rcconsumer.Consumer, _ []*kgo.Record) {
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
	}},
	{"CommitRecords", []kgo.Opt{rctest.ManualCommit}, func(t *testing.T, c *rcconsumer.Consumer, rs []*kgo.Record) {
		require.NoError(t, c.CommitRecords(t.Context(), rs...))
	}},
}

// forEachCommitMethod runs test as a subtest for each of commitMethods.
func forEachCommitMethod(t *testing.T, test func(*testing.T, *rctest.Env, commitMethod)) {
	for _, s := range commitMethods {
		t.Run(s.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) { test(t, env, s) })
		})
	}
}

// produceCommitted writes a committed transaction to partition 0.
func produceCommitted(env *rctest.Env, values ...string) {
	env.BeginTxn(rctest.Topic, 0, values...)(true)
}

// Sources: confluentinc/librdkafka#2539 and #3917, where the lag stayed at 1.
func TestCommitsPassTrailingMarkers(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b", "c", "d", "e")
		c := env.JoinedConsumer(s.opts...)
		s.commit(t, c, rctest.PollBuffered(t, c, 0))
		require.EqualValues(t, 6, env.Committed(0))
		require.Nil(t, c.UncommittedOffsets())
		require.Nil(t, c.MarkedOffsets())
		require.Equal(t, rctest.EpochOffsets(1, 6), c.CommittedOffsets())
		produceCommitted(env, "f")
		env.ProduceAborted("g", "h")
		s.commit(t, c, rctest.PollBuffered(t, c, 0))
		require.EqualValues(t, 11, env.Committed(0))
	})
}

func TestLateAbortedTailIsCommittedInBackground(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b")
		c := env.JoinedConsumer(s.opts...)
		s.commit(t, c, rctest.PollBuffered(t, c, 0))
		env.ProduceAborted("c", "d")
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 6, env.Committed(0), "without a poll")
		end := env.BeginTxn(rctest.Topic, 0, "e")
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 6, env.Committed(0), "an open transaction")
		end(false)
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 8, env.Committed(0))
	})
}

// Sources: KAFKA-6607, spring-kafka#1587, zio/zio-kafka#1778, reactor-kafka#278,
// KAFKA-17600.
func TestSingleRecordPollsCommitUpToNextRecord(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b", "c") // 0-2, marker 3
		env.ProduceAborted("d")              // 4, marker 5
		env.Produce(rctest.Topic, 0, "e")    // 6
		env.ProduceAborted("f")              // 7, marker 8
		c := env.JoinedConsumer(s.opts...)
		for i, want := range []int64{1, 2, 6, 9} {
			rs := rctest.PollBuffered(t, c, 1)
			require.Len(t, rs, 1)
			s.commit(t, c, rs)
			require.EqualValues(t, want, env.Committed(0), "after record %d", i)
		}
	})
}

// Source: confluentinc/librdkafka#3400, where offsets were stored on fetch
// instead of on delivery.
func TestCommitsDoNotPassBufferedRecords(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b", "c", "d") // 0-3, marker 4
		produceCommitted(env, "e", "f")           // 5-6, marker 7
		produceCommitted(env, "g")                // 8, marker 9
		c := env.JoinedConsumer(s.opts...)
		s.commit(t, c, rctest.PollBuffered(t, c, 2))
		require.EqualValues(t, 2, env.Committed(0), "must not pass decoded records that no poll returned")
		s.commit(t, c, rctest.PollBuffered(t, c, 2))
		require.EqualValues(t, 5, env.Committed(0), "must not pass buffered batches")
		c.PauseFetchTopics(rctest.Topic)
		time.Sleep(2 * rctest.CommitInterval)
		s.commit(t, c, rctest.PollBuffered(t, c, 0))
		require.EqualValues(t, 5, env.Committed(0), "paused")
		c.ResumeFetchTopics(rctest.Topic)
		s.commit(t, c, rctest.PollBuffered(t, c, 2))
		require.EqualValues(t, 8, env.Committed(0))
		c.Close()
		require.EqualValues(t, 8, env.Committed(0))
	})
}

func TestCloseCommitsEarlierPolls(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		produceCommitted(env, "a", "b") // marker 2
		env.ProduceAborted("c")         // 3, marker 4
		produceCommitted(env, "d")      // 5, marker 6
		c := env.JoinedConsumer()
		rctest.PollBuffered(t, c, 2)
		rctest.PollBuffered(t, c, 1)
		c.Close()
		require.EqualValues(t, 5, env.Committed(0))
	})
}

func TestNoBackgroundCommitBeforeFirstCommit(t *testing.T) {
	for name, opt := range map[string]kgo.Opt{"manual": rctest.ManualCommit, "marks": kgo.AutoCommitMarks()} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.ProduceAborted("a")
				produceCommitted(env, "b")
				env.ProduceAborted("c")
				c := env.JoinedConsumer(opt, rcconsumer.CommitStartOffset(false))
				time.Sleep(2 * rctest.CommitInterval)
				rctest.PollBuffered(t, c, 0)
				time.Sleep(2 * rctest.CommitInterval)
				c.Close()
				require.EqualValues(t, -1, env.Committed(0))
			})
		})
	}
}

// A commit made before a seek does not acknowledge records that are redelivered
// after it.
func TestManualCommitDoesNotAdvanceAfterSeek(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		c := env.JoinedConsumer(rctest.ManualCommit)
		rctest.PollBuffered(t, c, 0)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		rctest.Seek(c, 1)
		require.Len(t, rctest.PollBuffered(t, c, 0), 1)
		env.ProduceAborted("c", "d") // 2-3, marker 4
		time.Sleep(2 * rctest.CommitInterval)
		require.EqualValues(t, 5, rctest.Position(c).Next)
		require.EqualValues(t, 2, env.Committed(0), "record 1 was redelivered and may be unprocessed")
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 5, env.Committed(0))
		rctest.Seek(c, 5)
		env.ProduceAborted("e") // 5, marker 6
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 7, env.Committed(0), "no record was returned since the seek")
		rctest.Seek(c, 0)
		require.Len(t, rctest.PollBuffered(t, c, 0), 2)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		env.ProduceAborted("f") // 7, marker 8
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 9, env.Committed(0), "a commit of an unchanged offset still acknowledges the records")
	})
}

func TestMarkAdvancesToNextVisibleRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		produceCommitted(env, "a", "b")   // 0-1, marker 2
		env.Produce(rctest.Topic, 0, "c") // 3
		env.ProduceAborted("d")           // 4, marker 5
		env.Produce(rctest.Topic, 0, "e") // 6
		env.ProduceAborted("f")           // 7, marker 8
		c := env.JoinedConsumer(kgo.AutoCommitMarks())
		rs := rctest.PollBuffered(t, c, 0)
		require.Len(t, rs, 4)
		for i, want := range []int64{1, 3, 6, 9} {
			c.MarkCommitRecords(rs[i])
			require.EqualValues(t, want, c.MarkedOffsets()[rctest.Topic][0].Offset)
		}
		c.MarkCommitRecords(rs[0])
		require.EqualValues(t, 9, c.MarkedOffsets()[rctest.Topic][0].Offset)
		c.MarkCommitOffsets(rctest.EpochOffsets(-1, 20))
		require.EqualValues(t, 20, c.MarkedOffsets()[rctest.Topic][0].Offset, "a mark may exceed the position")
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 20, env.Committed(0))
		env.Produce(rctest.Topic, 0, "g")
		c.MarkCommitRecords(rctest.PollBuffered(t, c, 0)...)
		time.Sleep(rctest.CommitInterval + rctest.SettleTime)
		require.EqualValues(t, 20, env.Committed(0), "a lower mark must not rewind the commit")
	})
}

// Azure Event Hubs reports leader epoch -1 everywhere, the same value as a
// commit without an epoch. Source: franz-go 1.20.6 release notes.
func TestMarksCompareOffsetsNotEpochs(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(4)...)
		c := env.JoinedConsumer(kgo.AutoCommitMarks())
		rctest.PollBuffered(t, c, 0)
		for i, epoch := range []int32{-1, 7, 0, -1} {
			c.MarkCommitOffsets(rctest.EpochOffsets(epoch, int64(i+1)))
			require.NoError(t, c.CommitMarkedOffsets(t.Context()))
			require.EqualValues(t, i+1, env.Committed(0))
		}
	})
}

func TestCommitRecordsRewindsOnlyAfterSeek(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(6)...)
		c := env.JoinedConsumer(rctest.ManualCommit)
		rs := rctest.PollBuffered(t, c, 0)
		require.NoError(t, c.CommitRecords(t.Context(), rs...))
		require.NoError(t, c.CommitRecords(t.Context(), rs[1]))
		require.EqualValues(t, 6, env.Committed(0))
		rctest.Seek(c, 0)
		rs = rctest.PollBuffered(t, c, 0)
		require.NoError(t, c.CommitRecords(t.Context(), rs[1]))
		require.EqualValues(t, 2, env.Committed(0), "CommitRecords may rewind after a seek")
		c.CommitOffsetsSync(t.Context(), rctest.EpochOffsets(-1, 1), nil)
		require.EqualValues(t, 1, env.Committed(0), "an explicit offset is committed unchanged")
	})
}

// If the leader changes between a transaction's records and its marker, the
// commit must carry the marker's leader epoch. Source: twmb/franz-go#1530.
func TestCommitUsesEpochOfLastBatch(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		end := env.BeginTxn(rctest.Topic, 0, "a", "b")
		epoch := env.PartitionInfo(rctest.Topic, 0).Epoch
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0))
		end(true)
		c := env.JoinedConsumer(s.opts...)
		rs := rctest.PollBuffered(t, c, 0)
		require.Equal(t, epoch, rs[1].LeaderEpoch)
		s.commit(t, c, rs)
		held := env.GroupInfo("g").Commits[rctest.Topic][0]
		require.EqualValues(t, 3, held.Offset)
		require.Equal(t, epoch+1, held.LeaderEpoch)
		require.Equal(t, rctest.Position(c).NextEpoch, held.LeaderEpoch)
	})
}

func TestCommitThroughMarkersFalseStopsAfterRecord(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b")
		c := env.JoinedConsumer(append([]kgo.Opt{rcconsumer.CommitThroughMarkers(false)}, s.opts...)...)
		s.commit(t, c, rctest.PollBuffered(t, c, 0))
		env.ProduceAborted("c")
		time.Sleep(2 * rctest.CommitInterval)
		require.EqualValues(t, 2, env.Committed(0))
		c.Close()
		require.EqualValues(t, 2, env.Committed(0))
	})
}

func TestCommitsPassReturnedControlRecords(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b") // marker 2
		env.ProduceAborted("c")         // 3, marker 4
		produceCommitted(env, "d")      // 5, marker 6
		c := env.JoinedConsumer(append([]kgo.Opt{kgo.KeepControlRecords()}, s.opts...)...)
		rs := rctest.PollBuffered(t, c, 2)
		s.commit(t, c, rs)
		require.EqualValues(t, 2, env.Committed(0), "no poll has returned the marker yet")
		rs = rctest.PollBuffered(t, c, 0)
		require.Equal(t, []int64{2, 4, 5, 6}, rctest.OffsetsOf(rs))
		s.commit(t, c, rs[:1])
		if s.name == "marks" || s.name == "CommitMarkedOffsets" || s.name == "CommitRecords" {
			require.EqualValues(t, 5, env.Committed(0), "the commit must pass the following markers")
			s.commit(t, c, rs[2:3])
		}
		require.EqualValues(t, 7, env.Committed(0))
		env.ProduceAborted("e")
		rs = rctest.PollBuffered(t, c, 0)
		s.commit(t, c, rs)
		require.EqualValues(t, 9, env.Committed(0))
	})
}

func TestControlRecordCanBeMarked(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *rctest.Env, s commitMethod) {
		produceCommitted(env, "a", "b") // marker 2
		c := env.JoinedConsumer(append([]kgo.Opt{kgo.KeepControlRecords()}, s.opts...)...)
		rs := rctest.PollBuffered(t, c, 0)
		require.Equal(t, []int64{0, 1, 2}, rctest.OffsetsOf(rs))
		s.commit(t, c, rs)
		require.EqualValues(t, 3, env.Committed(0))
	})
}

func commitMetadata(env *rctest.Env) string {
	env.T.Helper()
	all, err := kadm.NewClient(env.KgoClient()).FetchOffsets(env.T.Context(), "g")
	require.NoError(env.T, err)
	return all[rctest.Topic][0].Metadata
}

func TestCommitOverAbortedDataKeepsTheMetadata(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"manual": {rctest.ManualCommit}, "auto": nil, "marks": {kgo.AutoCommitMarks()}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				env.StoreCommit(1, "fetched")
				c := env.JoinedConsumer(opts...)
				env.ProduceAborted("x")
				rctest.Eventually(t, "the commit", func() bool { return rctest.Position(c).Committed == 3 })
				require.Equal(t, "fetched", commitMetadata(env))

				env.Produce(rctest.Topic, 0, "b")
				ctx := rctest.BeforeCommit(t.Context(), func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = new("own") })
				require.NoError(t, c.CommitRecords(ctx, rctest.Read(t, c, 1)...))
				env.ProduceAborted("y")
				rctest.RequireEmptyPoll(t, c, 3*rctest.CommitInterval)
				require.EqualValues(t, 6, env.Committed(0))
				require.Equal(t, "own", commitMetadata(env))
			})
		})
	}
}
