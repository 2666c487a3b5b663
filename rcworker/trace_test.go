package rcworker_test

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

type spanKey struct{}

// propagator passes a trace from a fetched record's context to a produced record's header, as kotel does.
type propagator struct{}

func (propagator) OnFetchRecordBuffered(r *kgo.Record) {
	if r.Context == nil {
		r.Context = context.Background()
	}
	r.Context = context.WithValue(r.Context, spanKey{}, string(r.Key))
}

func (propagator) OnProduceRecordBuffered(r *kgo.Record) {
	r.Headers = append(r.Headers, kgo.RecordHeader{Key: "trace", Value: fmt.Append(nil, r.Context.Value(spanKey{}))})
}

func (f *fixture) traces(topic string) string {
	var traces []string
	for _, r := range readAll(f.t, f.Cluster, topic) {
		traces = append(traces, headerOf(r, "trace"))
	}
	return strings.Join(traces, " ")
}

func TestOutputsAndDeadLettersContinueTheirInputsTrace(t *testing.T) {
	reject := func(ctx context.Context, r *kgo.Record) error { return rcworker.Permanent(failAt("x")(ctx, r)) }
	for name, cfg := range map[string]rcworker.Config{
		"Handle":      {Handle: reject},
		"HandleBatch": {BatchSize: 1, HandleBatch: func(ctx context.Context, records []*kgo.Record) error { return reject(ctx, records[0]) }},
		"Transform": {Transform: func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			return []*kgo.Record{{Topic: outputTopic}, {Topic: outputTopic, Context: context.WithValue(ctx, spanKey{}, "own")}}, reject(ctx, r)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(deadTopic, 1)
				f.produce(0, "axb")
				cfg.Retries = -1
				cfg.DeadLetterTopic = deadTopic
				start, want := f.start, ""
				if cfg.Transform != nil {
					start = f.startTransform
					want = "a own b own"
				}
				start(cfg, kgo.WithHooks(propagator{}))
				f.awaitCommit(0, 3)
				require.Equal(t, want, f.traces(outputTopic))
				require.Equal(t, "x", f.traces(deadTopic))
			})
		})
	}
}

// With pools, a record's context refers to its batch.
func TestWaitingOutputsDoNotRetainTheirInputs(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "s")
		var inputs sync.Map
		m := f.startTransform(rcworker.Config{Concurrency: 2, Transform: func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			inputs.Store(string(r.Key), weak.Make(r))
			return []*kgo.Record{{Topic: outputTopic}}, slowAt("s", 15*time.Second)(ctx, r)
		}}, kgo.WithHooks(propagator{}), kgo.WithPools(new(recordPool)))
		for i, key := range []string{"a", "b"} {
			f.await("the call", func() bool { return m.Stats().Running == 1 })
			f.produce(0, key)
			f.await("the output", func() bool { return m.Stats().Handled == int64(i+1) })
		}
		runtime.GC()
		input, _ := inputs.Load("a")
		require.Nil(t, input.(weak.Pointer[kgo.Record]).Value())
		f.awaitCommit(0, 3)
		require.Equal(t, "s a b", f.traces(outputTopic))
	})
}

// traceLogger adds the trace of a line's context.
type traceLogger struct{ slog.Handler }

func (h traceLogger) Handle(ctx context.Context, r slog.Record) error {
	r.Add("trace", ctx.Value(spanKey{}))
	return h.Handler.Handle(ctx, r)
}

func TestFailuresAreLoggedWithTheirRecordsContext(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.createTopic(deadTopic, 1)
		f.produce(0, "xy") // the line for y waits for the next report
		var log syncLog
		m := f.start(rcworker.Config{Handle: func(context.Context, *kgo.Record) error { return errHandler }, Retries: 1, DeadLetterTopic: deadTopic},
			kgo.WithHooks(propagator{}), rcconsumer.WithSlog(slog.New(traceLogger{slog.NewTextHandler(&log, nil)})))
		f.awaitCommit(0, 2)
		require.NoError(t, m.stop())
		for offset, trace := range "xy" {
			for _, msg := range []string{"retrying a record", "dead-letter topic"} {
				require.Regexp(t, fmt.Sprintf(`%s".* offset=%d .* trace=%c`, msg, offset, trace), log.String())
			}
		}
	})
}
