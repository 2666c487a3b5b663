package rcconsumer_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// kgo sorts and filters its arguments in place, but callers may reuse them.
func TestArgumentsAreNotModified(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		c := env.consumer()
		topics := []string{"z", "t", "a"}
		c.AddConsumeTopics(topics...)
		c.PurgeTopicsFromConsuming(topics...)
		c.PurgeTopicsFromClient(topics...)
		require.Equal(t, []string{"z", "t", "a"}, topics)
		starts := map[string]map[int32]kgo.Offset{topic: {}}
		c.AddConsumePartitions(starts)
		require.Len(t, starts, 1)
		lists := map[string][]int32{topic: {}}
		c.RemoveConsumePartitions(lists)
		require.Len(t, lists, 1)
	})
}

func TestNonPositiveFetchSizesAreClampedToOne(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
		c := env.consumer()
		c.UpdateFetchMaxBytes(0, -5)
		c.AddConsumePartitions(partition0At(exactly(0)))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		env.locked(func() {
			for _, f := range env.fetches {
				require.Equal(t, int32(1), f.req.MaxBytes)
				require.Equal(t, int32(1), f.req.Topics[0].Partitions[0].PartitionMaxBytes)
			}
		})
	})
}

func TestRaisedFetchLimitsApplyImmediately(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, singleRecordBatches(0, 99)...).maxBatches = 1
		c := env.consumer(startAt(0), kgo.FetchMaxPartitionBytes(1))
		time.Sleep(time.Minute)
		require.Less(t, c.BufferedFetchRecords(), int64(5), "the application is not polling")
		c.UpdateFetchMaxBytes(1<<20, 1<<20)
		eventually(t, "the remaining records", func() bool { return c.BufferedFetchRecords() == 100 })
	})
}

func TestBufferedFetchRecordsIncludesLegacyMessages(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.MessageV1(0, 0), batchtest.MessageV1(1, 1), batchtest.Data(2, 4))
		c := env.consumer(startAt(0))
		eventually(t, "the fetch", func() bool { return c.BufferedFetchRecords() == 2+3 })
		require.Equal(t, offsetRange(0, 0), offsets(c.PollRecords(t.Context(), 1)))
		require.Equal(t, int64(4), c.BufferedFetchRecords())
		require.Equal(t, offsetRange(1, 2), offsets(c.PollRecords(t.Context(), 2)))
		require.Equal(t, int64(2), c.BufferedFetchRecords(), "the remainder of the decoded batch")
		held := c.BufferedFetchBytes()
		require.Positive(t, held)
		require.Equal(t, offsetRange(3, 4), readOffsets(t, c, 2))
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestBufferedFetchRecordsExcludesAbortedData(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1)).aborted = batchtest.Aborted(1, 0)
		c := env.consumer(startAt(0))
		eventually(t, "the fetch", func() bool { return position(c).CaughtUp() })
		require.Zero(t, c.BufferedFetchRecords())
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestRemovePartitionDiscardsPendingError(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.metadataResponse(req, env.topicID, [2]int32{-1, 0}, [2]int32{-1, 0})
		})
		var errHook errorHook
		c := env.consumer(firstPartitions(2), kgo.KeepRetryableFetchErrors(), rcconsumer.WithHooks(&errHook))
		eventually(t, "both errors", func() bool { return errHook.count() == 2 })
		time.Sleep(time.Second)
		remove(c)
		e := pollError(t, c)
		require.Equal(t, int32(1), e.Partition)
		require.ErrorIs(t, e.Err, kerr.LeaderNotAvailable)
		requireEmptyPoll(t, c, time.Minute)
	})
}

func (h *errorHook) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.all)
}

// A broker that has just started may have incomplete metadata. The consumer
// reports the missing partition to hooks and keeps fetching it.
func TestPartitionMissingFromMetadataIsStillFetched(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stub := env.stub(1, batchtest.Data(0, 4))
		env.stub(0)
		var omitPartition atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if omitPartition.Load() {
				return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0}, [2]int32{0, 0})
		})
		var errHook errorHook
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(time.Second), rcconsumer.WithHooks(&errHook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		omitPartition.Store(true)
		eventually(t, "the error", func() bool { return errHook.count() == 1 })
		require.True(t, errHook.saw(kerr.UnknownTopicOrPartition))
		env.update(func() { stub.log = append(stub.log, batchtest.Data(5, 9)); stub.lso, stub.hw = 10, 10 })
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, time.Minute)
		require.Equal(t, 1, errHook.count())
	})
}
