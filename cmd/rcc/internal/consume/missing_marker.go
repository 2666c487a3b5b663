package consume

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// missingMarkerWarning begins the consumer's warning about a transaction that the list has decided. No hook reports that.
const missingMarkerWarning = "a transaction's marker is missing"

// markerLogger passes that warning to a wrongVerdicts, which prints it only if the read has covered the transaction.
type markerLogger struct {
	next     kgo.Logger
	verdicts *wrongVerdicts
}

// options returns the options that make a consumer report to w.
func (w *wrongVerdicts) options(a *cli.App) []kgo.Opt {
	return []kgo.Opt{rcconsumer.WithHooks(w), kgo.WithLogger(markerLogger{a.ClientLogger(), w})}
}

// Level implements [kgo.Logger].
func (l markerLogger) Level() kgo.LogLevel { return max(l.next.Level(), kgo.LogLevelWarn) }

// Log implements [kgo.Logger].
func (l markerLogger) Log(level kgo.LogLevel, message string, keyvals ...any) {
	if level <= l.next.Level() {
		l.next.Log(level, message, keyvals...)
	}
	if strings.HasPrefix(message, missingMarkerWarning) {
		l.verdicts.OnAnomaly(rcconsumer.Anomaly{
			Kind: rcconsumer.AnomalyKindUnmarked, Topic: logValue[string](keyvals, "topic"), Partition: logValue[int32](keyvals, "partition"),
			Offset: logValue[int64](keyvals, "offset"), ProducerID: logValue[int64](keyvals, "producer_id"),
			Detail: missingMarkerWarning + ", so the broker's list of aborted transactions has decided it: " + logValue[string](keyvals, "detail"),
		})
	}
}

func logValue[T any](keyvals []any, key string) (value T) {
	for i := 0; i+1 < len(keyvals); i += 2 {
		if keyvals[i] == key {
			value, _ = keyvals[i+1].(T)
		}
	}
	return value
}
