package kgovalue

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Warn logs to the logger of rcconsumer.WithSlog, or else to that of kgo.WithLogger, or else to slog.Default. A slog
// handler can take a trace from ctx, which may be nil.
func Warn(ctx context.Context, source Source, msg string, keyvals ...any) {
	toSlog, toKgo := Option[*slog.Logger]{"WithSlog"}.Of(source), WithLogger.Of(source)
	switch {
	case toSlog != nil || toKgo == nil:
		cmp.Or(toSlog, slog.Default()).WarnContext(cmp.Or(ctx, context.Background()), msg, keyvals...)
	case toKgo.Level() >= kgo.LogLevelWarn:
		toKgo.Log(kgo.LogLevelWarn, msg, keyvals...)
	}
}
