package rcworker_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestMain(m *testing.M) {
	kafkatest.EnsureSynctests() // a commit may wait for another
	if !runChild() {
		goleak.VerifyTestMain(m, kafkatest.LeakOptions()...)
	}
}

const (
	topic, group = "orders", "billing"
	otherTopic   = "audit"
	deadTopic    = "orders.dead"
)

// fixture is a cluster on virtual time.
type fixture struct {
	*kafkatest.Cluster
	t *testing.T
}

func withFixture(t *testing.T, partitions int32, test func(*testing.T, *fixture)) {
	t.Helper()
	withBrokers(t, 1, partitions, test)
}

func withBrokers(t *testing.T, brokers int, partitions int32, test func(*testing.T, *fixture)) {
	t.Helper()
	t.Parallel()
	settings := kfake.BrokerConfigs(map[string]string{"group.consumer.heartbeat.interval.ms": "500", "group.consumer.session.timeout.ms": "6000"})
	kafkatest.Virtual(t, kafkatest.Config{Nodes: brokers, Fake: []kfake.Opt{kfake.SeedTopics(partitions, topic), settings}}, func(t *testing.T, c *kafkatest.Cluster) {
		test(t, &fixture{c, t})
	})
}

// batchOf returns a record for each character, which is its key.
func batchOf(keys string) (b kafkatest.Batch) {
	for _, key := range keys {
		b.Records = append(b.Records, kafkatest.Record{Key: []byte(string(key)), Value: []byte("value")})
	}
	return b
}

// keyedRecords returns n records, of which every nth has a shared key instead of its own.
func keyedRecords(n, nth int, shared string) (b kafkatest.Batch) {
	for i := range n {
		key := fmt.Sprint(i)
		if i%nth == 0 {
			key = shared
		}
		b.Records = append(b.Records, kafkatest.Record{Key: []byte(key), Value: []byte("value")})
	}
	return b
}

func (f *fixture) produce(partition int32, keys string) {
	f.Produce(f.t, topic, partition, batchOf(keys))
}

func (f *fixture) createTopic(name string, partitions int32) {
	require.NoError(f.t, f.Fake().CreateTopic(name, partitions, nil))
}

// committed returns the group's offset, or -1.
func (f *fixture) committed(partition int32) int64 { return f.committedIn(topic, partition) }

func (f *fixture) committedIn(topic string, partition int32) int64 {
	return f.commitOf(topic, partition).Offset
}

func (f *fixture) commitOf(topic string, partition int32) kfake.GroupCommit {
	if g := f.Fake().GroupInfo(group); g != nil {
		if c, ok := g.Commits[topic][partition]; ok {
			return c
		}
	}
	return kfake.GroupCommit{Offset: -1, LeaderEpoch: -1}
}

func (f *fixture) await(what string, condition func() bool) {
	f.t.Helper()
	kafkatest.Wait(f.t, what, func(context.Context) (string, bool) { return "", condition() })
}

func (f *fixture) awaitCommit(partition int32, offset int64) {
	f.t.Helper()
	kafkatest.Wait(f.t, fmt.Sprint("the commit of ", offset), func(context.Context) (string, bool) {
		return fmt.Sprint(f.committed(partition)), f.committed(partition) == offset
	})
}

// member is a running worker.
type member struct {
	*rcworker.Worker
	log    syncLog
	cancel context.CancelFunc
	wait   func() error // returns the result of Run
}

// recordStats omits the calls, whose number depends on how the records were batched.
func (m *member) recordStats() rcworker.Stats {
	s := m.Stats()
	s.Calls = 0
	s.Seconds = 0
	return s
}

func (f *fixture) start(cfg rcworker.Config, opts ...kgo.Opt) *member {
	m := new(member)
	defaults := []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.HeartbeatInterval(500 * time.Millisecond), kgo.SessionTimeout(6 * time.Second),
		rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&m.log, &slog.HandlerOptions{Level: slog.LevelWarn}))),
	}
	var err error
	m.Worker, err = rcworker.New(cfg, slices.Concat(f.Options(), defaults, opts)...)
	require.NoError(f.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { err = m.Run(ctx) })
	m.cancel = cancel
	m.wait = func() error {
		running.Wait()
		return err
	}
	f.t.Cleanup(func() {
		_ = m.stop() // a test that cares has checked it
		m.Consumer().Close()
	})
	return m
}

func (m *member) stop() error {
	m.cancel()
	return m.wait()
}

type syncLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *syncLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *syncLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// journal lists the handled records of each partition.
type journal struct {
	mu      sync.Mutex
	offsets map[int32][]int64
}

func (j *journal) handle(_ context.Context, r *kgo.Record) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.offsets == nil {
		j.offsets = make(map[int32][]int64)
	}
	j.offsets[r.Partition] = append(j.offsets[r.Partition], r.Offset)
	return nil
}

// after returns a handler that calls first, and records its successes.
func (j *journal) after(first func(context.Context, *kgo.Record) error) func(context.Context, *kgo.Record) error {
	return func(ctx context.Context, r *kgo.Record) error {
		if err := first(ctx, r); err != nil {
			return err
		}
		return j.handle(ctx, r)
	}
}

func (j *journal) of(partition int32) []int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.offsets[partition])
}

// work is a handler's work, which ends early with its context.
func work(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// slowAt returns a handler that takes d for the records with a key, and a millisecond for others.
func slowAt(key string, d time.Duration) func(context.Context, *kgo.Record) error {
	return func(ctx context.Context, r *kgo.Record) error {
		if string(r.Key) == key {
			return work(ctx, d)
		}
		return work(ctx, time.Millisecond)
	}
}

func upTo(n int64) (offsets []int64) {
	for o := range n {
		offsets = append(offsets, o)
	}
	return offsets
}
