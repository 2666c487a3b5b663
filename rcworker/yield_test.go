package rcworker_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// It needs the real clock, which passes while a handler computes. A slow machine only adds turns.
func TestHandlerThatComputesLetsOtherGoroutinesRun(t *testing.T) {
	kafkatest.Slow(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const records, handlers = 1000, 64
	f := &fixture{kafkatest.Fake(t, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(1, topic)}}), t}
	f.Produce(t, topic, 0, keyedRecords(records, records, "a"))
	var calls atomic.Int64
	f.start(rcworker.Config{Concurrency: handlers, Handle: func(context.Context, *kgo.Record) error {
		for began := time.Now(); time.Since(began) < time.Millisecond; {
		}
		calls.Add(1)
		return nil
	}})

	turns := make(map[int64]bool)
	for deadline := time.Now().Add(kafkatest.Timeout); calls.Load() < records && time.Now().Before(deadline); runtime.Gosched() {
		turns[calls.Load()] = true
	}
	require.Greater(t, len(turns), records/handlers/3, "Go's preemption alone gives a turn after ten calls of each handler")
}
