package rcworker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// flush suspends kgo.ProducerLinger until the producer's buffer is empty. It does not wait.
func (m *marker) flush() { signal(m.flushDue) }

// runFlushes serves all callers of flush. A Flush of their own would add a third to the CPU time of each ProduceSync.
func (m *marker) runFlushes(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.flushDue:
			_ = m.w.consumer.Flush(ctx) // the promises get the records' results
		}
	}
}

// quietFlushes is the application's logger, without a line at the info level for each ProduceSync.
type quietFlushes struct{ kgo.Logger }

func (l quietFlushes) Log(level kgo.LogLevel, msg string, keyvals ...any) {
	if msg != "flushing" || l.Level() >= kgo.LogLevelDebug {
		l.Logger.Log(level, msg, keyvals...)
	}
}
