package recipes

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestMain(m *testing.M) {
	kafkatest.EnsureSynctests() // a commit may wait for another
	kafkatest.RaiseParallelism()
	m.Run()
}

const topic, deadTopic, group = "orders", "orders.dead", "billing"

type fixture struct {
	*kafkatest.Cluster
	t *testing.T
}

// withFixture runs a test on virtual time.
func withFixture(t *testing.T, partitions int32, test func(*testing.T, *fixture)) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Fake: []kfake.Opt{
		kfake.SeedTopics(partitions, topic), kfake.SeedTopics(1, deadTopic),
		kfake.BrokerConfigs(map[string]string{"group.consumer.heartbeat.interval.ms": "500", "group.consumer.session.timeout.ms": "6000"}),
	}}, func(t *testing.T, c *kafkatest.Cluster) { test(t, &fixture{c, t}) })
}

// batchOf returns a record for each byte, which is its key.
func batchOf(keys string) (b kafkatest.Batch) {
	for _, key := range []byte(keys) {
		b.Records = append(b.Records, kafkatest.Record{Key: []byte{key}})
	}
	return b
}

func (f *fixture) produce(partition int32, keys string) {
	f.Produce(f.t, topic, partition, batchOf(keys))
}

func (f *fixture) committed(partition int32) int64 {
	return f.Fake().GroupInfo(group).Commits[topic][partition].Offset
}

func (f *fixture) awaitCommit(partition int32, offset int64) {
	servicetest.Await(f.t, "a commit", func() bool { return f.committed(partition) == offset })
}

// member is a running worker.
type member struct {
	*rcworker.Worker
	stop func() error  // returns the result of Run
	log  func() string // only after stop
}

func (f *fixture) start(cfg rcworker.Config, opts ...kgo.Opt) *member {
	var log strings.Builder
	w, err := rcworker.New(cfg, slices.Concat(f.Options(), []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.HeartbeatInterval(500 * time.Millisecond), kgo.SessionTimeout(6 * time.Second),
		rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&log, nil))),
	}, opts)...)
	require.NoError(f.t, err)
	ctx, cancel := context.WithCancel(f.t.Context())
	result := make(chan error, 1)
	go func() { result <- w.Run(ctx) }()
	stop := sync.OnceValue(func() error {
		defer w.Consumer().Close()
		cancel()
		return <-result
	})
	f.t.Cleanup(func() { _ = stop() })
	return &member{w, stop, log.String}
}

// work is a handler's work, which ends early with its context.
func work(ctx context.Context, d time.Duration) error {
	timed, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	<-timed.Done()
	return context.Cause(ctx)
}

func slowAt(key string, d time.Duration) Handler {
	return func(ctx context.Context, r *kgo.Record) error {
		if string(r.Key) != key {
			return nil
		}
		return work(ctx, d)
	}
}

var errHandler = errors.New("the handler has failed")

func failAt(key string) Handler {
	return func(_ context.Context, r *kgo.Record) error {
		if string(r.Key) != key {
			return nil
		}
		return errHandler
	}
}
