package recipes

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// runScheduledJob gives CatchUp a minute.
func runScheduledJob(t *testing.T, c *kafkatest.Cluster, cfg rcworker.Config, topic, group string, opts ...kgo.Opt) (handled int64, err error) {
	w, err := rcworker.New(cfg, slices.Concat(c.Options(), []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.AutoCommitInterval(500 * time.Millisecond), rcconsumer.WithSlog(slog.New(slog.DiscardHandler)),
	}, opts)...)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err = CatchUp(ctx, w, topic)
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

func TestRecipeCatchesUpFromATime(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abc")
		later := kgo.ConsumeStartOffset(kgo.NewOffset().AfterMilli(time.Now().Add(time.Second).UnixMilli()))
		handled, err := runScheduledJob(t, f.Cluster, rcworker.Config{Handle: failAt("a")}, topic, group, later)
		require.NoError(t, err)
		require.Zero(t, handled)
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
			servicetest.Await(f.t, "its first call", func() bool { return m.Stats().Failures > 0 })
		}, context.DeadlineExceeded},
		"commits time out": {func(f *fixture, _ *rcworker.Config) {
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.RequestTimedOut, Count: 10})
		}, nil},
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
				cfg := rcworker.Config{Handle: slowAt("a", 3*time.Second)}
				test.prepare(f, &cfg)
				var handled [2][]int64
				handle := cfg.Handle
				cfg.Handle = func(ctx context.Context, r *kgo.Record) error {
					handled[r.Partition] = append(handled[r.Partition], r.Offset)
					return handle(ctx, r)
				}
				_, err := runScheduledJob(t, f.Cluster, cfg, topic, group)
				require.ErrorIs(t, err, test.want)
				if err != nil {
					return
				}
				for p := range int32(2) {
					require.Subset(t, handled[p], []int64{0, 1, 2})
					require.EqualValues(t, len(handled[p]), f.committed(p))
				}
			})
		})
	}
}

// After a database has gone back, the group's commits say that nothing is left.
func TestRecipeRefusesStoredOffsets(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "aaa")
		cfg := rcworker.Config{Handle: slowAt("a", 3*time.Second)}
		_, err := runScheduledJob(t, f.Cluster, cfg, topic, group)
		require.NoError(t, err)
		type offsets = map[string]map[int32]kgo.Offset
		_, err = runScheduledJob(t, f.Cluster, cfg, topic, group, kgo.AdjustFetchOffsetsFn(func(context.Context, offsets) (offsets, error) {
			return offsets{topic: {0: kgo.NewOffset().At(0)}}, nil
		}))
		require.ErrorContains(t, err, "stored elsewhere")
	})
}

func TestRecipeEndsAtAMissingMarker(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.ForgeLog(t, topic, nil, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2).Txn(7).Epoch(1), batchtest.Commit(3, 7).Epoch(2))
		handled, err := runScheduledJob(t, c, rcworker.Config{Handle: slowAt("s", time.Second)}, topic, kafkatest.Name(t))
		require.ErrorAs(t, err, new(*rcconsumer.AnomalyError))
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		require.EqualValues(t, 1, handled)
	})
}
