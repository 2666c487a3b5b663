package bench

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rctable"
)

// lookup is a loaded copy of a topic.
type lookup struct {
	get   func(key string) bool
	close func()
}

// loadByKgo is the loop that a program would write by hand. It knows the number of records, and follows no later ones.
func loadByKgo(b *testing.B, opts []kgo.Opt, topic string, records int) lookup {
	client, err := kgo.NewClient(append(opts, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	require.NoError(b, err)
	defer client.Close()
	var mu sync.RWMutex
	values := make(map[string]string)
	for read := 0; read < records; {
		fetches := client.PollFetches(b.Context())
		require.NoError(b, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			mu.Lock()
			defer mu.Unlock()
			values[string(r.Key)] = string(r.Value)
			read++
		})
	}
	return lookup{close: func() {}, get: func(key string) bool {
		mu.RLock()
		defer mu.RUnlock()
		_, found := values[key]
		return found
	}}
}

func loadTable(b *testing.B, opts []kgo.Opt, topic string, _ int) lookup {
	table, err := rctable.Open(b.Context(), topic, func(r *kgo.Record) (string, error) { return string(r.Value), nil }, opts...)
	require.NoError(b, err)
	return lookup{close: table.Close, get: func(key string) bool {
		_, found, _ := table.Get(key)
		return found
	}}
}

func liveHeap() float64 {
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// BenchmarkTable compares rctable with a loop of kgo into a map, on a real broker: the CPU time of a load, the memory
// afterwards, and the CPU time of a lookup. Each key has one record of 100 B.
func BenchmarkTable(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	for _, count := range []int{10_000, 1_000_000} {
		topic, keys := c.Topic(b, kafkatest.TopicConfig{Partitions: 6, Config: map[string]string{"cleanup.policy": "compact"}}), make([]string, count)
		producer, random := c.Client(b, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchMaxBytes(100_000)), rand.New(rand.NewPCG(1, 2))
		for i := range keys {
			keys[i] = fmt.Sprintf("article-%08d", i)
			producer.Produce(b.Context(), &kgo.Record{Key: []byte(keys[i]), Value: dataset.Value(random, 100)}, func(_ *kgo.Record, err error) { assert.NoError(b, err) })
		}
		require.NoError(b, producer.Flush(b.Context()))
		producer.Close()

		type load = func() lookup
		compare := func(name, unit string, measure func(load) float64) {
			b.Run(fmt.Sprintf("%d/%s", count, name), func(b *testing.B) {
				compareRounds(b, unit,
					contender{"kgo", func() float64 { return measure(func() lookup { return loadByKgo(b, c.Options(), topic, count) }) }},
					contender{"rctable", func() float64 { return measure(func() lookup { return loadTable(b, c.Options(), topic, count) }) }},
				)
			})
		}
		compare("load", "cpu-ms", func(load load) float64 {
			runtime.GC()
			began := usage.CPU()
			defer load().close()
			return (usage.CPU() - began).Seconds() * 1e3
		})
		compare("memory", "B/key", func(load load) float64 {
			before := liveHeap()
			loaded := load()
			defer runtime.KeepAlive(loaded)
			defer loaded.close()
			return (liveHeap() - before) / float64(count)
		})
		compare("get", "ns", func(load load) float64 {
			const lookups = 1_000_000
			loaded := load()
			defer loaded.close()
			runtime.GC()
			began, found := usage.CPU(), 0
			for range lookups {
				if loaded.get(keys[random.IntN(count)]) {
					found++
				}
			}
			require.Equal(b, lookups, found)
			return float64(usage.CPU()-began) / lookups
		})
	}
}
