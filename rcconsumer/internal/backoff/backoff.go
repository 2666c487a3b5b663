// Package backoff paces repeated work: retries, log lines, and requests to a broker
// that throttles the client.
package backoff

import (
	"time"
)

// Exponential doubles from first up to most.
func Exponential(n int, first, limit time.Duration) time.Duration {
	return min(first<<min(max(n-1, 0), 20), max(first, limit))
}

// LogLimiter limits how often the same error is told.
type LogLimiter struct {
	text string
	at   time.Time
}

// Allow reports whether err is another error than last time, or long enough ago.
func (o *LogLimiter) Allow(err error, now time.Time) bool {
	text := err.Error()
	if text == o.text && now.Sub(o.at) < time.Second {
		return false
	}
	o.text, o.at = text, now
	return true
}
