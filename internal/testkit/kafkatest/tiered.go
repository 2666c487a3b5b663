package kafkatest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// SlowRemoteRead is a remote read time above remote.fetch.max.wait.ms.
const SlowRemoteRead = 700 * time.Millisecond

// Tiered returns a private broker with tiered storage and a remote fetch quota
// of 1 MiB/s, or skips the test as [Real] does.
func Tiered(t testing.TB) *Cluster {
	t.Helper()
	return Real(t, Config{Private: true, TieredStorage: true, Settings: map[string]string{
		"remote.log.manager.fetch.max.bytes.per.second": "1048576",
		// The default of 11 one-second samples allows a burst of 10 MiB.
		"remote.log.manager.fetch.quota.window.num": "2",
	}})
}

// TieredTopic creates a topic on a [Tiered] cluster, writes transactions of 100
// records (100 kB) to every partition, aborts every third, and waits until all
// records are in remote storage only. It returns the offsets of the committed
// records by partition.
func (c *Cluster) TieredTopic(t testing.TB, partitions int32, transactions int) (topic string, committed map[int32][]int64) {
	t.Helper()
	const records = 100
	topic = c.Topic(t, TopicConfig{Partitions: partitions, Config: map[string]string{
		"remote.storage.enable": "true", "local.retention.ms": "500", "segment.bytes": "1048576",
	}})
	batch := Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, records)...)
	producer := c.Producer(t, ProducerConfig{TransactionalID: Name(t)})
	committed = make(map[int32][]int64)
	for i := range transactions {
		commit := i%3 != 1
		for p := range partitions {
			base := producer.Produce(t, topic, p, batch)
			for o := base; commit && o < base+records; o++ {
				committed[p] = append(committed[p], o)
			}
		}
		if commit {
			producer.Commit(t)
		} else {
			producer.Abort(t)
		}
	}
	for p, end := range c.WaitEndOffsets(t, topic, partitions) {
		c.WaitTiered(t, topic, p, end)
	}
	return topic, committed
}

// WaitTiered waits until the records below an offset are in remote storage only.
func (c *Cluster) WaitTiered(t testing.TB, topic string, partition int32, end int64) {
	t.Helper()
	Wait(t, fmt.Sprintf("local log start %d of %s/%d", end, topic, partition), func(ctx context.Context) (string, bool) {
		start, err := partitionOffset(topic, partition)(c.admin.ListLocalLogStartOffsets(ctx, topic))
		return fmt.Sprintf("got %d, error %v", start, err), err == nil && start >= end
	})
}

// RequireKgoReads checks that plain kgo at read_committed returns exactly these
// offsets from the start of a topic. It is the control for a consumer under test.
func (c *Cluster) RequireKgoReads(t testing.TB, topic string, want map[int32][]int64) {
	t.Helper()
	client := c.Client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	got := make(map[int32][]int64)
	for p := range want {
		for len(got[p]) < len(want[p]) {
			fetches := client.PollFetches(ctx)
			require.NoError(t, fetches.Err(), "kgo has read %d records of partition %d", len(got[p]), p)
			fetches.EachRecord(func(r *kgo.Record) { got[r.Partition] = append(got[r.Partition], r.Offset) })
		}
	}
	require.Equal(t, want, got, "offsets that kgo read")
}
