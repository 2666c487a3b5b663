package rcconsumer_test

import (
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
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

// metadataResponse builds a response for [topic] with one {leader, leader epoch}
// pair per partition. It omits the topic if leaders is empty.
func (env *testEnv) metadataResponse(kreq kmsg.Request, id [16]byte, leaders ...[2]int32) *kmsg.MetadataResponse {
	resp := kreq.ResponseKind().(*kmsg.MetadataResponse)
	resp.ClusterID = kmsg.StringPtr("kfake")
	for i, addr := range env.ListenAddrs() {
		host, port, _ := net.SplitHostPort(addr)
		b := kmsg.NewMetadataResponseBroker()
		n, _ := strconv.Atoi(port)
		b.NodeID, b.Host, b.Port = int32(i), host, int32(n)
		resp.Brokers = append(resp.Brokers, b)
	}
	if len(leaders) == 0 {
		return resp
	}
	t := kmsg.NewMetadataResponseTopic()
	t.Topic, t.TopicID = kmsg.StringPtr(topic), id
	for i, l := range leaders {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition, p.Leader, p.LeaderEpoch = int32(i), l[0], l[1]
		if l[0] < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		t.Partitions = append(t.Partitions, p)
	}
	resp.Topics = append(resp.Topics, t)
	return resp
}

// stubMetadata handles all Metadata requests with fn. nth is the number of
// earlier requests.
func (env *testEnv) stubMetadata(fn func(kreq *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse) {
	var nth atomic.Int32
	env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		return fn(kreq.(*kmsg.MetadataRequest), int(nth.Add(1)-1)), nil, true
	})
}

// firstPartitions assigns the first n partitions of [topic] at offset 0.
func firstPartitions(n int32) kgo.Opt {
	from := make(map[int32]kgo.Offset)
	for i := range n {
		from[i] = kgo.NewOffset().At(0)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
}

var fastMetadata = []kgo.Opt{kgo.MetadataMaxAge(2 * time.Second), kgo.MetadataMinAge(time.Second)}

// A broker that has just started may briefly omit a topic. Source:
// kgo.ConsiderMissingTopicDeletedAfter.
func TestBrieflyMissingRegexTopicKeepsPosition(t *testing.T) {
	for name, start := range map[string]kgo.Offset{"start": kgo.NewOffset().AtStart(), "end": kgo.NewOffset().AtEnd()} {
		t.Run(name, func(t *testing.T) { testBrieflyMissingTopic(t, start) })
	}
}

func testBrieflyMissingTopic(t *testing.T, start kgo.Offset) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 2))
		var drop atomic.Int32
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if req.Topics == nil && drop.Add(-1) >= 0 {
				return env.metadataResponse(req, env.topicID)
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
		})
		c := env.consumer(append(fastMetadata, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), kgo.ConsumeStartOffset(start))...)
		if start == kgo.NewOffset().AtStart() {
			require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		} else {
			eventually(t, "the start offset", func() bool { return position(c).Next == 3 })
		}
		drop.Store(2)
		eventually(t, "a response without the topic", func() bool { return drop.Load() < 0 })
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5)}, 6, 6 })
		require.Equal(t, offsetRange(3, 5), readOffsets(t, c, 3))
		requireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestMissingRegexTopicIsEventuallyRemoved(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 2))
		var missing atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if missing.Load() {
				return env.metadataResponse(req, env.topicID)
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
		})
		c := env.consumer(append(fastMetadata, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), kgo.ConsiderMissingTopicDeletedAfter(10*time.Second))...)
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		missing.Store(true)
		eventually(t, "the topic to be removed", func() bool { return len(c.Positions()) == 0 })
	})
}

func TestPreviousTopicIDIsNotTreatedAsRecreation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 2))
		old := env.topicID
		env.update(func() { env.topicID[3] ^= 0x55 })
		var state, stale atomic.Int32 // state 0: old ID, 1: new ID, 2: old once more
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			switch state.Load() {
			case 0:
				return env.metadataResponse(req, old, [2]int32{0, 0})
			case 2:
				stale.Add(1)
				return env.metadataResponse(req, old, [2]int32{0, 0})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 0})
		})
		var hook resetHook
		c := env.consumer(append(fastMetadata, startAt(0), rcconsumer.WithHooks(&hook))...)
		eventually(t, "the old topic", func() bool { return env.fetchCount() > 0 })
		state.Store(1)
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		require.Len(t, hook.all(), 1)
		state.Store(2)
		eventually(t, "stale Metadata responses", func() bool { return stale.Load() >= 2 })
		state.Store(1)
		requireEmptyPoll(t, c, 20*time.Second)
		require.Len(t, hook.all(), 1)
		require.Equal(t, int64(3), position(c).Next)
	})
}

// A cluster can permanently lose its leader epochs. Source: twmb/franz-go#119.
func TestPersistentlyLowerLeaderEpochIsAccepted(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		var back atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			if back.Load() {
				return env.metadataResponse(req, env.topicID, [2]int32{1, 3})
			}
			return env.metadataResponse(req, env.topicID, [2]int32{0, 7})
		})
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case !back.Load():
				return nil
			case pf.node == 0:
				return errorPartition(kerr.NotLeaderForPartition)
			case pf.epoch != 3 && pf.epoch != -1:
				return errorPartition(kerr.UnknownLeaderEpoch)
			}
			return nil
		})
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 2)}, 3, 3 })
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		back.Store(true)
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5)}, 6, 6 })
		require.Equal(t, offsetRange(3, 5), readOffsets(t, c, 3))
	}, kfake.Ports(9092, 9093))
}

func TestHangingListOffsetsDoesNotDelayOtherBrokers(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		require.NoError(t, env.MoveTopicPartition(topic, 0, 0))
		require.NoError(t, env.MoveTopicPartition(topic, 1, 1))
		env.produce(topic, 0, "a", "b", "c")
		release := make(chan struct{})
		defer close(release)
		env.ControlKey(int16(kmsg.ListOffsets), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			if env.CurrentNode() != 1 {
				return nil, nil, false
			}
			env.SleepControl(func() { <-release }) // simulates a network partition
			env.KeepControl()
			return nil, errors.New("gone"), true
		})
		began := time.Now()
		c := env.consumer(kgo.ConsumeTopics(topic))
		require.Equal(t, offsetRange(0, 2), readOffsets(t, c, 3))
		require.Less(t, time.Since(began), 3*time.Second)
	}, kfake.Ports(9092, 9093))
}

// A suspended broker accepts requests but never responds, and kgo may pick it
// several times in a row. Each such broker may add about a second.
func TestMetadataRefreshSkipsUnresponsiveBrokers(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		old := env.LeaderFor(topic, 0)
		next := (old + 1) % 3
		var suspended atomic.Bool
		env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			if env.CurrentNode() == next || !suspended.Load() {
				return nil, nil, false
			}
			env.SleepControl(func() { <-env.done })
			return nil, errors.New("test finished"), true
		})
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.node == old && suspended.Load() {
				return errorPartition(kerr.NotLeaderForPartition)
			}
			return nil
		})
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		readers := make([]*rcconsumer.Consumer, 15)
		for i := range readers {
			readers[i] = env.consumer(startAt(0))
			require.Equal(t, offsetRange(0, 4), readOffsets(t, readers[i], 5))
			for range i { // varies the position in kgo's rotation of brokers and seeds
				require.NoError(t, readers[i].Ping(t.Context()))
			}
		}
		suspended.Store(true)
		env.update(func() {
			stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}, 10, 10
		})
		require.NoError(t, env.MoveTopicPartition(topic, 0, next))
		began := time.Now()
		for _, c := range readers {
			require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		}
		require.Less(t, time.Since(began), 4*time.Second)
	})
}

func TestPauseKeepsPendingDataLossError(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		var hook resetHook
		c := env.consumer(startAt(0), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rcconsumer.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		eventually(t, "the reset", func() bool { return len(hook.all()) > 0 })
		c.PauseFetchTopics(topic)
		env.update(func() {
			stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 14)}, 15, 15
		})
		c.ResumeFetchTopics(topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, int64(5), lost.ResetTo)
		require.Equal(t, offsetRange(5, 14), readOffsets(t, c, 10))
	})
}

func TestTailProbeStopsAtEndOffset(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.nth == 0 {
				return emptyPartition(5, 5)
			}
			return emptyPartition(0, 0) // the end offset drops to the position, so there is no tail to probe
		})
		stub := env.stub(1, batchtest.Data(0, 4))
		c := env.consumer(firstPartitions(2))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.update(func() {
			stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 9)}, 10, 10
		})
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
	})
}

func TestCompactedTailIsDetectedAmongOtherPartitions(t *testing.T) {
	withEnv(t, 1, 3, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		env.stubFunc(0, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return emptyPartition(0, 0) })
		env.stubFunc(1, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return emptyPartition(5, 5) })
		env.stubFunc(2, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			p := batchtest.Log{batchtest.Data(pf.offset, pf.offset)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = pf.offset+1, pf.offset+1
			return p
		})
		env.update(func() { env.fetchDelay = 50 * time.Millisecond }) // lets the fake clock advance between fetches
		c := env.consumer(firstPartitions(3))
		eventually(t, "the compacted tail to be detected", func() bool {
			poll(c, 100*time.Millisecond)
			p, known := c.Position(topic, 1)
			return known && p.CaughtUp()
		})
	})
}

func TestRewindBeforeFirstPollUsesBufferedRecords(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 49), batchtest.Data(50, 99), batchtest.Data(100, 104))
		var hook resetHook
		c := env.consumer(startAt(100), kgo.ConsumeResetOffset(kgo.RewindOffset(0)), rcconsumer.WithHooks(&hook))
		eventually(t, "the first response", func() bool { return position(c).HighWatermark == 105 })
		env.update(func() { stub.log, stub.lso, stub.hw = stub.log[:2], 100, 100 })
		eventually(t, "the reset", func() bool { return len(hook.all()) > 0 })
		require.Equal(t, offsetRange(100, 104), readOffsets(t, c, 5))
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, int64(100), lost.ResetTo, "must rewind from the buffered records, not to the log start offset")
	})
}

func TestPausedStoppedPartitionReleasesBuffer(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.offset > 0 {
				return emptyPartition(pf.offset, pf.offset)
			}
			p := batchtest.Log{batchtest.Data(0, 0).Size(6000), batchtest.Data(1, 1).Txn(7), batchtest.Abort(2, 7)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = 3, 3
			return p
		})
		stub := env.stub(1)
		c := env.consumer(firstPartitions(2), rcconsumer.BufferBytes(6600), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		eventually(t, "the first response", func() bool { return position(c).HighWatermark == 3 })
		c.PauseFetchPartitions(map[string][]int32{topic: {0}})
		env.update(func() { stub.log, stub.hw, stub.lso = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		c.ResumeFetchPartitions(map[string][]int32{topic: {0}})
		require.Equal(t, []int64{0}, readOffsets(t, c, 1))
		var anomaly *rcconsumer.AnomalyError
		require.ErrorAs(t, pollError(t, c).Err, &anomaly)
	})
}

// partitionErrors records the latest OnFetchError error of each partition.
type partitionErrors struct {
	mu  sync.Mutex
	all map[int32]error
}

func (h *partitionErrors) OnFetchError(_ string, partition int32, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all[partition] = err
}

func (h *partitionErrors) of(partition int32) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[partition]
}

func TestLeaderlessPartitionsAreReported(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.metadataResponse(req, env.topicID, [2]int32{-1, 4})
		})
		errHook := &partitionErrors{all: make(map[int32]error)}
		c := env.consumer(rcconsumer.WithHooks(errHook), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
			topic: {0: kgo.NewOffset().At(0), 77: kgo.NewOffset().At(0)},
		}))
		eventually(t, "both partitions", func() bool { return errHook.of(0) != nil && errHook.of(77) != nil })
		require.ErrorIs(t, errHook.of(0), kerr.LeaderNotAvailable)
		require.ErrorIs(t, errHook.of(77), kerr.UnknownTopicOrPartition)
		requireEmptyPoll(t, c, 10*time.Second)
	})
}

// slowCodec delays decompression, so that responses arrive while a poll decodes.
type slowCodec struct{}

func (slowCodec) Decompress(b []byte, c kgo.CompressionCodecType) ([]byte, error) {
	time.Sleep(2 * time.Second) // fake clock
	return kgo.DefaultDecompressor().Decompress(b, c)
}

func TestPollDoesNotMixPartitionRecordsAndError(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 2).Codec(batchtest.Gzip), batchtest.Data(3, 5).Flip(30))
		stub.maxBatches = 1
		env.stub(1, batchtest.Data(0, 2).Codec(batchtest.Gzip))
		c := env.consumer(firstPartitions(2), kgo.WithDecompressor(slowCodec{}))
		for failures := 0; failures == 0; {
			for _, fetch := range poll(c, testTimeout) {
				seen := make(map[int32]int)
				for _, p := range fetch.Topics[0].Partitions {
					seen[p.Partition]++
					if p.Err != nil {
						failures++
						require.Empty(t, p.Records)
					}
				}
				for partition, n := range seen {
					require.Equal(t, 1, n, "partition %d", partition)
				}
			}
		}
	})
}

// batchReads records the metrics passed to OnFetchBatchRead.
type batchReads struct {
	mu  sync.Mutex
	all []kgo.FetchBatchMetrics
}

func (h *batchReads) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, m)
}

func TestBatchReadHookMatchesKgo(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9).Txn(1), batchtest.Abort(10, 1), batchtest.Data(11, 19).Codec(batchtest.Gzip))
		stub.aborted = batchtest.Aborted(1, 5)
		var hook batchReads
		c := env.consumer(startAt(0), kgo.WithHooks(&hook))
		require.Len(t, read(t, c, 14), 14)
		var ref []kgo.FetchBatchMetrics
		part := batchtest.Log{batchtest.Data(0, 4), batchtest.Data(11, 19).Codec(batchtest.Gzip)}.Partition(nil)
		kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: topic}, part, kgo.DefaultDecompressor(),
			func(m kgo.FetchBatchMetrics) { ref = append(ref, m) })
		require.Equal(t, ref, hook.all)
	})
}
