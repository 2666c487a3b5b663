// Package readable lets a worker tell a table by when a handler's input was readable in Kafka.
package readable

import (
	"sync"
	"time"
)

// Key has a *[Latest] in the context of a worker's handler. The call's inputs were readable by that time.
type Key struct{}

// Latest is the latest of several times. It is safe for concurrent use, and its zero value has the zero time.
type Latest struct {
	mu sync.Mutex
	at time.Time
}

// Add includes a time.
func (l *Latest) Add(t time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.After(l.at) {
		l.at = t
	}
}

// Time returns the latest time so far.
func (l *Latest) Time() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.at
}
