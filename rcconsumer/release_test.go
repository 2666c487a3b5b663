package rcconsumer_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// remove unassigns partition 0 of [topic].
func remove(c directClient) { c.RemoveConsumePartitions(map[string][]int32{topic: {0}}) }

// purge stops consuming [topic].
func purge(c directClient) { c.PurgeTopicsFromConsuming(topic) }

// addAt returns a function that assigns partition 0 of [topic] at offset.
func addAt(offset int64) func(directClient) {
	return func(c directClient) { c.AddConsumePartitions(partition0At(exactly(offset))) }
}

// requireUnassigned requires that c has no partitions or buffered data, and
// sends no fetches.
func (env *testEnv) requireUnassigned(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	requireEmptyPoll(t, c, 5*time.Second)
	require.Zero(t, env.fetchesDuring(10*time.Second), "fetches")
	require.Empty(t, c.Positions())
	require.Zero(t, c.BufferedFetchBytes())
}

func TestRemovePartitionDiscardsInFlightResponse(t *testing.T) {
	tests := []struct {
		name string
		do   []func(directClient)
		want []int64
	}{
		{"removed", []func(directClient){remove}, nil},
		{"purged", []func(directClient){purge}, nil},
		{"removed and added", []func(directClient){remove, addAt(5)}, offsetRange(5, 9)},
		{"purged and added", []func(directClient){purge, addAt(7)}, offsetRange(7, 9)},
		{"added twice", []func(directClient){remove, addAt(5), remove, addAt(3)}, offsetRange(3, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				stub.hw = 10
				c := env.consumer(startAt(0))
				eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.update(func() { stub.log, stub.lso = singleRecordBatches(0, 9), 10 })
				if test.want == nil {
					time.Sleep(time.Second) // let the response arrive
					env.requireUnassigned(t, c)
					return
				}
				require.Equal(t, test.want, readOffsets(t, c, len(test.want)))
				requireEmptyPoll(t, c, 5*time.Second)
			})
		})
	}
}

func TestRemovePartitionDiscardsBufferedData(t *testing.T) {
	tests := map[string]batchtest.Entry{
		"records": batchtest.Data(5, 9),
		"error":   batchtest.Data(5, 9).Flip(70),
	}
	for name, last := range tests {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4), last)
				c := env.consumer(startAt(0))
				eventually(t, "the fetch", func() bool { return position(c).LastStableOffset == 10 })
				require.Equal(t, offsetRange(0, 1), offsets(c.PollRecords(t.Context(), 2)), "the first batch is partly consumed")
				remove(c)
				require.Empty(t, c.PollFetches(noWait))
				env.requireUnassigned(t, c)
				env.update(func() { stub.log = batchtest.Log{batchtest.Data(0, 9)} })
				c.AddConsumePartitions(partition0At(exactly(1)))
				require.Equal(t, offsetRange(1, 9), readOffsets(t, c, 9))
				require.Equal(t, int64(9), c.Stats()[topic][0].DeliveredRecords, "statistics must restart at zero")
			})
		})
	}
}

func TestRemovePartitionKeepsFetchingOthers(t *testing.T) {
	withEnv(t, 2, 4, func(t *testing.T, env *testEnv) {
		for p := range int32(4) {
			env.stub(p, batchtest.Data(0, 9))
		}
		c := env.consumer(firstPartitions(4), kgo.FetchMaxWait(time.Second))
		require.Len(t, read(t, c, 40), 40)
		c.RemoveConsumePartitions(map[string][]int32{topic: {0, 2}}) // all partitions of broker 0
		time.Sleep(5 * time.Second)
		before := env.fetchCount()
		time.Sleep(10 * time.Second)
		env.locked(func() {
			require.Greater(t, len(env.fetches), before)
			for _, f := range env.fetches[before:] {
				require.Equal(t, int32(1), f.node)
			}
		})
		_, ok := c.Position(topic, 0)
		require.False(t, ok)
		require.Len(t, c.Positions()[topic], 2)
	})
}

// The twmb/franz-go README recommends purging and re-adding a recreated topic.
func TestPurgeAndAddConsumesRecreatedTopic(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics("other"))
		require.Len(t, drain(c), 8)
		require.NoError(t, env.DeleteTopic("other"))
		c.PurgeTopicsFromClient("other")
		require.NoError(t, env.CreateTopic("other", 1, nil))
		env.produceLabelled("other", 0, 0, 2)
		c.AddConsumeTopics("other")
		require.Equal(t, []string{"other/0/0", "other/0/1"}, drain(c))
	})
}

// A hook that seeks or removes its partition must not cause a deadlock or the
// delivery of discarded records.
func TestHooksCanChangeAssignment(t *testing.T) {
	changes := map[string]func(*rcconsumer.Consumer){
		"seek":   func(c *rcconsumer.Consumer) { seek(c, 2) },
		"pause":  func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic); c.ResumeFetchTopics(topic) },
		"remove": func(c *rcconsumer.Consumer) { remove(c); addAt(2)(c) },
		"purge":  func(c *rcconsumer.Consumer) { purge(c); addAt(2)(c) },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1), batchtest.Data(6, 9)).aborted = batchtest.Aborted(1, 0)
				hook := &mutatingHook{change: change}
				c := env.consumer(kgo.WithHooks(hook))
				hook.consumer.Store(c)
				c.AddConsumePartitions(partition0At(exactly(0)))
				require.Equal(t, offsetRange(6, 9), readOffsets(t, c, 4))
				requireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int32(3), hook.changed.Load())
			})
		})
	}
}

// mutatingHook calls change on the first call of each hook method.
type mutatingHook struct {
	consumer atomic.Pointer[rcconsumer.Consumer]
	change   func(*rcconsumer.Consumer)
	changed  atomic.Int32
	once     [3]sync.Once
}

func (m *mutatingHook) mutate(i int) {
	m.once[i].Do(func() {
		m.changed.Add(1)
		m.change(m.consumer.Load())
	})
}

func (m *mutatingHook) OnAbortedBatch(string, int32, rcconsumer.BatchInfo) { m.mutate(0) }
func (m *mutatingHook) OnFetchRecordBuffered(*kgo.Record)                  { m.mutate(1) }
func (m *mutatingHook) OnFetchBatchRead(kgo.BrokerMetadata, string, int32, kgo.FetchBatchMetrics) {
	m.mutate(2)
}
