package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// commitMethod is one way for an application to commit the records it polled.
type commitMethod struct {
	name   string
	opts   []kgo.Opt
	commit func(*testing.T, *rcconsumer.Consumer, []*kgo.Record)
}

var commitMethods = []commitMethod{
	{"auto", nil, func(_ *testing.T, c *rcconsumer.Consumer, _ []*kgo.Record) {
		c.PollFetches(cancelledContext()) // returns no records, but acknowledges the previous poll
		time.Sleep(commitInterval + settleTime)
	}},
	{"greedy", []kgo.Opt{kgo.GreedyAutoCommit()}, func(*testing.T, *rcconsumer.Consumer, []*kgo.Record) {
		time.Sleep(commitInterval + settleTime)
	}},
	{"marks", []kgo.Opt{kgo.AutoCommitMarks()}, func(_ *testing.T, c *rcconsumer.Consumer, rs []*kgo.Record) {
		c.MarkCommitRecords(rs...)
		time.Sleep(commitInterval + settleTime)
	}},
	{"CommitMarkedOffsets", []kgo.Opt{kgo.AutoCommitMarks()}, func(t *testing.T, c *rcconsumer.Consumer, rs []*kgo.Record) {
		c.MarkCommitRecords(rs...)
		require.NoError(t, c.CommitMarkedOffsets(t.Context()))
	}},
	{"CommitUncommittedOffsets", []kgo.Opt{manualCommit}, func(t *testing.T, c *rcconsumer.Consumer, _ []*kgo.Record) {
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
	}},
	{"CommitRecords", []kgo.Opt{manualCommit}, func(t *testing.T, c *rcconsumer.Consumer, rs []*kgo.Record) {
		require.NoError(t, c.CommitRecords(t.Context(), rs...))
	}},
}

// forEachCommitMethod runs test as a subtest for each of commitMethods.
func forEachCommitMethod(t *testing.T, test func(*testing.T, *testEnv, commitMethod)) {
	for _, s := range commitMethods {
		t.Run(s.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) { test(t, env, s) })
		})
	}
}

// produceCommitted writes a committed transaction to partition 0.
func produceCommitted(env *testEnv, values ...string) { env.beginTxn(topic, 0, values...)(true) }

// Sources: confluentinc/librdkafka#2539 and #3917, where the lag stayed at 1.
func TestCommitsPassTrailingMarkers(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b", "c", "d", "e")
		c := env.joinedConsumer(s.opts...)
		s.commit(t, c, pollBuffered(t, c, 0))
		require.EqualValues(t, 6, env.committed(0))
		require.Nil(t, c.UncommittedOffsets())
		require.Nil(t, c.MarkedOffsets())
		require.Equal(t, epochOffsets(1, 6), c.CommittedOffsets())
		produceCommitted(env, "f")
		env.produceAborted("g", "h")
		s.commit(t, c, pollBuffered(t, c, 0))
		require.EqualValues(t, 11, env.committed(0))
	})
}

func TestLateAbortedTailIsCommittedInBackground(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b")
		c := env.joinedConsumer(s.opts...)
		s.commit(t, c, pollBuffered(t, c, 0))
		env.produceAborted("c", "d")
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 6, env.committed(0), "without a poll")
		end := env.beginTxn(topic, 0, "e")
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 6, env.committed(0), "an open transaction")
		end(false)
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 8, env.committed(0))
	})
}

// Sources: KAFKA-6607, spring-kafka#1587, zio/zio-kafka#1778, reactor-kafka#278,
// KAFKA-17600.
func TestSingleRecordPollsCommitUpToNextRecord(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b", "c") // 0-2, marker 3
		env.produceAborted("d")              // 4, marker 5
		env.produce(topic, 0, "e")           // 6
		env.produceAborted("f")              // 7, marker 8
		c := env.joinedConsumer(s.opts...)
		for i, want := range []int64{1, 2, 6, 9} {
			rs := pollBuffered(t, c, 1)
			require.Len(t, rs, 1)
			s.commit(t, c, rs)
			require.EqualValues(t, want, env.committed(0), "after record %d", i)
		}
	})
}

// Source: confluentinc/librdkafka#3400, where offsets were stored on fetch
// instead of on delivery.
func TestCommitsDoNotPassBufferedRecords(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b", "c", "d") // 0-3, marker 4
		produceCommitted(env, "e", "f")           // 5-6, marker 7
		produceCommitted(env, "g")                // 8, marker 9
		c := env.joinedConsumer(s.opts...)
		s.commit(t, c, pollBuffered(t, c, 2))
		require.EqualValues(t, 2, env.committed(0), "must not pass decoded records that no poll returned")
		s.commit(t, c, pollBuffered(t, c, 2))
		require.EqualValues(t, 5, env.committed(0), "must not pass buffered batches")
		c.PauseFetchTopics(topic)
		time.Sleep(2 * commitInterval)
		s.commit(t, c, pollBuffered(t, c, 0))
		require.EqualValues(t, 5, env.committed(0), "paused")
		c.ResumeFetchTopics(topic)
		s.commit(t, c, pollBuffered(t, c, 2))
		require.EqualValues(t, 8, env.committed(0))
		c.Close()
		require.EqualValues(t, 8, env.committed(0))
	})
}

func TestCloseCommitsEarlierPolls(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		produceCommitted(env, "a", "b") // marker 2
		env.produceAborted("c")         // 3, marker 4
		produceCommitted(env, "d")      // 5, marker 6
		c := env.joinedConsumer()
		pollBuffered(t, c, 2)
		pollBuffered(t, c, 1)
		c.Close()
		require.EqualValues(t, 5, env.committed(0))
	})
}

func TestNoBackgroundCommitBeforeFirstCommit(t *testing.T) {
	for name, opt := range map[string]kgo.Opt{"manual": manualCommit, "marks": kgo.AutoCommitMarks()} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produceAborted("a")
				produceCommitted(env, "b")
				env.produceAborted("c")
				c := env.joinedConsumer(opt)
				time.Sleep(2 * commitInterval)
				pollBuffered(t, c, 0)
				time.Sleep(2 * commitInterval)
				c.Close()
				require.EqualValues(t, -1, env.committed(0))
			})
		})
	}
}

// A commit made before a seek does not acknowledge records that are redelivered
// after it.
func TestManualCommitDoesNotAdvanceAfterSeek(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b")
		c := env.joinedConsumer(manualCommit)
		pollBuffered(t, c, 0)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		seek(c, 1)
		require.Len(t, pollBuffered(t, c, 0), 1)
		env.produceAborted("c", "d") // 2-3, marker 4
		time.Sleep(2 * commitInterval)
		require.EqualValues(t, 5, position(c).Next)
		require.EqualValues(t, 2, env.committed(0), "record 1 was redelivered and may be unprocessed")
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.EqualValues(t, 5, env.committed(0))
		seek(c, 5)
		env.produceAborted("e") // 5, marker 6
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 7, env.committed(0), "no record was returned since the seek")
		seek(c, 0)
		require.Len(t, pollBuffered(t, c, 0), 2)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		env.produceAborted("f") // 7, marker 8
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 9, env.committed(0), "a commit of an unchanged offset still acknowledges the records")
	})
}

func TestMarkAdvancesToNextVisibleRecord(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		produceCommitted(env, "a", "b") // 0-1, marker 2
		env.produce(topic, 0, "c")      // 3
		env.produceAborted("d")         // 4, marker 5
		env.produce(topic, 0, "e")      // 6
		env.produceAborted("f")         // 7, marker 8
		c := env.joinedConsumer(kgo.AutoCommitMarks())
		rs := pollBuffered(t, c, 0)
		require.Len(t, rs, 4)
		for i, want := range []int64{1, 3, 6, 9} {
			c.MarkCommitRecords(rs[i])
			require.EqualValues(t, want, c.MarkedOffsets()[topic][0].Offset)
		}
		c.MarkCommitRecords(rs[0])
		require.EqualValues(t, 9, c.MarkedOffsets()[topic][0].Offset)
		c.MarkCommitOffsets(epochOffsets(-1, 20))
		require.EqualValues(t, 20, c.MarkedOffsets()[topic][0].Offset, "a mark may exceed the position")
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 20, env.committed(0))
		env.produce(topic, 0, "g")
		c.MarkCommitRecords(pollBuffered(t, c, 0)...)
		time.Sleep(commitInterval + settleTime)
		require.EqualValues(t, 20, env.committed(0), "a lower mark must not rewind the commit")
	})
}

// Azure Event Hubs reports leader epoch -1 everywhere, the same value as a
// commit without an epoch. Source: franz-go 1.20.6 release notes.
func TestMarksCompareOffsetsNotEpochs(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(4)...)
		c := env.joinedConsumer(kgo.AutoCommitMarks())
		pollBuffered(t, c, 0)
		for i, epoch := range []int32{-1, 7, 0, -1} {
			c.MarkCommitOffsets(epochOffsets(epoch, int64(i+1)))
			require.NoError(t, c.CommitMarkedOffsets(t.Context()))
			require.EqualValues(t, i+1, env.committed(0))
		}
	})
}

func TestCommitRecordsRewindsOnlyAfterSeek(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(6)...)
		c := env.joinedConsumer(manualCommit)
		rs := pollBuffered(t, c, 0)
		require.NoError(t, c.CommitRecords(t.Context(), rs...))
		require.NoError(t, c.CommitRecords(t.Context(), rs[1]))
		require.EqualValues(t, 6, env.committed(0))
		seek(c, 0)
		rs = pollBuffered(t, c, 0)
		require.NoError(t, c.CommitRecords(t.Context(), rs[1]))
		require.EqualValues(t, 2, env.committed(0), "CommitRecords may rewind after a seek")
		c.CommitOffsetsSync(t.Context(), epochOffsets(-1, 1), nil)
		require.EqualValues(t, 1, env.committed(0), "an explicit offset is committed unchanged")
	})
}

// If the leader changes between a transaction's records and its marker, the
// commit must carry the marker's leader epoch. Source: twmb/franz-go#1530.
func TestCommitUsesEpochOfLastBatch(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		end := env.beginTxn(topic, 0, "a", "b")
		epoch := env.PartitionInfo(topic, 0).Epoch
		require.NoError(t, env.MoveTopicPartition(topic, 0, 0))
		end(true)
		c := env.joinedConsumer(s.opts...)
		rs := pollBuffered(t, c, 0)
		require.Equal(t, epoch, rs[1].LeaderEpoch)
		s.commit(t, c, rs)
		held := env.GroupInfo("g").Commits[topic][0]
		require.EqualValues(t, 3, held.Offset)
		require.Equal(t, epoch+1, held.LeaderEpoch)
		require.Equal(t, position(c).NextEpoch, held.LeaderEpoch)
	})
}

func TestCommitThroughMarkersFalseStopsAfterRecord(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b")
		c := env.joinedConsumer(append([]kgo.Opt{rcconsumer.CommitThroughMarkers(false)}, s.opts...)...)
		s.commit(t, c, pollBuffered(t, c, 0))
		env.produceAborted("c")
		time.Sleep(2 * commitInterval)
		require.EqualValues(t, 2, env.committed(0))
		c.Close()
		require.EqualValues(t, 2, env.committed(0))
	})
}

func TestCommitsPassReturnedControlRecords(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b") // marker 2
		env.produceAborted("c")         // 3, marker 4
		produceCommitted(env, "d")      // 5, marker 6
		c := env.joinedConsumer(append([]kgo.Opt{kgo.KeepControlRecords()}, s.opts...)...)
		rs := pollBuffered(t, c, 2)
		s.commit(t, c, rs)
		require.EqualValues(t, 2, env.committed(0), "no poll has returned the marker yet")
		rs = pollBuffered(t, c, 0)
		require.Equal(t, []int64{2, 4, 5, 6}, offsetsOf(rs))
		s.commit(t, c, rs[:1])
		if s.name == "marks" || s.name == "CommitMarkedOffsets" || s.name == "CommitRecords" {
			require.EqualValues(t, 5, env.committed(0), "the commit must pass the following markers")
			s.commit(t, c, rs[2:3])
		}
		require.EqualValues(t, 7, env.committed(0))
		env.produceAborted("e")
		rs = pollBuffered(t, c, 0)
		s.commit(t, c, rs)
		require.EqualValues(t, 9, env.committed(0))
	})
}

func TestControlRecordCanBeMarked(t *testing.T) {
	forEachCommitMethod(t, func(t *testing.T, env *testEnv, s commitMethod) {
		produceCommitted(env, "a", "b") // marker 2
		c := env.joinedConsumer(append([]kgo.Opt{kgo.KeepControlRecords()}, s.opts...)...)
		rs := pollBuffered(t, c, 0)
		require.Equal(t, []int64{0, 1, 2}, offsetsOf(rs))
		s.commit(t, c, rs)
		require.EqualValues(t, 3, env.committed(0))
	})
}

func commitMetadata(env *testEnv) string {
	env.t.Helper()
	all, err := kadm.NewClient(env.kgoClient()).FetchOffsets(env.t.Context(), "g")
	require.NoError(env.t, err)
	return all[topic][0].Metadata
}

func TestCommitOverAbortedDataKeepsTheMetadata(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"manual": {manualCommit}, "auto": nil, "marks": {kgo.AutoCommitMarks()}} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "a")
				env.storeCommit(1, "fetched")
				c := env.joinedConsumer(opts...)
				env.produceAborted("x")
				eventually(t, "the commit", func() bool { return position(c).Committed == 3 })
				require.Equal(t, "fetched", commitMetadata(env))

				env.produce(topic, 0, "b")
				ctx := beforeCommit(t.Context(), func(req *kmsg.OffsetCommitRequest) { req.Topics[0].Partitions[0].Metadata = new("own") })
				require.NoError(t, c.CommitRecords(ctx, read(t, c, 1)...))
				env.produceAborted("y")
				requireEmptyPoll(t, c, 3*commitInterval)
				require.EqualValues(t, 6, env.committed(0))
				require.Equal(t, "own", commitMetadata(env))
			})
		})
	}
}
