package fetchtest

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Older request versions have no isolation level, so a broker would return
// records of open and aborted transactions (KIP-98).
func TestVersionsWithoutIsolationLevelAreRejected(t *testing.T) {
	tests := []struct {
		name  string
		key   kmsg.Key
		max   int16
		start kgo.Offset
		need  int16
	}{
		{"Fetch", kmsg.Fetch, 3, kgo.NewOffset().At(0), 4},
		{"ListOffsets", kmsg.ListOffsets, 1, kgo.NewOffset().AtEnd(), 2},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 4))
				rctest.StubAPIVersions(env, map[kmsg.Key][2]int16{test.key: {0, test.max}})
				c := env.Consumer(rctest.StartFrom(test.start))
				for range 3 {
					e := rctest.PollError(t, c)
					var version *rcconsumer.VersionError
					require.ErrorAs(t, e.Err, &version)
					require.Equal(t, rcconsumer.VersionError{Request: test.name, Got: test.max, Need: test.need}, *version)
					require.Equal(t, rctest.Topic, e.Topic)
				}
				require.Less(t, env.FetchesDuring(10*time.Second), 10)
				require.LessOrEqual(t, rctest.Position(c).Next, int64(0))
			})
		})
	}
}

// Fetch v13 and later identify topics only by ID (KIP-516). Metadata returns
// topic IDs from v10.
func TestTopicsWithoutIDAreFetchedByName(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		rctest.StubAPIVersions(env, map[kmsg.Key][2]int16{kmsg.Metadata: {0, 9}})
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.Lock()
		defer env.Unlock()
		for _, f := range env.Fetches {
			require.Equal(t, int16(12), f.Req.Version)
		}
	})
}

// Without a fetch session (KIP-227), even an empty response carries the LSO.
func TestFetchRequestDefaults(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9)).MaxBatches = 1
		c := env.Consumer(rctest.StartAt(0))
		rctest.ReadOffsets(t, c, 10)
		rctest.Eventually(t, "the next fetch", func() bool { return env.FetchCount() > 2 })
		env.Lock()
		defer env.Unlock()
		for _, f := range env.Fetches {
			require.Equal(t, int8(1), f.Req.IsolationLevel)
			require.Equal(t, int32(-1), f.Req.SessionEpoch)
			require.Equal(t, int32(-1), f.Req.ReplicaID)
		}
		// The first request is a short poll if the assignment overtook it.
		require.Equal(t, int32(500), env.Fetches[2].Req.MaxWaitMillis)
	})
}

func TestPreferLagFnOrdersTheRequest(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		env.Stub(0, rctest.SingleRecordBatches(0, 9)...).MaxBatches = 1
		env.Stub(2, rctest.SingleRecordBatches(0, 99)...).MaxBatches = 1
		var sawLag atomic.Bool
		prefer := func(lag map[string]map[int32]int64, _ []string, _ map[string][]int32) ([]string, map[string][]int32) {
			sawLag.CompareAndSwap(false, lag[rctest.Topic][2] == 99)
			return []string{"unknown", rctest.Topic}, map[string][]int32{rctest.Topic: {7, 2, 2}}
		}
		c := start(kgo.ConsumePreferringLagFn(prefer), kgo.DisableFetchSessions(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: rctest.Exactly(0), 2: rctest.Exactly(0)}}))
		rctest.CollectRecords(t, c, 110)
		require.True(t, sawLag.Load())
		env.Locked(func() {
			for _, f := range env.Fetches[len(env.Fetches)-5:] {
				ps := f.Req.Topics[0].Partitions
				require.Len(t, ps, 2)
				require.EqualValues(t, 2, ps[0].Partition)
			}
		})
	})
}

func TestUpdateFetchMaxBytes(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumePartitions(rctest.Partition0At(rctest.Exactly(4))), kgo.FetchMaxBytes(5000), kgo.FetchMaxPartitionBytes(4000), kgo.DisableFetchSessions())
		sizes := func() [2]int32 {
			env.Lock()
			defer env.Unlock()
			if len(env.Fetches) == 0 || len(env.Fetches[len(env.Fetches)-1].Req.Topics) == 0 {
				return [2]int32{}
			}
			req := env.Fetches[len(env.Fetches)-1].Req
			return [2]int32{req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes}
		}
		rctest.Eventually(t, "the configured sizes", func() bool { return sizes() == [2]int32{5000, 4000} })
		c.UpdateFetchMaxBytes(700, 600)
		env.ProduceLabelled(rctest.Topic, 0, 4, 6)
		require.Equal(t, []string{"t/0/4", "t/0/5"}, rctest.Drain(c))
		rctest.Eventually(t, "the new sizes", func() bool { return sizes() == [2]int32{700, 600} })
	})
}

func TestNonPositiveFetchSizesAreClampedToOne(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
		c := env.Consumer()
		c.UpdateFetchMaxBytes(0, -5)
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0)))
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		env.Locked(func() {
			for _, f := range env.Fetches {
				require.Equal(t, int32(1), f.Req.MaxBytes)
				require.Equal(t, int32(1), f.Req.Topics[0].Partitions[0].PartitionMaxBytes)
			}
		})
	})
}

func TestRaisedFetchLimitsApplyImmediately(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.SingleRecordBatches(0, 99)...).MaxBatches = 1
		c := env.Consumer(rctest.StartAt(0), kgo.FetchMaxPartitionBytes(1))
		time.Sleep(time.Minute)
		require.Less(t, c.BufferedFetchRecords(), int64(5), "the application is not polling")
		c.UpdateFetchMaxBytes(1<<20, 1<<20)
		rctest.Eventually(t, "the remaining records", func() bool { return c.BufferedFetchRecords() == 100 })
	})
}
