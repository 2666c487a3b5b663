package rcconsumer

import (
	"time"
)

// backoff doubles from first up to most.
func backoff(n int, first, most time.Duration) time.Duration {
	return min(first<<min(max(n-1, 0), 20), max(first, most))
}

// once limits how often the same error is told.
type once struct {
	text string
	at   time.Time
}

// fresh reports whether err is another error than last time, or long enough ago.
func (o *once) fresh(err error, now time.Time) bool {
	text := err.Error()
	if text == o.text && now.Sub(o.at) < time.Second {
		return false
	}
	o.text, o.at = text, now
	return true
}
