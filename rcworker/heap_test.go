package rcworker_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

var heapBacklog = flag.Int("heap-backlog", 0, "megabytes that the heap test writes; 0 lets the tier choose")

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// It is not parallel, because it measures the whole process. kfake's log would be on the same heap.
func TestRealHeapBehindAStuckKey(t *testing.T) {
	const (
		partitions, batchRecords, recordBytes = 24, 100, 10_000
		bufferBytes, maxUnfinished            = 64 << 20, 32 << 20
		responseBytes                         = partitions << 20
	)
	c := kafkatest.Real(t, kafkatest.Config{})
	f, topic := &fixture{c, t}, c.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	batches := cmp.Or(*heapBacklog, kafkatest.ByTier(240, 240, 480)) / partitions
	for p := range int32(partitions) {
		batch := keyedRecords(batchRecords, batchRecords, fmt.Sprint("stuck", p))
		for i := range batch.Records {
			batch.Records[i].Value = make([]byte, recordBytes)
		}
		for range batches {
			c.Produce(t, topic, p, batch)
		}
	}
	for name, handle := range map[string]func(context.Context, *kgo.Record) error{
		"fails": failAt("stuck0"), "hangs": slowAt("stuck0", time.Hour), "isolated": failAt("stuck0"),
	} {
		before := liveHeap()
		m := f.start(rcworker.Config{
			IsolateKeys: name == "isolated",
			Handle:      handle, Concurrency: 64, Retries: math.MaxInt, DrainTimeout: 2 * time.Second, MaxUnfinished: rcworker.Limit{Bytes: maxUnfinished},
		}, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic+name), rcconsumer.BufferBytes(bufferBytes))
		var most int64
		kafkatest.WaitWithTimeout(t, 5*time.Minute, "the other keys", func(context.Context) (string, bool) {
			most = max(most, liveHeap()-before)
			s := m.Stats()
			return fmt.Sprintf("%+v", s), s.Handled == int64(batches*(partitions*batchRecords-1))
		})
		t.Logf("a key %s: at most %d MiB, and %d MiB at the end", name, most>>20, (liveHeap()-before)>>20)
		require.Less(t, most, int64(bufferBytes+maxUnfinished+2*responseBytes))
		require.Equal(t, name != "isolated", errors.Is(m.stop(), rcworker.ErrDrainTimeout))
	}

	// Small records without keys all wait in one queue of each partition.
	keyless := c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
	for i := range int32(100) {
		c.Produce(t, keyless, i%2, kafkatest.Values(slices.Repeat([]string{strings.Repeat("v", 100)}, 5000)...))
	}
	before := liveHeap()
	m := f.start(rcworker.Config{Handle: failAt(""), Concurrency: 64, Retries: math.MaxInt, IsolateKeys: true},
		kgo.ConsumeTopics(keyless), kgo.ConsumerGroup(keyless), rcconsumer.BufferBytes(bufferBytes))
	f.await("the limit", func() bool { return strings.Contains(m.log.String(), "limit=MaxUnfinished") })
	held := liveHeap() - before
	t.Logf("no keys: %d MiB for %+v", held>>20, m.Stats().Unfinished)
	require.Less(t, held, int64(bufferBytes+maxUnfinished))
	require.NoError(t, m.stop())
}
