package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestHotKeyDoesNotOutlastTheDrain(t *testing.T) {
	kafkatest.Slow(t)
	for _, handlerTime := range []time.Duration{100 * time.Millisecond, time.Second} {
		for _, nth := range []int{2, 20} {
			for _, runTime := range []time.Duration{2 * time.Second, 30 * time.Second} {
				t.Run(fmt.Sprint(handlerTime, " every ", nth, " for ", runTime), func(t *testing.T) {
					withFixture(t, 1, func(t *testing.T, f *fixture) {
						f.Produce(t, topic, 0, keyedRecords(10_000, nth, "hot"))
						var j journal
						m := f.start(rcworker.Config{Concurrency: 64, Handle: j.after(func(ctx context.Context, _ *kgo.Record) error { return work(ctx, handlerTime) })})
						time.Sleep(runTime)
						require.NoError(t, m.stop())
						require.EqualValues(t, len(j.of(0)), f.committed(0))
						require.Greater(t, len(j.of(0)), nth*int(runTime/handlerTime), "the hot key was not always busy")
					})
				})
			}
		}
	}
}

func TestStuckPartitionsDoNotStopTheCommitsOfAnother(t *testing.T) {
	const healthy = 7
	withFixture(t, healthy+1, func(t *testing.T, f *fixture) {
		f.start(rcworker.Config{Concurrency: 64, Retries: math.MaxInt, MaxUncommitted: rcworker.Limit{Records: 4000}, Handle: failAt("hot")})
		for p := range int32(healthy) {
			f.Produce(t, topic, p, keyedRecords(3000, 3000, "hot"))
			time.Sleep(3 * time.Second)
		}
		f.produce(healthy, strings.Repeat("abcde", 1000))
		f.awaitCommit(healthy, 5000)
	})
}

func TestBurstDoesNotStopThePolls(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.start(rcworker.Config{Concurrency: 2, Order: rcworker.Unordered, Handle: slowAt("s", 2*time.Second)}, rcconsumer.MaxPollInterval(time.Minute))
		f.awaitCommit(0, 1)
		f.produce(0, strings.Repeat("s", 600))
		time.Sleep(5 * time.Minute)
		require.Empty(t, m.log.String())
	})
}

// The quickest calls finish first, and each burst of starts lowers the mean further.
func TestStopWithSkewedKeysAndUnevenCallsFitsTheDrain(t *testing.T) {
	const partitions = 12
	seed, times := testseed.Add(t, 1), []time.Duration{5 * time.Second, 15 * time.Second, 27 * time.Second, time.Minute}
	for name, draw := range map[string]func(*rand.Rand) float64{"uniform": func(r *rand.Rand) float64 { return 2 * r.Float64() }, "exponential": (*rand.Rand).ExpFloat64} {
		for _, after := range times[:kafkatest.ByTier(1, len(times), len(times))] {
			t.Run(fmt.Sprint(name, " ", after), func(t *testing.T) {
				withFixture(t, partitions, func(t *testing.T, f *fixture) {
					r := rand.New(rand.NewPCG(seed, uint64(after)))
					keys := rand.NewZipf(r, 1.1, 1, 100_000)
					var batches [partitions]kafkatest.Batch
					for range 100_000 {
						key := keys.Uint64()
						callTime := time.Duration(draw(r) * float64(200*time.Millisecond))
						b := &batches[key%partitions]
						b.Records = append(b.Records, kafkatest.Record{Key: fmt.Append(nil, key), Value: []byte(callTime.String())})
					}
					for p, b := range batches {
						f.Produce(t, topic, int32(p), b)
					}
					m := f.start(rcworker.Config{Concurrency: 256, Handle: func(ctx context.Context, r *kgo.Record) error {
						callTime, err := time.ParseDuration(string(r.Value))
						return errors.Join(err, work(ctx, callTime))
					}})
					time.Sleep(after)
					began, handled := time.Now(), m.Stats().Handled
					err := m.stop()
					t.Logf("%d records before a stop of %v", handled, time.Since(began))
					require.NoError(t, err)
				})
			})
		}
	}
}

// A worker that has forgotten the slow calls of one import queues more of the next than a drain can finish.
func TestStopDuringASecondImportFitsTheDrain(t *testing.T) {
	const partitions, importKeys = 8, "abcd" // each partition has these keys
	for name, c := range map[string]struct {
		firstPerKey int
		callTime    time.Duration
	}{
		"equal imports":                {firstPerKey: 50, callTime: 500 * time.Millisecond},
		"the first looks like a stall": {firstPerKey: 1, callTime: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, partitions, func(t *testing.T, f *fixture) {
				m := f.start(rcworker.Config{Concurrency: 64, Handle: func(ctx context.Context, r *kgo.Record) error {
					if strings.Contains(importKeys, string(r.Key)) {
						return work(ctx, c.callTime)
					}
					return work(ctx, 20*time.Millisecond)
				}})
				trickle := func(d time.Duration) {
					const interval = time.Second / 5
					for i := range int32(d / interval) {
						f.produce(i%partitions, "q")
						time.Sleep(interval)
					}
				}
				produceImport := func(perKey int) {
					for p := range int32(partitions) {
						f.produce(p, strings.Repeat(importKeys, perKey))
					}
				}
				trickle(10 * time.Second)
				produceImport(c.firstPerKey)
				trickle(time.Duration(c.firstPerKey)*c.callTime + 15*time.Second)
				produceImport(50)
				trickle(2 * time.Second)
				require.NoError(t, m.stop())
			})
		})
	}
}
