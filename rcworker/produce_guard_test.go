package rcworker_test

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

const refusal = "use rcworker.Produce or rcworker.ProduceSync in a handler, and elsewhere a kgo.Client of your own"

type refusedRoute func(context.Context, *rcconsumer.Consumer, *kgo.Record)

var refusedRoutes = map[string]refusedRoute{
	"Produce":    func(ctx context.Context, c *rcconsumer.Consumer, r *kgo.Record) { c.Produce(ctx, r, nil) },
	"TryProduce": func(ctx context.Context, c *rcconsumer.Consumer, r *kgo.Record) { c.TryProduce(ctx, r, nil) },
	"Kgo":        func(ctx context.Context, c *rcconsumer.Consumer, r *kgo.Record) { c.Kgo().ProduceSync(ctx, r) },
	"a promise's substitute": func(ctx context.Context, c *rcconsumer.Consumer, r *kgo.Record) {
		c.Produce(ctx, r, func(*kgo.Record, error) { c.TryProduce(ctx, &kgo.Record{Topic: outputTopic}, nil) })
	},
}

func TestOtherRecordsStopRun(t *testing.T) {
	for name, produce := range refusedRoutes {
		for way, start := range singleRecordWays {
			t.Run(name+", "+way, func(t *testing.T) {
				withOutputAndLetters(t, func(t *testing.T, f *fixture) {
					var m *member
					m = start(f, rcworker.Config{Retries: -1, DeadLetterTopic: deadTopic}, func(ctx context.Context, r *kgo.Record) error {
						if r.Offset == 1 {
							produce(ctx, m.Consumer(), outputOf(r))
						}
						return nil
					})
					f.produce(0, "abc")
					err := m.wait()
					require.ErrorContains(t, err, "a kgo.Client of your own")
					if way != "Transform" {
						require.ErrorContains(t, err, refusal)
					}
					require.LessOrEqual(t, f.committed(0), int64(1))
					require.Empty(t, f.output())
				})
			})
		}
	}
}

func TestRefusedRecordMakesNoDeadLetter(t *testing.T) {
	withOutputAndLetters(t, func(t *testing.T, f *fixture) {
		var m *member
		m = f.start(rcworker.Config{Retries: -1, DeadLetterTopic: deadTopic, Handle: func(ctx context.Context, r *kgo.Record) error {
			return m.Consumer().Kgo().ProduceSync(ctx, outputOf(r)).FirstErr()
		}})
		f.produce(0, "a")
		require.ErrorContains(t, m.wait(), refusal)
		require.Empty(t, readAll(t, f.Cluster, deadTopic))
	})
}

func TestRefusalEndsTheCallThatWouldStoreItsOffset(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		var m *member
		var stored journal
		m = f.start(rcworker.Config{Handle: stored.after(func(ctx context.Context, r *kgo.Record) error {
			m.Consumer().Produce(ctx, outputOf(r), nil)
			return ctx.Err()
		})}, storingOffsets)
		f.produce(0, "a")
		require.ErrorContains(t, m.wait(), refusal)
		require.Empty(t, stored.of(0))
	})
}

// idleWorker has joined its group, but does not run yet.
func (f *fixture) idleWorker(handle handler) *rcworker.Worker {
	w, err := rcworker.New(rcworker.Config{Handle: handle}, slices.Concat(f.Options(), []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic)})...)
	require.NoError(f.t, err)
	f.t.Cleanup(w.Consumer().Close)
	return w
}

func TestRecordThatPrecedesRunPasses(t *testing.T) {
	for name, produce := range refusedRoutes {
		if name == "a promise's substitute" { // that one follows Run
			continue
		}
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				w := f.idleWorker(func(context.Context, *kgo.Record) error {
					stop()
					return nil
				})
				produce(ctx, w.Consumer(), &kgo.Record{Topic: topic})
				require.NoError(t, w.Run(ctx))
				require.EqualValues(t, 1, f.committed(0))
			})
		})
	}
}

// The service's worker has not begun to run, and a record's own context would hide the handler's from the hook.
func TestReplayThatUsesTheServicesClientCommitsNothing(t *testing.T) {
	for name, own := range map[string]context.Context{"Produce": context.Background(), "TryProduce": context.Background(), "Kgo": nil} {
		t.Run(name, func(t *testing.T) {
			withOutputAndLetters(t, func(t *testing.T, f *fixture) {
				f.write(lettersOf(0, 3)...)
				service := f.idleWorker(new(journal).handle)
				r := replayer{fixture: f, cfg: rcworker.Config{Handle: func(ctx context.Context, _ *kgo.Record) error {
					refusedRoutes[name](ctx, service.Consumer(), &kgo.Record{Topic: outputTopic, Context: own})
					return nil
				}}}
				_, err := r.run(allWaiting, time.Minute)
				require.ErrorContains(t, err, refusal)
				require.LessOrEqual(t, f.Fake().GroupInfo(replayGroup).Commits[deadTopic][0].Offset, int64(0))
			})
		})
	}
}

// shippingLog sends each line to Kafka through a worker's client.
type shippingLog struct{ member atomic.Pointer[member] }

func (l *shippingLog) Write(line []byte) (int, error) {
	l.member.Load().Consumer().Produce(context.Background(), &kgo.Record{Topic: outputTopic, Value: slices.Clone(line)}, nil)
	return len(line), nil
}

// The worker logs the second failure under its lock.
func TestLoggerThatProducesDoesNotDeadlock(t *testing.T) {
	for way, start := range singleRecordWays {
		t.Run(way, func(t *testing.T) {
			withOutput(t, 2, func(t *testing.T, f *fixture) {
				var log shippingLog
				m := start(f, rcworker.Config{Concurrency: 2}, func(context.Context, *kgo.Record) error {
					time.Sleep(5 * time.Second)
					return errHandler
				}, rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
				log.member.Store(m)
				f.produce(0, "a")
				f.produce(1, "b")
				require.ErrorIs(t, m.wait(), errHandler)
			})
		})
	}
}

func TestLastingFailureOfTheProducerStopsRun(t *testing.T) {
	for advice, fault := range map[string]kfake.Fault{
		"grant WRITE on the topic, and restart": {Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.ClusterAuthorizationFailed, Count: 1},
		"the producer has stopped, so restart":  {Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.OutOfOrderSequenceNumber, Count: 1},
	} {
		for way, handle := range map[string]handler{"Produce": produceKey, "ProduceSync": produceKeySync} {
			t.Run(fault.Err.Message+", "+way, func(t *testing.T) {
				withOutput(t, 1, func(t *testing.T, f *fixture) {
					f.produce(0, "a")
					f.Fake().Fault(fault)
					m := f.start(rcworker.Config{Retries: math.MaxInt, Handle: handle}, kgo.StopProducerOnDataLossDetected())
					time.AfterFunc(time.Minute, m.cancel)
					require.ErrorContains(t, m.wait(), advice)
					require.LessOrEqual(t, f.committed(0), int64(0))
				})
			})
		}
	}
}
