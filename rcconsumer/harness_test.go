package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

func TestMain(m *testing.M) {
	if runKilledApp() || runCopierApp() {
		return
	}
	// The shared zstd encoder creates its channels on first use, which must happen
	// outside any synctest bubble. Likewise, kgo's decompressor must not decode
	// zstd in a bubble, because a finalizer closes it from outside.
	batchtest.Zstd.Compress([]byte("warm up"))
	if os.Getenv("KAFKA_TEST") == "" { // real brokers need the processors
		kafkatest.RaiseParallelism()
	}
	goleak.VerifyTestMain(m, kafkatest.LeakOptions()...)
}

// topic is the default test topic.
const topic = "t"

// testTimeout limits waits for an expected event. In a synctest bubble it takes
// no real time and is unaffected by machine load.
const testTimeout = time.Minute

// longIdle outlasts two periods of the longest timers, such as MetadataMaxAge and
// BlockedAfter. Idle virtual time is not free, because Fetch requests continue.
const longIdle = 11 * time.Minute

// fetchCount returns the number of Fetch requests received so far.
func (env *testEnv) fetchCount() int {
	env.mu.Lock()
	defer env.mu.Unlock()
	return len(env.fetches)
}

// fetchesOf returns the fetches of a stub partition so far.
func (env *testEnv) fetchesOf(stub *stubPartition) []partitionFetch {
	env.mu.Lock()
	defer env.mu.Unlock()
	return slices.Clone(stub.fetches)
}

// fetchesDuring waits for d and returns the number of Fetch requests received in
// that time.
func (env *testEnv) fetchesDuring(d time.Duration) int {
	before := env.fetchCount()
	time.Sleep(d)
	return env.fetchCount() - before
}

// kgoClient returns a kgo.Client that is closed when the test ends.
func (env *testEnv) kgoClient(opts ...kgo.Opt) *kgo.Client {
	env.t.Helper()
	cl, err := kgo.NewClient(append(env.opts(), opts...)...)
	require.NoError(env.t, err)
	env.t.Cleanup(cl.Close)
	return cl
}

func (env *testEnv) opts() []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(env.ListenAddrs()...), kgo.Dialer(env.net.DialContext), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.DisableClientMetrics(), // the KIP-714 compressors take longer to create than most tests take to run
	}
}

// consumer returns a Consumer that is closed when the test ends.
func (env *testEnv) consumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	env.t.Helper()
	c, err := rcconsumer.New(append(env.opts(), opts...)...)
	require.NoError(env.t, err)
	env.t.Cleanup(c.Close)
	return c
}

// produce writes a non-transactional batch.
func (env *testEnv) produce(to string, partition int32, values ...string) {
	env.t.Helper()
	cl := env.kgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	defer cl.Close()
	require.NoError(env.t, cl.ProduceSync(env.t.Context(), records(to, partition, values)...).FirstErr())
}

func records(to string, partition int32, values []string) []*kgo.Record {
	rs := make([]*kgo.Record, 0, len(values))
	for _, v := range values {
		rs = append(rs, &kgo.Record{Topic: to, Partition: partition, Value: []byte(v)})
	}
	return rs
}

// beginTxn writes a batch in a new transaction and returns a function that
// commits or aborts it.
func (env *testEnv) beginTxn(to string, partition int32, values ...string) (end func(commit bool)) {
	env.t.Helper()
	cl := env.kgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(values[0]))
	require.NoError(env.t, cl.BeginTransaction())
	require.NoError(env.t, cl.ProduceSync(env.t.Context(), records(to, partition, values)...).FirstErr())
	return func(commit bool) {
		require.NoError(env.t, cl.EndTransaction(env.t.Context(), kgo.TransactionEndTry(commit)))
	}
}

// startFrom assigns partition 0 of [topic], starting at o.
func startFrom(o kgo.Offset) kgo.Opt {
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: o}})
}

// startAt is startFrom with an exact offset.
func startAt(offset int64) kgo.Opt { return startFrom(kgo.NewOffset().At(offset)) }

// seek sets the position of partition 0 of [topic].
func seek(c *rcconsumer.Consumer, offset int64) {
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: offset}}})
}

// position returns the position of partition 0 of [topic].
func position(c *rcconsumer.Consumer) rcconsumer.Position {
	p, _ := c.Position(topic, 0)
	return p
}

// poll polls once, for at most d.
func poll(c poller, d time.Duration) kgo.Fetches {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return c.PollFetches(ctx)
}

// timedOut reports whether a poll returned only context.DeadlineExceeded.
func timedOut(fs kgo.Fetches) bool {
	return len(fs.Records()) == 0 && len(fs.Errors()) == 1 && errors.Is(fs.Err0(), context.DeadlineExceeded)
}

// offsets returns the offsets of the polled records, in order.
func offsets(fs kgo.Fetches) []int64 {
	var all []int64
	fs.EachRecord(func(r *kgo.Record) { all = append(all, r.Offset) })
	return all
}

// offsetRange returns the offsets from first to last, inclusive.
func offsetRange(first, last int64) []int64 {
	var all []int64
	for o := first; o <= last; o++ {
		all = append(all, o)
	}
	return all
}

// read polls until it has n records, and fails on errors.
func read(t *testing.T, c *rcconsumer.Consumer, n int) []*kgo.Record {
	t.Helper()
	var all []*kgo.Record
	for len(all) < n {
		fs := poll(c, testTimeout)
		require.NoError(t, fs.Err(), "after %d records", len(all))
		all = append(all, fs.Records()...)
	}
	require.Len(t, all, n)
	return all
}

// readIgnoringErrors is like readOffsets, but ignores poll errors.
func readIgnoringErrors(t *testing.T, c *rcconsumer.Consumer, n int) (got []int64) {
	t.Helper()
	for deadline := time.Now().Add(10 * testTimeout); len(got) < n; {
		require.True(t, time.Now().Before(deadline), "after %v", got)
		got = append(got, offsets(poll(c, testTimeout))...)
	}
	return got
}

// readOffsets is like read, but returns the offsets.
func readOffsets(t *testing.T, c *rcconsumer.Consumer, n int) []int64 {
	t.Helper()
	var all []int64
	for _, r := range read(t, c, n) {
		all = append(all, r.Offset)
	}
	return all
}

// requireEmptyPoll requires that a poll times out after d without records or
// other errors.
func requireEmptyPoll(t *testing.T, c *rcconsumer.Consumer, d time.Duration) {
	t.Helper()
	fs := poll(c, d)
	require.True(t, timedOut(fs), "offsets %v, errors %v", offsets(fs), fs.Errors())
}

// pollError requires that the next poll returns one error and no records, and
// returns the error.
func pollError(t *testing.T, c *rcconsumer.Consumer) kgo.FetchError {
	t.Helper()
	fs := poll(c, testTimeout)
	require.Empty(t, offsets(fs))
	require.Len(t, fs.Errors(), 1)
	return fs.Errors()[0]
}

// eventually waits until a condition holds.
func eventually(t *testing.T, desc string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !condition(); time.Sleep(time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "timed out after %v waiting for %s", testTimeout, desc)
	}
}

// noWait is the nil context, which makes a poll non-blocking.
var noWait context.Context

// enableCompaction sets the cleanup policy of [topic].
func (env *testEnv) enableCompaction() {
	env.t.Helper()
	cl := env.kgoClient()
	defer cl.Close()
	resps, err := kadm.NewClient(cl).AlterTopicConfigs(env.t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, topic)
	require.NoError(env.t, err)
	require.NoError(env.t, resps[0].Err)
}

// waitForPosition waits, without polling, until the position equals next.
func waitForPosition(t *testing.T, c *rcconsumer.Consumer, next int64) {
	t.Helper()
	eventually(t, "the position", func() bool { return position(c).Next == next })
}

// pollToPosition polls and discards records until the position reaches next.
func pollToPosition(t *testing.T, c *rcconsumer.Consumer, next int64) {
	t.Helper()
	for position(c).Next < next {
		require.NoError(t, poll(c, testTimeout).Err())
	}
}

// eventuallyWithin is like eventually, with a custom timeout.
func eventuallyWithin(t *testing.T, limit time.Duration, desc string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !condition(); time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "timed out after %v waiting for %s", limit, desc)
	}
}

// poller is implemented by kgo.Client and Consumer.
type poller interface {
	PollFetches(context.Context) kgo.Fetches
}

func offsetsOf(records []*kgo.Record) []int64 {
	var out []int64
	for _, r := range records {
		out = append(out, r.Offset)
	}
	return out
}

func cancelledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// values returns n record values, numbered from 0.
func values(n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(i))
	}
	return all
}

func oneSecondContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

func partition0At(o kgo.Offset) map[string]map[int32]kgo.Offset {
	return map[string]map[int32]kgo.Offset{topic: {0: o}}
}

func exactly(offset int64) kgo.Offset { return kgo.NewOffset().At(offset) }

// firstPartitions assigns the first n partitions of [topic] at offset 0.
func firstPartitions(n int32) kgo.Opt {
	from := make(map[int32]kgo.Offset)
	for i := range n {
		from[i] = kgo.NewOffset().At(0)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
}

var fastMetadata = []kgo.Opt{kgo.MetadataMaxAge(2 * time.Second), kgo.MetadataMinAge(time.Second)}

// collectRecords polls until it has n records, and ignores errors.
func collectRecords(t *testing.T, c poller, n int) (rs []*kgo.Record) {
	t.Helper()
	eventually(t, "the records", func() bool {
		rs = append(rs, poll(c, time.Second).Records()...)
		return len(rs) >= n
	})
	require.Len(t, rs, n)
	return rs
}
