package rcworker

import (
	"context"
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"
)

func TestContextOfAnEndedMixedBatchIsNotRetained(t *testing.T) {
	w := &Worker{storesOwnOffsets: true, base: context.Background()}
	w.halted, w.halt = context.WithCancelCause(context.Background())
	defer w.halt(nil)
	c := w.newCallContextLocked()
	c.end(errBatchEnded)
	ended := weak.Make(c)
	runtime.GC()
	require.Nil(t, ended.Value())
}
