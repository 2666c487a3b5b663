package outbox

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/tracker"
)

func TestIdlePartitionsKeepLittleStorage(t *testing.T) {
	const partitions, each = 1000, 200
	unlimited := tracker.Amount{Records: 1 << 30, Bytes: 1 << 40}
	jobs := tracker.New(tracker.Config{Concurrency: 1, BatchSize: 1, Order: tracker.Unordered, MaxUnfinished: unlimited, MaxUncommitted: unlimited})
	o := New(jobs)
	for id := range int32(partitions) {
		records := make([]*kgo.Record, each)
		for i := range records {
			records[i] = &kgo.Record{Offset: int64(i)}
		}
		p := jobs.Assign(tracker.Key{Partition: id})
		o.Add(p, records)
		jobs.Add(p, records, nil, 0)
	}
	for range partitions * each {
		j := jobs.Start(nil, 0)[0]
		o.Finish(j, Outputs{})
		jobs.Finish(j, tracker.Succeeded, 0)
	}
	prefixes, _ := o.Take(1)
	require.Len(t, prefixes, partitions)
	o.Settle(prefixes)

	for _, q := range o.queues {
		require.Nil(t, q.inputs)
	}
	kept := len(o.free.slices)
	require.InDelta(t, maxFreeInputs/each, kept, maxFreeInputs/each/2)
	o.Add(jobs.Partition(tracker.Key{}), []*kgo.Record{{}})
	require.Len(t, o.free.slices, kept-1, "a busy partition reuses it")
}
