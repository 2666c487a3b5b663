package rckafkago

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// repeatInterval is the least time between two warnings that differ only in their error.
const repeatInterval = 10 * time.Second

// logger passes kgo's log to the loggers of a config, which may be nil.
type logger struct {
	info, errors kafka.Logger

	mu       sync.Mutex
	warnedAt map[string]time.Time // has no entry older than prunedAt minus repeatInterval
	prunedAt time.Time
}

func newLogger(info, errors kafka.Logger) *logger {
	return &logger{info: info, errors: errors, warnedAt: map[string]time.Time{}}
}

// options sets no logger if the config has none. The consumer then reports loss events and proven leaks to slog.Default.
func (l *logger) options() []kgo.Opt {
	if l.Level() == kgo.LogLevelNone {
		return nil
	}
	return []kgo.Opt{kgo.WithLogger(l)}
}

func (l *logger) Level() kgo.LogLevel {
	switch {
	case l.info != nil:
		return kgo.LogLevelInfo
	case l.errors != nil:
		return kgo.LogLevelWarn
	default:
		return kgo.LogLevelNone
	}
}

func (l *logger) Log(level kgo.LogLevel, message string, keyvals ...any) {
	warning := level <= kgo.LogLevelWarn
	to := l.info
	if warning && l.errors != nil {
		to = l.errors
	}
	if to == nil || level > kgo.LogLevelInfo {
		return
	}
	var fields, subject strings.Builder
	for i := 0; i+1 < len(keyvals); i += 2 {
		field := fmt.Sprintf(" %v=%q", keyvals[i], fmt.Sprint(keyvals[i+1]))
		fields.WriteString(field)
		if keyvals[i] != "err" {
			subject.WriteString(field)
		}
	}
	if !warning || l.allow(message+subject.String()) {
		to.Printf("%s%s", message, fields.String())
	}
}

// allow reports whether a warning is due, and records it.
func (l *logger) allow(warning string) bool {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.warnedAt[warning]) < repeatInterval {
		return false
	}
	if now.Sub(l.prunedAt) >= repeatInterval {
		maps.DeleteFunc(l.warnedAt, func(_ string, at time.Time) bool { return now.Sub(at) >= repeatInterval })
		l.prunedAt = now
	}
	l.warnedAt[warning] = now
	return true
}
