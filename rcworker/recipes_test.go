package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// timedBank records when each invoice was charged.
type timedBank struct {
	mu      sync.Mutex
	charges map[int][]time.Time
}

func (b *timedBank) Charge(ctx context.Context, invoice Invoice) error {
	b.mu.Lock()
	b.charges[invoice.ID] = append(b.charges[invoice.ID], time.Now())
	b.mu.Unlock()
	return work(ctx, 10*time.Millisecond)
}

func TestRecipeBillsOnceWhenDueAcrossDeploys(t *testing.T) {
	const delay, spread = 3 * time.Minute, time.Minute
	for name, test := range map[string]struct {
		invoices int
		shuffled bool
	}{
		"due in offset order":          {invoices: kafkatest.ByTier(200, 3000, 3000)}, // more keys than IsolateKeys could hand over
		"in any order, isolating keys": {invoices: kafkatest.ByTier(60, 600, 600), shuffled: true},
	} {
		t.Run(name, func(t *testing.T) { // not in parallel, because db is global
			kafkatest.Virtual(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(2, topic, deadTopic)}}, func(t *testing.T, c *kafkatest.Cluster) {
				f, bank, cfg := &fixture{c, t}, &timedBank{charges: make(map[int][]time.Time)}, billAfter(delay)
				db = bank
				stride := 1
				if test.shuffled {
					stride = 227
					cfg.Order = rcworker.ByKey
					cfg.IsolateKeys = true
				}
				var orders []*kgo.Record
				for id := range test.invoices {
					age := spread - spread*time.Duration(id*stride%test.invoices)/time.Duration(test.invoices)
					value := fmt.Appendf(nil, `{"ID": %d}`, id)
					orders = append(orders, &kgo.Record{Topic: topic, Partition: int32(id % 2), Key: value, Value: value, Timestamp: time.Now().Add(-age)})
				}
				require.NoError(t, c.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(t.Context(), orders...).FirstErr())

				m := f.start(cfg)
				require.NoError(t, work(t.Context(), 70*time.Second))
				health := m.Health()
				require.True(t, health.Ready && health.Live)
				require.Len(t, health.Details, 1)
				require.Equal(t, rcworker.CauseHandlerFailing, health.Details[0].Cause)
				for range 4 { // before and while the invoices fall due
					old := m
					m = f.start(cfg)
					require.NoError(t, work(t.Context(), 3*time.Second))
					stopped := time.Now()
					require.NoError(t, old.stop())
					require.Less(t, time.Since(stopped), time.Second)
					require.NotContains(t, old.log.String(), "may repeat")
					require.NoError(t, work(t.Context(), 27*time.Second))
				}
				f.awaitCommit(0, int64(test.invoices/2))
				f.awaitCommit(1, int64(test.invoices/2))
				require.NoError(t, m.stop())

				for id, order := range orders {
					require.Len(t, bank.charges[id], 1, "invoice %d", id)
					late := bank.charges[id][0].Sub(order.Timestamp) - delay
					require.GreaterOrEqual(t, late, time.Duration(0), "invoice %d", id)
					require.Less(t, late, 15*time.Second, "a backoff and a rebalance")
				}
			})
		})
	}
}

// runScheduledJob gives catchUp a minute.
func runScheduledJob(t *testing.T, c *kafkatest.Cluster, cfg rcworker.Config, topic, group string) (handled int64, err error) {
	w, err := rcworker.New(cfg, slices.Concat(c.Options(), []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.AutoCommitInterval(500 * time.Millisecond), rcconsumer.WithSlog(slog.New(slog.DiscardHandler)),
	})...)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err = catchUp(ctx, w, topic)
	return w.Stats().Handled, err
}

func TestRecipeCatchesUpWithEveryKindOfEnd(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		const plain, abortedTail, onlyAborted, expired, open, partitions = 0, 1, 2, 3, 4, 6 // the last stays empty
		topic, group := c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}), kafkatest.Name(t)
		requireRun := func(want int64) {
			t.Helper()
			handled, err := runScheduledJob(t, c, rcworker.Config{Handle: slowAt("s", time.Second), Concurrency: 4}, topic, group)
			require.NoError(t, err)
			require.Equal(t, want, handled)
		}
		requireRun(0)

		for _, p := range []int32{plain, abortedTail, expired, open} {
			c.Produce(t, topic, p, batchOf("sas"))
		}
		c.DeleteRecords(t, topic, expired, 3)
		producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		producer.Produce(t, topic, abortedTail, batchOf("x"))
		producer.Produce(t, topic, onlyAborted, batchOf("x"))
		producer.Abort(t)
		c.WaitLSO(t, topic, abortedTail, 5)
		c.WaitLSO(t, topic, onlyAborted, 2)
		producer.Produce(t, topic, open, batchOf("o"))
		requireRun(9)

		producer.Commit(t)
		c.WaitLSO(t, topic, open, 5)
		requireRun(1)
	})
}

func TestRecipeSucceedsOnlyIfCaughtUp(t *testing.T) {
	refuse := func(key kmsg.Key, err *kerr.Error) func(*fixture, *rcworker.Config) {
		return func(f *fixture, _ *rcworker.Config) {
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: -1})
		}
	}
	for name, test := range map[string]struct {
		prepare func(*fixture, *rcworker.Config)
		want    error
	}{
		"no assignment":  {refuse(kmsg.JoinGroup, kerr.CoordinatorNotAvailable), context.DeadlineExceeded},
		"no commit":      {refuse(kmsg.OffsetCommit, kerr.CoordinatorNotAvailable), context.DeadlineExceeded},
		"no fetch":       {refuse(kmsg.Fetch, kerr.KafkaStorageError), context.DeadlineExceeded},
		"no end offsets": {refuse(kmsg.ListOffsets, kerr.UnknownServerError), kerr.UnknownServerError},
		"no topic": {func(f *fixture, _ *rcworker.Config) {
			_, err := f.Admin().DeleteTopic(f.t.Context(), topic)
			require.NoError(f.t, err)
		}, kerr.UnknownTopicOrPartition},
		"a record stops Run": {func(_ *fixture, cfg *rcworker.Config) { cfg.Handle = failAt("b") }, errHandler},
		"a key keeps failing": {func(_ *fixture, cfg *rcworker.Config) {
			*cfg = rcworker.Config{Handle: failAt("b"), IsolateKeys: true, Retries: math.MaxInt}
		}, context.DeadlineExceeded},
		"another member has a partition": {func(f *fixture, _ *rcworker.Config) {
			m := f.start(rcworker.Config{Handle: failAt("a"), Retries: math.MaxInt})
			f.await("its first call", func() bool { return m.Stats().Failures > 0 })
		}, context.DeadlineExceeded},
		"input never ends": {func(f *fixture, cfg *rcworker.Config) {
			cfg.Handle = func(ctx context.Context, r *kgo.Record) error {
				f.produce(r.Partition, "de")
				return work(ctx, time.Second)
			}
		}, nil},
		"a commit beyond the end": {func(f *fixture, _ *rcworker.Config) {
			var offsets kadm.Offsets
			offsets.AddOffset(topic, 0, 100, -1)
			offsets.AddOffset(topic, 1, 100, -1)
			require.NoError(f.t, f.Admin().CommitAllOffsets(f.t.Context(), group, offsets))
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				f.produce(0, "abc")
				f.produce(1, "abc")
				var j journal
				cfg := rcworker.Config{Handle: slowAt("a", 3*time.Second)}
				test.prepare(f, &cfg)
				cfg.Handle = j.after(cfg.Handle)
				_, err := runScheduledJob(t, f.Cluster, cfg, topic, group)
				require.ErrorIs(t, err, test.want)
				if err != nil {
					return
				}
				for p := range int32(2) {
					require.Subset(t, j.of(p), upTo(3))
					require.EqualValues(t, len(j.of(p)), f.committed(p))
				}
			})
		})
	}
}

// cachingLedger caches the stored offset of its partition. It has no lock, so the race detector sees concurrent calls.
type cachingLedger struct {
	t      *testing.T
	stored []atomic.Int64 // the next offset of each partition
	loaded bool
	next   int64
}

func (l *cachingLedger) Post(ctx context.Context, r *kgo.Record) error {
	stored := &l.stored[r.Partition]
	if !l.loaded {
		l.next = stored.Load()
		l.loaded = true
	}
	if r.Offset < l.next {
		return nil
	}
	assert.Equal(l.t, l.next, r.Offset, "the state of partition %d is stale", r.Partition)
	if err := work(context.WithoutCancel(ctx), 300*time.Millisecond); err != nil { // it outlasts a loss
		return err
	}
	if !stored.CompareAndSwap(r.Offset, r.Offset+1) {
		l.loaded = false
		return errors.New("another member has posted the record")
	}
	l.next++
	return nil
}

func TestRecipeKeepsStateThroughRevocationAndLoss(t *testing.T) {
	const partitions, records = 4, 150
	for i, protocol := range protocols {
		t.Run(fmt.Sprint("protocol ", i), func(t *testing.T) {
			withFixture(t, partitions, func(t *testing.T, f *fixture) {
				for p := range int32(partitions) {
					f.Produce(t, topic, p, keyedRecords(records, 10, "shared"))
				}
				stored := make([]atomic.Int64, partitions)
				var lateCalls atomic.Int32
				start := func() *member {
					cfg, opts := withLedgers(func() Ledger { return &cachingLedger{t: t, stored: stored} })
					handle := cfg.Handle
					cfg.Handle = func(ctx context.Context, r *kgo.Record) error {
						if r.Partition == 0 && r.Offset == 100 && lateCalls.Add(1) == 1 { // this call begins after a loss
							f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat}, Err: kerr.UnknownMemberID, Count: 1})
							assert.ErrorIs(t, work(ctx, time.Minute), rcworker.ErrPartitionLost)
							assert.NoError(t, work(t.Context(), time.Nanosecond)) // lets the callback run
						}
						return handle(ctx, r)
					}
					m := f.start(cfg, append(opts, protocol...)...)
					f.await("the new member's calls", func() bool { return m.Stats().Handled > 10 })
					return m
				}
				first := start()
				require.NoError(t, start().stop()) // its partitions return to the first
				f.await("the loss", func() bool { return lateCalls.Load() > 1 })
				for p := range int32(partitions) {
					f.awaitCommit(p, records)
					require.EqualValues(t, records, stored[p].Load())
				}
				require.NoError(t, first.stop())
				require.NotContains(t, first.log.String(), "panic")
			})
		})
	}
}
