package rctest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// NewConsumer returns a Consumer with ReturnOnProgress that is closed when the
// test ends.
func NewConsumer(t *testing.T, c *kafkatest.Cluster, opts ...kgo.Opt) *rcconsumer.Consumer {
	t.Helper()
	base := []kgo.Opt{kgo.SeedBrokers(c.Addrs()...), rcconsumer.ReturnOnProgress(), kgo.MetadataMinAge(50 * time.Millisecond)}
	consumer, err := rcconsumer.New(append(base, opts...)...)
	require.NoError(t, err)
	t.Cleanup(consumer.Close)
	return consumer
}

// NameCoordinatedBy returns a group or transactional ID whose coordinator is the broker.
func NameCoordinatedBy(t *testing.T, broker int32, find func(context.Context, ...string) kadm.FindCoordinatorResponses) (name string) {
	t.Helper()
	kafkatest.Wait(t, fmt.Sprint("a name at coordinator ", broker), func(ctx context.Context) (string, bool) {
		name = kafkatest.Name(t)
		found := find(ctx, name)[name]
		return fmt.Sprint(found), found.Err == nil && found.NodeID == broker
	})
	return name
}

// LogRecord is the offset and value of a record.
type LogRecord struct {
	Offset int64
	Value  string
}

// Collector accumulates the records and errors that a consumer returns.
type Collector struct {
	Consumer *rcconsumer.Consumer
	Records  map[string]map[int32][]LogRecord
	Errors   []error
	Timeout  time.Duration
}

// NewCollector returns a Collector for c.
func NewCollector(c *rcconsumer.Consumer) *Collector {
	return &Collector{Consumer: c, Records: map[string]map[int32][]LogRecord{}, Timeout: kafkatest.Timeout}
}

// Poll polls once and requires increasing offsets. It returns a context error
// and stores other errors in Errors.
func (col *Collector) Poll(ctx context.Context, t *testing.T, maxRecords int) error {
	t.Helper()
	fetches := col.Consumer.PollRecords(ctx, maxRecords)
	var ctxErr error
	fetches.EachError(func(_ string, partition int32, err error) {
		if partition == -1 && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			ctxErr = err
		} else {
			col.Errors = append(col.Errors, err)
		}
	})
	fetches.EachRecord(func(r *kgo.Record) {
		if col.Records[r.Topic] == nil {
			col.Records[r.Topic] = map[int32][]LogRecord{}
		}
		seen := col.Records[r.Topic][r.Partition]
		if n := len(seen); n > 0 {
			require.Greater(t, r.Offset, seen[n-1].Offset, "%s/%d: offsets must increase", r.Topic, r.Partition)
		}
		col.Records[r.Topic][r.Partition] = append(seen, LogRecord{r.Offset, string(r.Value)})
	})
	return ctxErr
}

// PollFor polls once for up to d. A timeout is not a failure.
func (col *Collector) PollFor(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_ = col.Poll(ctx, t, 0)
}

// PollUntil polls until done returns true.
func (col *Collector) PollUntil(t *testing.T, desc string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), col.Timeout)
	defer cancel()
	for !done() {
		pollCtx, stop := context.WithTimeout(ctx, time.Second) // done may become true while the poll blocks
		err := col.Poll(pollCtx, t, 0)
		stop()
		if ctx.Err() != nil {
			require.NoError(t, err, "%s; positions %+v, errors %v", desc, col.Consumer.Positions(), col.Errors)
		}
	}
}

// PollTo polls until a partition's position reaches end, and returns its
// records. Poll errors fail the test.
func (col *Collector) PollTo(t *testing.T, topic string, partition int32, end int64) []LogRecord {
	t.Helper()
	col.PollUntil(t, fmt.Sprintf("%s/%d: position %d", topic, partition, end), func() bool {
		require.Empty(t, col.Errors)
		pos, ok := col.Consumer.Position(topic, partition)
		return ok && pos.Next >= end
	})
	return col.Records[topic][partition]
}

// RequireNoRecords polls for d and requires that no records or errors arrive.
func (col *Collector) RequireNoRecords(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	before := col.Total()
	for col.Poll(ctx, t, 0) == nil {
		require.Empty(t, col.Errors)
		require.Equal(t, before, col.Total(), "unexpected records")
	}
}

// Total returns the number of records so far.
func (col *Collector) Total() int {
	n := 0
	for _, ps := range col.Records {
		for _, lines := range ps {
			n += len(lines)
		}
	}
	return n
}

// OtherTopic is the name for a second topic, which the test must create.
const OtherTopic = "other"
