package rcworker_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// batchLog records the calls of a batch handler.
type batchLog struct {
	mu    sync.Mutex
	sizes []int
}

func (l *batchLog) handle(ctx context.Context, records []*kgo.Record) error {
	err := work(ctx, 50*time.Millisecond)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sizes = append(l.sizes, len(records))
	return err
}

func (l *batchLog) batchSizes() []int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.sizes)
}

func TestBatchesOfABacklogAreFull(t *testing.T) {
	kafkatest.Slow(t)
	for name, cfg := range map[string]rcworker.Config{
		"mixed":     {MixPartitions: true, BatchWait: time.Second},
		"unordered": {MixPartitions: true, BatchWait: time.Second, Concurrency: 4, Order: rcworker.Unordered},
		"unmixed":   {BatchWait: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 48, func(t *testing.T, f *fixture) {
				var l batchLog
				cfg.HandleBatch = l.handle
				cfg.BatchSize = 1000
				for p := range int32(48) {
					f.Produce(t, topic, p, keyedRecords(900, 1, "a"))
				}
				m := f.start(cfg)
				time.Sleep(500 * time.Millisecond)
				for p := range int32(48) {
					f.Produce(t, topic, p, keyedRecords(1100, 1, "a"))
				}
				f.await("the records", func() bool { return m.Stats().Handled == 96_000 })
				require.Equal(t, slices.Repeat([]int{1000}, 96), l.batchSizes())
			})
		})
	}
}

// The next poll reads another partition, so the end of a poll must not split a batch.
func TestBacklogFillsBatchesWithoutBatchWait(t *testing.T) {
	kafkatest.Slow(t)
	const partitions, batches = 12, 20
	for _, order := range []rcworker.Order{rcworker.ByKey, rcworker.Unordered} {
		for _, handlers := range []int{1, 4, 64} {
			for _, size := range []int{5, 100} {
				t.Run(fmt.Sprintf("order %d, %d handlers, batches of %d", order, handlers, size), func(t *testing.T) {
					withFixture(t, partitions, func(t *testing.T, f *fixture) {
						for p := range int32(partitions) {
							f.Produce(t, topic, p, keyedRecords(batches*size, 1, "a"))
						}
						var l batchLog
						m := f.start(rcworker.Config{HandleBatch: l.handle, BatchSize: size, Concurrency: handlers, Order: order})
						f.await("the records", func() bool { return m.Stats().Handled == int64(partitions*batches*size) })
						require.LessOrEqual(t, len(l.batchSizes()), partitions*(batches+1), "the first poll has one record")
					})
				})
			}
		}
	}
}

// With full batches, the handler has twice the capacity that it needs.
func TestBatchesGrowWhenTheHandlerFallsBehind(t *testing.T) {
	const partitions, seconds = 32, 200
	withFixture(t, partitions, func(t *testing.T, f *fixture) {
		m := f.start(rcworker.Config{HandleBatch: func(ctx context.Context, _ []*kgo.Record) error { return work(ctx, 250*time.Millisecond) }})
		for range seconds / 2 {
			for p := range int32(partitions) {
				f.produce(p, strings.Repeat("a", 12))
			}
			time.Sleep(2 * time.Second)
		}
		require.Greater(t, m.Stats().Handled, int64(partitions*seconds*6*9/10))
	})
}

// The first polls take far more than the handler needs, so the next records are not needed for minutes.
func TestBurstOfBatchesDoesNotStopThePolls(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, strings.Repeat("a", 600))
		slow := func(ctx context.Context, _ []*kgo.Record) error { return work(ctx, 2*time.Second) }
		m := f.start(rcworker.Config{HandleBatch: slow, BatchSize: 2, Concurrency: 2, Order: rcworker.Unordered}, rcconsumer.MaxPollInterval(10*time.Second))
		time.Sleep(5 * time.Minute)
		f.awaitCommit(0, 600)
		require.Empty(t, m.log.String())
	})
}

func TestBatchWaitEndsOnTimeAndForAFullLimitOrAStop(t *testing.T) {
	for _, mix := range []bool{false, true} {
		t.Run(fmt.Sprint("mixed ", mix), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				var l batchLog
				m := f.start(rcworker.Config{HandleBatch: l.handle, BatchWait: 30 * time.Second, MixPartitions: mix, MaxUnfinished: rcworker.Limit{Records: 20}})
				f.produce(0, "ab")
				time.Sleep(29 * time.Second)
				f.produce(0, "c")
				require.Empty(t, l.batchSizes())
				time.Sleep(2 * time.Second)
				require.Equal(t, []int{3}, l.batchSizes())

				f.produce(0, strings.Repeat("a", 200))
				time.Sleep(2 * time.Second)
				require.Greater(t, m.Stats().Handled, int64(190))
				f.produce(0, "z")
				began := time.Now()
				require.NoError(t, m.stop())
				require.Less(t, time.Since(began), time.Second)
				require.Equal(t, m.Stats().Handled, f.committed(0))
			})
		})
	}
}

func TestBacklogDoesNotStarveAPartition(t *testing.T) {
	for name, cfg := range map[string]rcworker.Config{
		"mixed": {MixPartitions: true}, "small mixed": {MixPartitions: true, BatchSize: 5}, "waiting": {BatchWait: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				f.Produce(t, topic, 0, keyedRecords(20_000, 1, "a"))
				var seen atomic.Bool
				cfg.HandleBatch = func(ctx context.Context, records []*kgo.Record) error {
					seen.CompareAndSwap(false, slices.ContainsFunc(records, func(r *kgo.Record) bool { return r.Partition == 1 }))
					return work(ctx, time.Second)
				}
				f.start(cfg)
				time.Sleep(5 * time.Second)
				f.produce(1, "b")
				time.Sleep(6 * time.Second)
				require.True(t, seen.Load())
			})
		})
	}
}

func TestMixedBatchRetriesAsAWholeAndIsHalvedInSequence(t *testing.T) {
	withFixture(t, 8, func(t *testing.T, f *fixture) {
		f.createTopic(deadTopic, 1)
		for p := range int32(8) {
			f.produce(p, map[bool]string{true: "axa", false: "aaa"}[p == 5])
		}
		var j journal
		var l batchLog
		var calls, running atomic.Int32
		handle := j.batchHandler(&calls, errHandler)
		m := f.start(rcworker.Config{
			MixPartitions: true, BatchWait: time.Second, Concurrency: 8, Retries: 2, DeadLetterTopic: deadTopic,
			HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
				defer running.Add(-1)
				if running.Add(1) > 1 {
					t.Error("halves run at once")
				}
				_ = l.handle(ctx, records)
				return handle(ctx, records)
			},
		})
		f.await("the records", func() bool { return m.Stats().Handled == 23 })
		require.Equal(t, []int{24, 24, 24, 12}, l.batchSizes()[:4])
		require.LessOrEqual(t, len(l.batchSizes()), 3+2*5+2)
		dead := readAll(t, f.Cluster, deadTopic)
		require.Len(t, dead, 1)
		require.Equal(t, recordID{5, 1}, originOf(dead[0]))
	})
}

func TestDrainTimeoutOfOnePartitionDoesNotFailTheRestOfItsBatch(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		f.produce(1, "a")
		var j journal
		var calls atomic.Int32
		cfg := rcworker.Config{MixPartitions: true, BatchWait: time.Second, HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
			if len(records) == 2 {
				return work(ctx, time.Hour)
			}
			return j.batchHandler(&calls, nil)(ctx, records)
		}}
		first := f.start(cfg)
		f.await("the batch", func() bool { return first.Stats().Running == 1 })
		f.start(cfg)
		f.awaitCommit(0, 1)
		f.awaitCommit(1, 1)
		require.Equal(t, rcworker.Stats{Handled: 1}, first.recordStats())
		require.Contains(t, first.log.String(), rcworker.ErrDrainTimeout.Error())
	})
}

func TestMixedBatchesStayCalmInAnOutage(t *testing.T) {
	for _, order := range []rcworker.Order{rcworker.ByPartition, rcworker.Unordered} {
		t.Run(fmt.Sprint("order ", order), func(t *testing.T) {
			withFixture(t, 6, func(t *testing.T, f *fixture) {
				for p := range int32(6) {
					f.Produce(t, topic, p, keyedRecords(5000, math.MaxInt, "0"))
				}
				db := &database{callTime: 50 * time.Millisecond}
				m := f.start(rcworker.Config{
					MixPartitions: true, BatchSize: 7, Concurrency: 16, Order: order, Retries: 3, OnFailure: acceptAll,
					HandleBatch: func(ctx context.Context, _ []*kgo.Record) error { return db.handle(ctx, nil) },
				})
				f.await("records", func() bool { return m.Stats().Handled > 100 })
				require.Less(t, db.failFor(10), int64(16*20))
				require.Less(t, m.Stats().Accepted, int64(7*22*15))
				f.awaitCommit(5, 5000)
			})
		})
	}
}

func TestDefaultBatchesKeepUpWithASkewedTopic(t *testing.T) {
	kafkatest.Slow(t)
	withFixture(t, 12, func(t *testing.T, f *fixture) {
		m := f.start(rcworker.Config{HandleBatch: func(ctx context.Context, _ []*kgo.Record) error { return work(ctx, 20*time.Millisecond) }})
		producer := f.Client(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
		var written int64
		write := func(partition int32) {
			producer.Produce(t.Context(), &kgo.Record{Partition: partition}, nil)
			written++
		}
		for step := range int32(2000) {
			for range 10 {
				write(0)
			}
			for p := 1 + step%10; p < 12; p += 10 {
				write(p)
			}
			time.Sleep(10 * time.Millisecond)
		}
		require.Greater(t, m.Stats().Handled, written-1500)
	})
}
