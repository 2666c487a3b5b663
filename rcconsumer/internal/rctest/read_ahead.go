package rctest

import (
	"context"
	"log/slog"
	"sync/atomic"
)

// AheadRuns counts the runs of read-ahead that have ended, from the log of consumers. The zero
// value is ready for use.
type AheadRuns struct {
	runs, bytes atomic.Int64
}

// Count returns the number of runs that delivered a range.
func (a *AheadRuns) Count() int64 { return a.runs.Load() }

// Bytes returns the record bytes that the runs delivered.
func (a *AheadRuns) Bytes() int64 { return a.bytes.Load() }

// Handler returns a handler for the logger of rcconsumer.WithSlog.
func (a *AheadRuns) Handler() slog.Handler { return aheadHandler{a} }

type aheadHandler struct{ counts *AheadRuns }

func (aheadHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelDebug
}

func (h aheadHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h aheadHandler) WithGroup(string) slog.Handler      { return h }

func (h aheadHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Message != "read-ahead ended" {
		return nil
	}
	for attr := range r.Attrs {
		if attr.Key == "bytes" && attr.Value.Int64() > 0 {
			h.counts.runs.Add(1)
			h.counts.bytes.Add(attr.Value.Int64())
		}
	}
	return nil
}
