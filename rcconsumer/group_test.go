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

func TestGroupCommitsThroughMarkers(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.beginTxn(topic, 0, "a", "b")(true)
		c := env.consumer(inGroup()...)
		require.Equal(t, []int64{0, 1}, readOffsets(t, c, 2))
		requireEmptyPoll(t, c, 10*time.Second)
		require.EqualValues(t, 3, position(c).Committed)
		require.EqualValues(t, 3, env.committed(0))
	})
}

// Each iteration of Records acts as a poll. A record becomes committable at the
// next iteration or poll.
func TestRecordsAutoCommitsPerRecord(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b", "c", "d")
		c := env.consumer(inGroup(kgo.AutoCommitInterval(time.Second))...)
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			time.Sleep(2 * time.Second)
			require.Equal(t, r.Offset, max(env.committed(0), 0), "the current record must not be committed")
			if r.Offset == 2 {
				break
			}
		}
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 2, env.committed(0), "breaking out of the loop must not commit the last record")
		require.Equal(t, []int64{3}, offsets(c.PollFetches(t.Context())))
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 3, env.committed(0))
		c.Close()
		require.EqualValues(t, 3, env.committed(0))
	})
}

// storeCommits commits offsets[i] for partition i. The test group must have no
// members.
func storeCommits(env *testEnv, offsets ...int64) {
	env.t.Helper()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = "g", -1
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic, rt.TopicID = topic, env.topicID
	for p, o := range offsets {
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rp.Partition, rp.Offset = int32(p), o
		rt.Partitions = append(rt.Partitions, rp)
	}
	req.Topics = append(req.Topics, rt)
	resp, err := req.RequestWith(env.t.Context(), env.kgoClient())
	require.NoError(env.t, err)
	for _, p := range resp.Topics[0].Partitions {
		require.NoError(env.t, kerr.ErrorForCode(p.ErrorCode))
	}
}

// Source: Kafka's FetcherTest testStaleOutOfRangeError, in a group.
func TestGroupSeekDiscardsInFlightError(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		storeCommits(env, 10)
		stub := env.stub(0, batchtest.Data(0, 9))
		var resets resetHook
		c := env.consumer(inGroup(append(opts, rcconsumer.WithHooks(&resets))...)...)
		eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
		seek(c, 5)
		env.update(func() {
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.offset == 10 && pf.nth == 0 {
					return errorPartition(kerr.OffsetOutOfRange)
				}
				return nil
			}
		})
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		require.Empty(t, resets.all())
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest testFetchOffsetOutOfRange, in a group.
func TestOutOfRangeCommitFollowsResetPolicy(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		storeCommits(env, 100)
		env.stub(0, batchtest.Data(0, 9))
		var resets resetHook
		c := env.consumer(inGroup(append(opts, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), rcconsumer.WithHooks(&resets))...)...)
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		require.Equal(t, [][2]int64{{100, 0}}, resets.all())
		c.Close()

		storeCommits(env, 100)
		c = env.consumer(inGroup(append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)...)
		e := pollError(t, c)
		var out *rcconsumer.OffsetOutOfRangeError
		require.ErrorAs(t, e.Err, &out)
		require.Equal(t, []any{topic, int32(0), int64(100)}, []any{e.Topic, e.Partition, out.Offset})
		requireEmptyPoll(t, c, 10*time.Second)
		seek(c, 7)
		require.Equal(t, offsetRange(7, 9), readOffsets(t, c, 3))
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest testFetchPositionAfterException, in a group.
func TestGroupPartitionErrorKeepsOtherRecords(t *testing.T) {
	forEachBalancer(t, 2, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		storeCommits(env, 1, 1)
		env.stubFunc(0, func(partitionFetch) *kmsg.FetchResponseTopicPartition {
			return errorPartition(kerr.TopicAuthorizationFailed)
		})
		env.stub(1, batchtest.Data(0, 3))
		c := env.consumer(inGroup(opts...)...)
		var got []int64
		var errs []kgo.FetchError
		for len(got) < 3 || len(errs) == 0 {
			fs := poll(c, testTimeout)
			got = append(got, offsets(fs)...)
			errs = append(errs, fs.Errors()...)
		}
		require.Equal(t, offsetRange(1, 3), got)
		require.ErrorIs(t, errs[0].Err, kerr.TopicAuthorizationFailed)
		require.Equal(t, int32(0), errs[0].Partition)
		require.EqualValues(t, 1, c.Positions()[topic][0].Next)
		require.EqualValues(t, 4, c.Positions()[topic][1].Next)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, []int64{1, 4}, []int64{env.committed(0), env.committed(1)})
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest
// testFetchDiscardedAfterPausedPartitionResumedAndSoughtToNewOffset, in a group.
func TestGroupSeekDiscardsInFlightResponse(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		stub := env.stub(0)
		stub.hw = 10
		c := env.consumer(inGroup(opts...)...)
		eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
		c.PauseFetchTopics(topic)
		seek(c, 3)
		c.ResumeFetchTopics(topic)
		env.update(func() { stub.log, stub.lso = singleRecordBatches(0, 9), 10 })
		require.Equal(t, offsetRange(3, 9), readOffsets(t, c, 7))
		requireEmptyPoll(t, c, 6*time.Second)
		require.EqualValues(t, 10, env.committed(0))
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest testFetchMaxPollRecords, in a group.
func TestGroupPollRecordsCommitsOnlyReturnedRecords(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		env.stub(0, batchtest.Data(0, 2))
		c := env.consumer(inGroup(opts...)...)
		require.Equal(t, []int64{0, 1}, offsets(c.PollRecords(t.Context(), 2)))
		time.Sleep(6 * time.Second)
		require.EqualValues(t, -1, env.committed(0), "records of the latest poll may be unprocessed")
		require.Equal(t, []int64{2}, offsets(c.PollRecords(t.Context(), 2)))
		time.Sleep(6 * time.Second)
		require.EqualValues(t, 2, env.committed(0))
	}, "range", "KIP-848")
}

func TestGroupPollCancellationMatchesKgo(t *testing.T) {
	for name, more := range map[string][]kgo.Opt{"default": nil, "BlockRebalanceOnPoll": {kgo.BlockRebalanceOnPoll()}} {
		t.Run(name, func(t *testing.T) {
			forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
				opts = append(append(opts, kgo.ConsumeTopics(topic)), more...)
				ours := env.consumer(append(opts, kgo.ConsumerGroup("rcconsumer"))...)
				ref := env.kgoClient(append(opts, kgo.ConsumerGroup("kgo"))...)
				cancelled, cancel := context.WithCancel(t.Context())
				cancel()
				for _, c := range []memberAPI{ours, ref} {
					for range 2 { // before and after the assignment
						began := time.Now()
						require.Empty(t, c.PollFetches(noWait))
						require.Equal(t, []string{" context canceled"}, errorsOf(c.PollFetches(cancelled)))
						c.AllowRebalance()
						require.Less(t, time.Since(began), 10*time.Millisecond)
						ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
						require.Equal(t, []string{" context deadline exceeded"}, errorsOf(c.PollFetches(ctx)))
						require.Equal(t, 5*time.Second, time.Since(began).Round(100*time.Millisecond))
						cancel()
					}
					c.CloseAllowingRebalance()
					require.True(t, c.PollFetches(t.Context()).IsClientClosed())
					c.AllowRebalance() // in kgo, even a poll after Close blocks rebalances
				}
				require.True(t, ours.PollFetches(noWait).IsClientClosed())
			}, "range", "KIP-848")
		})
	}
}

// Polls return the join error repeatedly, and the member consumes once it can
// join.
func TestJoinErrorIsReturnedUntilResolved(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		reject := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup, kmsg.ConsumerGroupHeartbeat}, Err: kerr.GroupAuthorizationFailed, TopLevel: true, Count: -1})
		c := env.consumer(inGroup(append(opts, kgo.BlockRebalanceOnPoll())...)...)
		for range 2 {
			require.ErrorIs(t, poll(c, testTimeout).Err0(), kerr.GroupAuthorizationFailed)
			time.Sleep(10 * time.Second)
		}
		reject.Remove()
		env.produce(topic, 0, "a")
		require.Equal(t, []int64{0}, readIgnoringErrors(t, c, 1))
		c.CloseAllowingRebalance()
	})
}

// Source: Kafka's FetcherTest testCompletedFetchRemoval, in a group.
func TestGroupPartitionErrorsDoNotBlockOthers(t *testing.T) {
	forEachBalancer(t, 4, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		storeCommits(env, 7, 0, 0, 0)
		env.stub(0, batchtest.Data(0, 2)) // the commit is out of range
		env.stub(1, batchtest.Data(0, 2))
		env.stub(2, batchtest.Data(0, 1))
		cut := batchtest.Log{batchtest.Data(0, 9).Cut(3)}.Partition(nil)
		env.stubFunc(3, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return cut })
		c := env.consumer(inGroup(append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)...)
		got, errs := map[int32][]int64{}, map[int32][]error{}
		for len(got[1]) < 3 || len(got[2]) < 2 || len(errs[0]) < 1 || len(errs[3]) < 3 {
			fs := poll(c, testTimeout)
			fs.EachRecord(func(r *kgo.Record) { got[r.Partition] = append(got[r.Partition], r.Offset) })
			fs.EachError(func(_ string, p int32, err error) { errs[p] = append(errs[p], err) })
		}
		require.Equal(t, map[int32][]int64{1: offsetRange(0, 2), 2: offsetRange(0, 1)}, got)
		var out *rcconsumer.OffsetOutOfRangeError
		require.Len(t, errs[0], 1)
		require.ErrorAs(t, errs[0][0], &out)
		for _, err := range errs[3] {
			var noProgress *rcconsumer.NoProgressError
			require.ErrorAs(t, err, &noProgress)
		}
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, []int64{7, 3, 2, 0}, []int64{env.committed(0), env.committed(1), env.committed(2), env.committed(3)})
	}, "range", "KIP-848")
}
