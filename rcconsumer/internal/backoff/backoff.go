// Package backoff paces repeated work: retries, log lines, and requests to a broker
// that throttles the client.
package backoff

import (
	"time"
)

// Exponential returns the delay after the nth consecutive failure. The delay
// starts at first and doubles up to limit.
func Exponential(n int, first, limit time.Duration) time.Duration {
	return min(first<<min(max(n-1, 0), 20), max(first, limit))
}

// LogLimiter suppresses repeats of an error. The zero value is ready to use.
type LogLimiter struct {
	text string
	at   time.Time
}

// Allow reports whether to log err. It allows a repeat of the previous error
// once a second.
func (o *LogLimiter) Allow(err error, now time.Time) bool {
	text := err.Error()
	if text == o.text && now.Sub(o.at) < time.Second {
		return false
	}
	o.text = text
	o.at = now
	return true
}
