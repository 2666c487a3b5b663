package grouptest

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
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestGroupCommitsThroughMarkers(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.BeginTxn(rctest.Topic, 0, "a", "b")(true)
		c := env.Consumer(rctest.InGroup()...)
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.EqualValues(t, 3, rctest.Position(c).Committed)
		require.EqualValues(t, 3, env.Committed(0))
	})
}

// Each iteration of Records acts as a poll. A record becomes committable at the
// next iteration or poll.
func TestRecordsAutoCommitsPerRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c", "d")
		c := env.Consumer(rctest.InGroup(kgo.AutoCommitInterval(time.Second))...)
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			time.Sleep(2 * time.Second)
			require.Equal(t, r.Offset, max(env.Committed(0), 0), "the current record must not be committed")
			if r.Offset == 2 {
				break
			}
		}
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 2, env.Committed(0), "breaking out of the loop must not commit the last record")
		require.Equal(t, []int64{3}, rctest.Offsets(c.PollFetches(t.Context())))
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 3, env.Committed(0))
		c.Close()
		require.EqualValues(t, 3, env.Committed(0))
	})
}

// storeCommits commits offsets[i] for partition i. The test group must have no
// members.
func storeCommits(env *rctest.Env, offsets ...int64) {
	env.T.Helper()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = "g"
	req.Generation = -1
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic = rctest.Topic
	rt.TopicID = env.TopicID
	for p, o := range offsets {
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rp.Partition = int32(p)
		rp.Offset = o
		rt.Partitions = append(rt.Partitions, rp)
	}
	req.Topics = append(req.Topics, rt)
	resp, err := req.RequestWith(env.T.Context(), env.KgoClient())
	require.NoError(env.T, err)
	for _, p := range resp.Topics[0].Partitions {
		require.NoError(env.T, kerr.ErrorForCode(p.ErrorCode))
	}
}

// Source: Kafka's FetcherTest testStaleOutOfRangeError, in a group.
func TestGroupSeekDiscardsInFlightError(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		storeCommits(env, 10)
		stub := env.Stub(0, batchtest.Data(0, 9))
		var resets rctest.ResetHook
		c := env.Consumer(rctest.InGroup(append(opts, rcconsumer.WithHooks(&resets))...)...)
		rctest.Eventually(t, "a fetch in flight", func() bool { return env.FetchCount() == 1 })
		rctest.Seek(c, 5)
		env.Update(func() {
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Offset == 10 && pf.Nth == 0 {
					return rctest.ErrorPartition(kerr.OffsetOutOfRange)
				}
				return nil
			}
		})
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		require.Empty(t, resets.All())
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest testFetchOffsetOutOfRange, in a group.
func TestOutOfRangeCommitFollowsResetPolicy(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		storeCommits(env, 100)
		env.Stub(0, batchtest.Data(0, 9))
		var resets rctest.ResetHook
		c := env.Consumer(rctest.InGroup(append(opts, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), rcconsumer.WithHooks(&resets))...)...)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		require.Equal(t, [][2]int64{{100, 0}}, resets.All())
		c.Close()

		storeCommits(env, 100)
		c = env.Consumer(rctest.InGroup(append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)...)
		e := rctest.PollError(t, c)
		var out *rcconsumer.OffsetOutOfRangeError
		require.ErrorAs(t, e.Err, &out)
		require.Equal(t, []any{rctest.Topic, int32(0), int64(100)}, []any{e.Topic, e.Partition, out.Offset})
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		rctest.Seek(c, 7)
		require.Equal(t, rctest.OffsetRange(7, 9), rctest.ReadOffsets(t, c, 3))
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest testFetchPositionAfterException, in a group.
func TestGroupPartitionErrorKeepsOtherRecords(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		storeCommits(env, 1, 1)
		env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			return rctest.ErrorPartition(kerr.TopicAuthorizationFailed)
		})
		env.Stub(1, batchtest.Data(0, 3))
		c := env.Consumer(rctest.InGroup(opts...)...)
		var got []int64
		var errs []kgo.FetchError
		for len(got) < 3 || len(errs) == 0 {
			fs := rctest.Poll(c, rctest.Timeout)
			got = append(got, rctest.Offsets(fs)...)
			errs = append(errs, fs.Errors()...)
		}
		require.Equal(t, rctest.OffsetRange(1, 3), got)
		require.ErrorIs(t, errs[0].Err, kerr.TopicAuthorizationFailed)
		require.Equal(t, int32(0), errs[0].Partition)
		require.EqualValues(t, 1, c.Positions()[rctest.Topic][0].Next)
		require.EqualValues(t, 4, c.Positions()[rctest.Topic][1].Next)
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, []int64{1, 4}, []int64{env.Committed(0), env.Committed(1)})
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest
// testFetchDiscardedAfterPausedPartitionResumedAndSoughtToNewOffset, in a group.
func TestGroupSeekDiscardsInFlightResponse(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		stub := env.Stub(0)
		stub.HW = 10
		c := env.Consumer(rctest.InGroup(opts...)...)
		rctest.Eventually(t, "a fetch in flight", func() bool { return env.FetchCount() == 1 })
		c.PauseFetchTopics(rctest.Topic)
		rctest.Seek(c, 3)
		c.ResumeFetchTopics(rctest.Topic)
		env.Update(func() {
			stub.Log = rctest.SingleRecordBatches(0, 9)
			stub.LSO = 10
		})
		require.Equal(t, rctest.OffsetRange(3, 9), rctest.ReadOffsets(t, c, 7))
		rctest.RequireEmptyPoll(t, c, 6*time.Second)
		require.EqualValues(t, 10, env.Committed(0))
	}, "range", "KIP-848")
}

// Source: Kafka's FetcherTest testFetchMaxPollRecords, in a group.
func TestGroupPollRecordsCommitsOnlyReturnedRecords(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Stub(0, batchtest.Data(0, 2))
		c := env.Consumer(rctest.InGroup(opts...)...)
		require.Equal(t, []int64{0, 1}, rctest.Offsets(c.PollRecords(t.Context(), 2)))
		time.Sleep(6 * time.Second)
		require.EqualValues(t, -1, env.Committed(0), "records of the latest poll may be unprocessed")
		require.Equal(t, []int64{2}, rctest.Offsets(c.PollRecords(t.Context(), 2)))
		time.Sleep(6 * time.Second)
		require.EqualValues(t, 2, env.Committed(0))
	}, "range", "KIP-848")
}

func TestGroupPollCancellationMatchesKgo(t *testing.T) {
	for name, more := range map[string][]kgo.Opt{"default": nil, "BlockRebalanceOnPoll": {kgo.BlockRebalanceOnPoll()}} {
		t.Run(name, func(t *testing.T) {
			rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				opts = append(append(opts, kgo.ConsumeTopics(rctest.Topic)), more...)
				ours := env.Consumer(append(opts, kgo.ConsumerGroup("rcconsumer"))...)
				ref := env.KgoClient(append(opts, kgo.ConsumerGroup("kgo"))...)
				cancelled, cancel := context.WithCancel(t.Context())
				cancel()
				for _, c := range []memberAPI{ours, ref} {
					for range 2 { // before and after the assignment
						began := time.Now()
						require.Empty(t, c.PollFetches(rctest.NoWait))
						require.Equal(t, []string{" context canceled"}, rctest.ErrorsOf(c.PollFetches(cancelled)))
						c.AllowRebalance()
						require.Less(t, time.Since(began), 10*time.Millisecond)
						ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
						require.Equal(t, []string{" context deadline exceeded"}, rctest.ErrorsOf(c.PollFetches(ctx)))
						require.Equal(t, 5*time.Second, time.Since(began).Round(100*time.Millisecond))
						cancel()
					}
					c.CloseAllowingRebalance()
					require.True(t, c.PollFetches(t.Context()).IsClientClosed())
					c.AllowRebalance() // in kgo, even a poll after Close blocks rebalances
				}
				require.True(t, ours.PollFetches(rctest.NoWait).IsClientClosed())
			}, "range", "KIP-848")
		})
	}
}

// Polls return the join error repeatedly, and the member consumes once it can
// join.
func TestJoinErrorIsReturnedUntilResolved(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		reject := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup, kmsg.ConsumerGroupHeartbeat}, Err: kerr.GroupAuthorizationFailed, TopLevel: true, Count: -1})
		c := env.Consumer(rctest.InGroup(append(opts, kgo.BlockRebalanceOnPoll())...)...)
		for range 2 {
			require.ErrorIs(t, rctest.Poll(c, rctest.Timeout).Err0(), kerr.GroupAuthorizationFailed)
			time.Sleep(10 * time.Second)
		}
		reject.Remove()
		env.Produce(rctest.Topic, 0, "a")
		require.Equal(t, []int64{0}, rctest.ReadIgnoringErrors(t, c, 1))
		c.CloseAllowingRebalance()
	})
}

// Source: Kafka's FetcherTest testCompletedFetchRemoval, in a group.
func TestGroupPartitionErrorsDoNotBlockOthers(t *testing.T) {
	rctest.ForEachBalancer(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		storeCommits(env, 7, 0, 0, 0)
		env.Stub(0, batchtest.Data(0, 2)) // the commit is out of range
		env.Stub(1, batchtest.Data(0, 2))
		env.Stub(2, batchtest.Data(0, 1))
		cut := batchtest.Log{batchtest.Data(0, 9).Cut(3)}.Partition(nil)
		env.StubFunc(3, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { return cut })
		c := env.Consumer(rctest.InGroup(append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)...)
		got, errs := map[int32][]int64{}, map[int32][]error{}
		for len(got[1]) < 3 || len(got[2]) < 2 || len(errs[0]) < 1 || len(errs[3]) < 3 {
			fs := rctest.Poll(c, rctest.Timeout)
			fs.EachRecord(func(r *kgo.Record) { got[r.Partition] = append(got[r.Partition], r.Offset) })
			fs.EachError(func(_ string, p int32, err error) { errs[p] = append(errs[p], err) })
		}
		require.Equal(t, map[int32][]int64{1: rctest.OffsetRange(0, 2), 2: rctest.OffsetRange(0, 1)}, got)
		var out *rcconsumer.OffsetOutOfRangeError
		require.Len(t, errs[0], 1)
		require.ErrorAs(t, errs[0][0], &out)
		for _, err := range errs[3] {
			var noProgress *rcconsumer.NoProgressError
			require.ErrorAs(t, err, &noProgress)
		}
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		require.Equal(t, []int64{7, 3, 2, 0}, []int64{env.Committed(0), env.Committed(1), env.Committed(2), env.Committed(3)})
	}, "range", "KIP-848")
}
