package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// withoutBad returns a handler that names up to n records with the key x, and otherwise calls next.
func withoutBad(n int, next func(context.Context, []*kgo.Record) error) func(context.Context, []*kgo.Record) error {
	return func(ctx context.Context, records []*kgo.Record) error {
		bad := rcworker.BadRecords{}
		for _, r := range records {
			if string(r.Key) == "x" && len(bad) < n {
				bad[r] = fmt.Errorf("row %d", r.Offset)
				r.Offset = -1
			}
		}
		if len(bad) > 0 {
			return fmt.Errorf("insert: %w", bad)
		}
		return next(ctx, records)
	}
}

func TestEachBadRowCostsAtMostOneCall(t *testing.T) {
	for names, most := range map[int]int64{1: 29, math.MaxInt: 10} {
		t.Run(fmt.Sprint(names), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(deadTopic, 1)
				f.Produce(t, topic, 0, keyedRecords(20_000, 1000, "x"))
				var calls atomic.Int64
				handle := withoutBad(names, new(batchLog).handle)
				m := f.start(rcworker.Config{
					BatchSize: 5000, BatchWait: time.Second, MixPartitions: true, Retries: -1, DeadLetterTopic: deadTopic,
					HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
						calls.Add(1)
						return handle(ctx, records)
					},
				})
				f.awaitCommit(0, 20_000)
				require.LessOrEqual(t, calls.Load(), most)
				require.Equal(t, rcworker.Stats{Handled: 19_980, DeadLettered: 20, Failures: 20}, m.recordStats())
				dead := readAll(t, f.Cluster, deadTopic)
				require.Len(t, dead, 20)
				for i, letter := range dead {
					require.Equal(t, fmt.Sprint(1000*i), headerOf(letter, rcworker.HeaderOffset))
					require.Equal(t, fmt.Sprint("row ", 1000*i), headerOf(letter, rcworker.HeaderError))
				}
			})
		})
	}
}

func TestBadRecordIsGivenUpOnceBeforeAnOutage(t *testing.T) {
	for _, stops := range []bool{false, true} {
		t.Run(fmt.Sprint("stops ", stops), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "xabxc")
				var givenUp journal
				var mended atomic.Bool
				m := f.start(rcworker.Config{
					Retries: math.MaxInt, BatchWait: time.Second,
					HandleBatch: withoutBad(1, func(context.Context, []*kgo.Record) error {
						if mended.Load() {
							return nil
						}
						return errHandler
					}),
					OnFailure: func(ctx context.Context, e *rcworker.HandlerError) error {
						return givenUp.handle(ctx, &kgo.Record{Offset: e.Offset})
					},
				})
				time.Sleep(time.Minute)
				require.EqualValues(t, 1, m.Stats().Oldest[0].Offset)
				if stops {
					require.ErrorIs(t, m.stop(), rcworker.ErrDrainTimeout, "the next owner gives the second up again")
					require.EqualValues(t, 1, f.committed(0))
				} else {
					mended.Store(true)
					f.awaitCommit(0, 5)
					require.EqualValues(t, 3, m.Stats().Handled)
				}
				require.Equal(t, []int64{0, 3}, givenUp.of(0))
			})
		})
	}
}

func TestBadRecordsWithoutAPlaceStopRun(t *testing.T) {
	foreign := func(_ context.Context, records []*kgo.Record) error {
		return rcworker.BadRecords{new(*records[0]): errHandler, records[1]: nil, nil: errHandler}
	}
	for name, test := range map[string]struct {
		cfg  rcworker.Config
		want string
	}{
		"a batch":    {rcworker.Config{HandleBatch: withoutBad(9, nil), BatchWait: time.Second}, "offset 1, attempt 1: row 1"},
		"none named": {rcworker.Config{HandleBatch: foreign, BatchWait: time.Second}, "offset 0, attempt 3: bad records: 1"},
		"a pointer": {
			rcworker.Config{HandleBatch: func(_ context.Context, records []*kgo.Record) error {
				return &rcworker.BadRecords{records[0]: errHandler}
			}},
			"offset 0, attempt 1",
		},
		"an error that panics": {
			rcworker.Config{DeadLetterTopic: deadTopic, HandleBatch: func(_ context.Context, records []*kgo.Record) error {
				return rcworker.BadRecords{records[0]: (*rcworker.HandlerError)(nil)}
			}},
			"DeadLetterTopic: panic",
		},
		"one record": {
			rcworker.Config{Handle: func(_ context.Context, r *kgo.Record) error { return rcworker.BadRecords{r: errors.New("own")} }},
			"offset 0, attempt 1: own",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(deadTopic, 1)
				f.produce(0, "axbx")
				test.cfg.Retries = 2
				require.ErrorContains(t, f.start(test.cfg).wait(), test.want)
				require.LessOrEqual(t, f.committed(0), int64(0))
			})
		})
	}
}

func TestStopDoesNotWaitForAllBadRecordsOfABatch(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(deadTopic, 1)
		f.Produce(t, topic, 0, keyedRecords(5000, 5, "x"))
		handle := withoutBad(1, new(batchLog).handle)
		m := f.start(rcworker.Config{
			BatchSize: 5000, BatchWait: time.Second, Retries: -1, DeadLetterTopic: deadTopic, StuckAfter: time.Second,
			HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
				return errors.Join(work(ctx, 200*time.Millisecond), handle(ctx, records))
			},
		})
		time.Sleep(30 * time.Second)
		require.Empty(t, m.Health().Reasons)
		began := time.Now()
		require.NoError(t, m.stop())
		require.Less(t, time.Since(began), time.Second)
		require.Greater(t, m.Stats().DeadLettered, int64(100))
		require.Equal(t, m.Stats().DeadLettered+m.Stats().Handled, f.committed(0))
	})
}

func TestBacklogOfSmallBatchesStarvesNoOtherTopic(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		for range 20 {
			f.Produce(t, otherTopic, 0, kafkatest.Values(slices.Repeat([]string{strings.Repeat("v", 1000)}, 500)...))
		}
		var live atomic.Bool
		f.start(rcworker.Config{BatchSize: 5000, BatchBytes: 50_000, HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
			live.CompareAndSwap(false, records[0].Topic == topic)
			return work(ctx, 200*time.Millisecond)
		}}, kgo.ConsumeTopics(topic, otherTopic))
		time.Sleep(3 * time.Second)
		f.produce(0, "a")
		time.Sleep(3 * time.Second)
		require.True(t, live.Load())
	})
}

func TestBatchIsFullAtBatchBytes(t *testing.T) {
	for _, mix := range []bool{false, true} {
		t.Run(fmt.Sprint("mixed ", mix), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				var l batchLog
				var values []string
				for _, size := range []int{40, 40, 40, 60, 500, 10, 90} {
					values = append(values, strings.Repeat("v", size))
				}
				f.Produce(t, topic, 0, kafkatest.Values(values...))
				f.start(rcworker.Config{HandleBatch: l.handle, BatchBytes: 100, BatchWait: time.Hour, MixPartitions: mix})
				f.awaitCommit(0, 7)
				require.Equal(t, []int{2, 2, 1, 2}, l.batchSizes())
			})
		})
	}
}
