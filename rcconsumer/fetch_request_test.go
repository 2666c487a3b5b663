package rcconsumer_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// stubAPIVersions makes ApiVersions advertise the given version ranges. The
// other APIs that a consumer needs keep ranges that kfake supports.
func stubAPIVersions(env *testEnv, ranges map[kmsg.Key][2]int16) {
	known := map[kmsg.Key][2]int16{
		kmsg.Fetch: {4, 18}, kmsg.ListOffsets: {0, 10}, kmsg.Metadata: {0, 12}, kmsg.ApiVersions: {0, 4},
		kmsg.OffsetForLeaderEpoch: {3, 4},
	}
	env.ControlKey(int16(kmsg.ApiVersions), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		resp := kreq.ResponseKind().(*kmsg.ApiVersionsResponse)
		for k, r := range known {
			if override, ok := ranges[k]; ok {
				r = override
			}
			key := kmsg.NewApiVersionsResponseApiKey()
			key.ApiKey, key.MinVersion, key.MaxVersion = int16(k), r[0], r[1]
			resp.ApiKeys = append(resp.ApiKeys, key)
		}
		return resp, nil, true
	})
}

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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 4))
				stubAPIVersions(env, map[kmsg.Key][2]int16{test.key: {0, test.max}})
				c := env.consumer(startFrom(test.start))
				for range 3 {
					e := pollError(t, c)
					var version *rcconsumer.VersionError
					require.ErrorAs(t, e.Err, &version)
					require.Equal(t, rcconsumer.VersionError{Request: test.name, Got: test.max, Need: test.need}, *version)
					require.Equal(t, topic, e.Topic)
				}
				require.Less(t, env.fetchesDuring(10*time.Second), 10)
				require.LessOrEqual(t, position(c).Next, int64(0))
			})
		})
	}
}

// Fetch v13 and later identify topics only by ID (KIP-516). Metadata returns
// topic IDs from v10.
func TestTopicsWithoutIDAreFetchedByName(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		stubAPIVersions(env, map[kmsg.Key][2]int16{kmsg.Metadata: {0, 9}})
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.Lock()
		defer env.Unlock()
		for _, f := range env.fetches {
			require.Equal(t, int16(12), f.req.Version)
		}
	})
}

// Without a fetch session (KIP-227), even an empty response carries the LSO.
func TestFetchRequestDefaults(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9)).maxBatches = 1
		c := env.consumer(startAt(0))
		readOffsets(t, c, 10)
		eventually(t, "the next fetch", func() bool { return env.fetchCount() > 2 })
		env.Lock()
		defer env.Unlock()
		for _, f := range env.fetches {
			require.Equal(t, int8(1), f.req.IsolationLevel)
			require.Equal(t, int32(-1), f.req.SessionEpoch)
			require.Equal(t, int32(-1), f.req.ReplicaID)
			require.Equal(t, int32(500), f.req.MaxWaitMillis)
		}
	})
}

func TestPreferLagFnOrdersTheRequest(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		env.stub(0, singleRecordBatches(0, 9)...).maxBatches = 1
		env.stub(2, singleRecordBatches(0, 99)...).maxBatches = 1
		var sawLag atomic.Bool
		prefer := func(lag map[string]map[int32]int64, _ []string, _ map[string][]int32) ([]string, map[string][]int32) {
			sawLag.CompareAndSwap(false, lag[topic][2] == 99)
			return []string{"unknown", topic}, map[string][]int32{topic: {7, 2, 2}}
		}
		c := start(kgo.ConsumePreferringLagFn(prefer), kgo.DisableFetchSessions(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: exactly(0), 2: exactly(0)}}))
		collectRecords(t, c, 110)
		require.True(t, sawLag.Load())
		env.locked(func() {
			for _, f := range env.fetches[len(env.fetches)-5:] {
				ps := f.req.Topics[0].Partitions
				require.Len(t, ps, 2)
				require.EqualValues(t, 2, ps[0].Partition)
			}
		})
	})
}

func TestUpdateFetchMaxBytes(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumePartitions(partition0At(exactly(4))), kgo.FetchMaxBytes(5000), kgo.FetchMaxPartitionBytes(4000), kgo.DisableFetchSessions())
		sizes := func() [2]int32 {
			env.Lock()
			defer env.Unlock()
			if len(env.fetches) == 0 || len(env.fetches[len(env.fetches)-1].req.Topics) == 0 {
				return [2]int32{}
			}
			req := env.fetches[len(env.fetches)-1].req
			return [2]int32{req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes}
		}
		eventually(t, "the configured sizes", func() bool { return sizes() == [2]int32{5000, 4000} })
		c.UpdateFetchMaxBytes(700, 600)
		env.produceLabelled(topic, 0, 4, 6)
		require.Equal(t, []string{"t/0/4", "t/0/5"}, drain(c))
		eventually(t, "the new sizes", func() bool { return sizes() == [2]int32{700, 600} })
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
