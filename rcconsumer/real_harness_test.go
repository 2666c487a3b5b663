package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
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

// consumeFrom assigns one partition, starting at o.
func consumeFrom(topic string, partition int32, o kgo.Offset) kgo.Opt {
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: o}})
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

// read reads [start, end) of a partition with a new Consumer.
func (l *expectedLog) read(t *testing.T, partition int32, start, end int64, opts ...kgo.Opt) []logRecord {
	t.Helper()
	c := newConsumer(t, l.c, append([]kgo.Opt{consumeFrom(l.topic, partition, exactly(start))}, opts...)...)
	defer c.Close()
	got := newCollector(c).pollTo(t, l.topic, partition, end)
	pos, _ := c.Position(l.topic, partition)
	require.Equal(t, end, pos.Next, "position at the end")
	require.Zero(t, c.Stats()[l.topic][partition].Anomalies, "a correct broker causes no anomalies")
	return got
}

// kgoRead reads a partition with a kgo.Client, from start through last.
func (l *expectedLog) kgoRead(t *testing.T, partition int32, start, last int64, isolation kgo.IsolationLevel) []logRecord {
	t.Helper()
	cl := l.c.Client(t, consumeFrom(l.topic, partition, exactly(start)), kgo.FetchIsolationLevel(isolation), kgo.FetchMaxWait(200*time.Millisecond))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	var got []logRecord
	for len(got) == 0 || got[len(got)-1].Offset < last {
		fetches := cl.PollFetches(ctx)
		require.NoError(t, fetches.Err(), "kgo, after %v", got)
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, logRecord{r.Offset, string(r.Value)}) })
	}
	return got
}

// verify reads [start, end) at both isolation levels, and requires that the
// Consumer matches the expected log and kgo.
func (l *expectedLog) verify(t *testing.T, partition int32, start, end int64) {
	t.Helper()
	for _, level := range []struct {
		name        string
		uncommitted bool
		isolation   kgo.IsolationLevel
	}{{"read_committed", false, kgo.ReadCommitted()}, {"read_uncommitted", true, kgo.ReadUncommitted()}} {
		want := l.visible(partition, level.uncommitted, start, end)
		got := l.read(t, partition, start, end, kgo.FetchIsolationLevel(level.isolation))
		require.Equal(t, want, got, "%s from %d: records differ from the expected log", level.name, start)
		if len(want) > 0 {
			ref := l.kgoRead(t, partition, start, want[len(want)-1].Offset, level.isolation)
			require.Equal(t, ref, got, "%s from %d: records differ from kgo's", level.name, start)
		}
	}
}

// checkGoroutineLeaks fails the test if it leaks goroutines. Call it first.
func checkGoroutineLeaks(t *testing.T) {
	t.Helper()
	current := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, append(kafkatest.LeakOptions(), current)...) })
}

// drain polls until every partition reaches its expected end offset.
func (col *collector) drain(t *testing.T, l *expectedLog, partitions int32) {
	t.Helper()
	for p := range partitions {
		col.pollTo(t, l.topic, p, l.end(p))
	}
}

// pollFor polls once for up to d. A timeout is not a failure.
func (col *collector) pollFor(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_ = col.poll(ctx, t, 0)
}

const keyFetch = int16(kmsg.Fetch)

// requestCounter is a kgo hook that tallies requests by API key.
type requestCounter struct {
	mu    sync.Mutex
	byKey map[int16]int
}

var _ kgo.HookBrokerWrite = (*requestCounter)(nil)

func (r *requestCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey == nil {
		r.byKey = map[int16]int{}
	}
	r.byKey[key]++
}

func (r *requestCounter) fetches() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byKey[keyFetch]
}

func (r *requestCounter) total() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for _, c := range r.byKey {
		n += c
	}
	return n
}

// fetchSniffer keeps the Fetch requests that a client sends.
type fetchSniffer struct {
	mu   sync.Mutex
	sent []rctest.Request
}

// dialer returns an option that attaches the sniffer to a client.
func (sniffer *fetchSniffer) dialer() kgo.Opt {
	link := rctest.NewLink(new(net.Dialer).DialContext)
	link.SetRule(func(r rctest.Request) (lose bool) {
		if r.Key() == kmsg.Fetch {
			sniffer.mu.Lock()
			defer sniffer.mu.Unlock()
			sniffer.sent = append(sniffer.sent, r)
		}
		return false
	})
	return link.Option()
}

// seen returns the Fetch requests so far.
func (sniffer *fetchSniffer) seen(t *testing.T) (fetches []*kmsg.FetchRequest) {
	t.Helper()
	sniffer.mu.Lock()
	defer sniffer.mu.Unlock()
	for _, r := range sniffer.sent {
		req, err := r.Decode()
		require.NoError(t, err)
		fetches = append(fetches, req.(*kmsg.FetchRequest))
	}
	return fetches
}

// fetchVersion limits the version of Fetch requests.
func fetchVersion(version int16) kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(keyFetch, version)
	return kgo.MaxVersions(versions)
}
