package rcworker

import (
	"context"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcworker/internal/tracker"
)

func TestContextOfAnEndedMixedBatchIsNotRetained(t *testing.T) {
	w := &Worker{storesOwnOffsets: true, base: context.Background(), stop: newStop()}
	defer w.stop.halt(nil)
	c := w.newCallContextLocked()
	c.end(errBatchEnded)
	ended := weak.Make(c)
	runtime.GC()
	require.Nil(t, ended.Value())
}

// A transform renews the context after a change of the log. Its jobs would otherwise seem to be older than any Sync.
func TestRenewedContextKeepsTheTimeOfItsInputs(t *testing.T) {
	p, polled := new(tracker.Partition), time.Now()
	w := &Worker{base: context.Background(), contexts: make(map[*tracker.Partition]partitionContext)}
	w.newContextLocked(p)
	w.contexts[p].ctx.readableBy.Add(polled)
	w.newContextLocked(p)
	require.Equal(t, polled, w.contexts[p].ctx.readableBy.Time())
}
