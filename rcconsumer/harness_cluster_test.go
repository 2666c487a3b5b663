package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// newConsumer returns a Consumer with ReturnOnProgress that is closed when the
// test ends.
func newConsumer(t *testing.T, c *kafkatest.Cluster, opts ...kgo.Opt) *rcconsumer.Consumer {
	t.Helper()
	base := []kgo.Opt{kgo.SeedBrokers(c.Addrs()...), rcconsumer.ReturnOnProgress(), kgo.MetadataMinAge(50 * time.Millisecond)}
	consumer, err := rcconsumer.New(append(base, opts...)...)
	require.NoError(t, err)
	t.Cleanup(consumer.Close)
	return consumer
}

// nameCoordinatedBy returns a group or transactional ID whose coordinator is the broker.
func nameCoordinatedBy(t *testing.T, broker int32, find func(context.Context, ...string) kadm.FindCoordinatorResponses) (name string) {
	t.Helper()
	kafkatest.Wait(t, fmt.Sprint("a name at coordinator ", broker), func(ctx context.Context) (string, bool) {
		name = kafkatest.Name(t)
		found := find(ctx, name)[name]
		return fmt.Sprint(found), found.Err == nil && found.NodeID == broker
	})
	return name
}

type logRecord struct {
	Offset int64
	Value  string // producer/transaction/index/outcome
}

// collector accumulates the records and errors that a consumer returns.
type collector struct {
	c       *rcconsumer.Consumer
	records map[string]map[int32][]logRecord
	errs    []error
	timeout time.Duration
}

func newCollector(c *rcconsumer.Consumer) *collector {
	return &collector{c: c, records: map[string]map[int32][]logRecord{}, timeout: kafkatest.Timeout}
}

// poll polls once and requires increasing offsets. It returns a context error
// and stores other errors in errs.
func (col *collector) poll(ctx context.Context, t *testing.T, maxRecords int) error {
	t.Helper()
	fetches := col.c.PollRecords(ctx, maxRecords)
	var ctxErr error
	fetches.EachError(func(_ string, partition int32, err error) {
		if partition == -1 && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			ctxErr = err
		} else {
			col.errs = append(col.errs, err)
		}
	})
	fetches.EachRecord(func(r *kgo.Record) {
		if col.records[r.Topic] == nil {
			col.records[r.Topic] = map[int32][]logRecord{}
		}
		seen := col.records[r.Topic][r.Partition]
		if n := len(seen); n > 0 {
			require.Greater(t, r.Offset, seen[n-1].Offset, "%s/%d: offsets must increase", r.Topic, r.Partition)
		}
		col.records[r.Topic][r.Partition] = append(seen, logRecord{r.Offset, string(r.Value)})
	})
	return ctxErr
}

// pollFor polls once for up to d. A timeout is not a failure.
func (col *collector) pollFor(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_ = col.poll(ctx, t, 0)
}

// pollUntil polls until done returns true.
func (col *collector) pollUntil(t *testing.T, desc string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), col.timeout)
	defer cancel()
	for !done() {
		pollCtx, stop := context.WithTimeout(ctx, time.Second) // done may become true while the poll blocks
		err := col.poll(pollCtx, t, 0)
		stop()
		if ctx.Err() != nil {
			require.NoError(t, err, "%s; positions %+v, errors %v", desc, col.c.Positions(), col.errs)
		}
	}
}

// pollTo polls until a partition's position reaches end, and returns its
// records. Poll errors fail the test.
func (col *collector) pollTo(t *testing.T, topic string, partition int32, end int64) []logRecord {
	t.Helper()
	col.pollUntil(t, fmt.Sprintf("%s/%d: position %d", topic, partition, end), func() bool {
		require.Empty(t, col.errs)
		pos, ok := col.c.Position(topic, partition)
		return ok && pos.Next >= end
	})
	return col.records[topic][partition]
}

// requireNoRecords polls for d and requires that no records or errors arrive.
func (col *collector) requireNoRecords(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	before := col.total()
	for col.poll(ctx, t, 0) == nil {
		require.Empty(t, col.errs)
		require.Equal(t, before, col.total(), "unexpected records")
	}
}

func (col *collector) total() int {
	n := 0
	for _, ps := range col.records {
		for _, lines := range ps {
			n += len(lines)
		}
	}
	return n
}
