package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Sources: Kafka's FetcherTest testFetchedRecordsAfterSeek and
// testFetchDiscardedAfterPausedPartitionResumedAndSoughtToNewOffset,
// confluentinc/librdkafka#3471.
func TestSeekDiscardsInFlightResponse(t *testing.T) {
	pause := func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic) }
	resume := func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(topic) }
	forward := func(c *rcconsumer.Consumer) { seek(c, 5) }
	tests := []struct {
		name  string
		start int64
		do    []func(*rcconsumer.Consumer)
		want  []int64
	}{
		{"seek back", 5, []func(*rcconsumer.Consumer){func(c *rcconsumer.Consumer) { seek(c, 0) }}, offsetRange(0, 9)},
		{"seek", 0, []func(*rcconsumer.Consumer){forward}, offsetRange(5, 9)},
		{"pause, seek, resume", 0, []func(*rcconsumer.Consumer){pause, forward, resume}, offsetRange(5, 9)},
		{"seek, pause, resume", 0, []func(*rcconsumer.Consumer){forward, pause, resume}, offsetRange(5, 9)},
		{"pause, resume", 0, []func(*rcconsumer.Consumer){pause, resume}, offsetRange(0, 9)},
		{"back and forth", 0, []func(*rcconsumer.Consumer){forward, func(c *rcconsumer.Consumer) { seek(c, 0) }}, offsetRange(0, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				stub.hw = 10
				c := env.consumer(startAt(test.start))
				eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.update(func() { stub.log, stub.lso = singleRecordBatches(0, 9), 10 })
				require.Equal(t, test.want, readOffsets(t, c, len(test.want)))
				requireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int64(10), position(c).Next)
			})
		})
	}
}

// Source: Kafka's FetcherTest testStaleOutOfRangeError.
func TestSeekDiscardsInFlightError(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.OffsetOutOfRange, kerr.TopicAuthorizationFailed, kerr.CorruptMessage} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 9))
				var resets resetHook
				c := env.consumer(startAt(10), rcconsumer.WithHooks(&resets))
				eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
				seek(c, 5)
				env.update(func() {
					stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
						if pf.offset == 10 && pf.nth == 0 {
							return errorPartition(code)
						}
						return nil
					}
				})
				require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
				require.Empty(t, resets.all())
			})
		})
	}
}

// Source: twmb/franz-go source_sweep_test.go.
func TestDuplicatePartitionInResponseIsIgnored(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
		stub.maxBatches = 1
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			ps := &resp.Topics[0].Partitions
			again := (*ps)[0]
			again.RecordBatches = append(again.RecordBatches, batchtest.Data(5, 9).Bytes()...)
			*ps = append(*ps, (*ps)[0], again)
			resp.Topics = append(resp.Topics, resp.Topics[0])
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		requireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(10), c.Stats()[topic][0].DeliveredRecords)
	})
}

// Source: platformatic/kafka#321.
func TestUnrequestedPartitionIsIgnored(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			st := &resp.Topics[0]
			unrequested := *batchtest.Log{batchtest.Data(0, 99)}.Partition(nil)
			unrequested.Partition = 1
			st.Partitions = append(st.Partitions, unrequested)
			unrequested.Partition = -5
			st.Partitions = append(st.Partitions, unrequested)
			other := *st
			other.TopicID[0] ^= 1
			resp.Topics = append([]kmsg.FetchResponseTopic{other}, resp.Topics...)
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, 5*time.Second)
		_, ok := c.Position(topic, 1)
		require.False(t, ok)
		require.Len(t, c.Stats()[topic], 1)
	})
}

// Outside a fetch session, an omitted partition implies nothing about its log.
func TestOmittedPartitionIsFetchedAgain(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		left := 3
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if left--; left >= 0 {
				resp.Topics = nil
			}
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

// The consumer probes a possible compacted tail with a single-partition Fetch. A
// broker that omits the partition from that response must not starve the other
// partitions.
func TestOmittedPartitionDoesNotBlockOthers(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return emptyPartition(5, 5) })
		env.stub(1)
		env.editFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if len(req.Topics[0].Partitions) == 1 && req.Topics[0].Partitions[0].Partition == 0 {
				resp.Topics = nil
			}
		}
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		time.Sleep(10 * time.Second)
		env.stub(1, batchtest.Data(0, 4))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

// stubAPIVersions makes ApiVersions advertise the given version ranges. The
// other APIs that a consumer needs keep ranges that kfake supports.
func (env *testEnv) stubAPIVersions(ranges map[kmsg.Key][2]int16) {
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
				env.stubAPIVersions(map[kmsg.Key][2]int16{test.key: {0, test.max}})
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
		env.stubAPIVersions(map[kmsg.Key][2]int16{kmsg.Metadata: {0, 9}})
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.mu.Lock()
		defer env.mu.Unlock()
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
		env.mu.Lock()
		defer env.mu.Unlock()
		for _, f := range env.fetches {
			require.Equal(t, int8(1), f.req.IsolationLevel)
			require.Equal(t, int32(-1), f.req.SessionEpoch)
			require.Equal(t, int32(-1), f.req.ReplicaID)
			require.Equal(t, int32(500), f.req.MaxWaitMillis)
		}
	})
}
