package rcconsumer

import (
	"log/slog"
	"sync"
	"time"
)

// The limits for one subject in each defaultLogInterval. A loss often hits all partitions at once, and
// the operator needs the offsets of each.
const (
	defaultLogInterval = time.Minute
	maxAnomalyLines    = 1
	maxLossLines       = 100
)

// defaultLog writes the warnings that must not be silent to slog.Default, for a program that has set no
// logger. Each subject has its own limit, so a frequent one hides no other. It is safe for concurrent use.
type defaultLog struct {
	mu        sync.Mutex
	intervals map[string]logInterval // the latest of each subject
}

type logInterval struct {
	start    time.Time
	warnings int
}

func (l *defaultLog) warn(subject string, maxLines int, message string, keyvals ...any) {
	switch n := l.count(subject); {
	case n < maxLines:
		slog.Warn(message, keyvals...)
	case n == maxLines:
		slog.Warn(message+"; without a logger, further such lines are dropped for up to a minute", keyvals...)
	}
}

// count adds a warning, and returns its number in the subject's interval.
func (l *defaultLog) count(subject string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.intervals == nil {
		l.intervals = make(map[string]logInterval)
	}
	interval := l.intervals[subject]
	if time.Since(interval.start) >= defaultLogInterval {
		interval = logInterval{start: time.Now()}
	}
	interval.warnings++
	l.intervals[subject] = interval
	return interval.warnings
}
