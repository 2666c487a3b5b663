// Package chanlock provides a mutex for critical sections that sleep or do I/O.
//
// A goroutine that waits for a [sync.Mutex] stops the virtual clock of
// testing/synctest, so a holder that sleeps never wakes. Waiting for a channel
// lets the clock advance.
package chanlock

import (
	"context"
	"sync"
)

// Mutex is a mutual exclusion lock. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock blocks until it acquires m.
func (m *Mutex) Lock() { m.channel() <- struct{}{} }

// LockContext is like Lock, but returns false without the lock once ctx has ended.
func (m *Mutex) LockContext(ctx context.Context) bool {
	if ctx.Err() != nil {
		return false
	}
	select {
	case m.channel() <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (m *Mutex) channel() chan struct{} {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	return m.held
}

// Unlock releases m. It panics if m is not locked.
func (m *Mutex) Unlock() {
	select {
	case <-m.held:
	default:
		panic("chanlock: unlock of an unlocked mutex")
	}
}
