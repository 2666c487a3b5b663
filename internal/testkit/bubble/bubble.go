// Package bubble runs tests on virtual time, also under the race detector.
//
// A goroutine in a [synctest] bubble runs a timer itself if that is already due, with a state of the race
// detector that the whole bubble shares. Two threads that do so at once corrupt it, and the process crashes
// (golang/go#78156). One thread cannot. The detector compares the order of accesses, so it needs no second.
package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// Test is like [synctest.Test]. Under the race detector, GOMAXPROCS is 1 while any call runs.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if RaceDetector {
		threads.limit()
		defer threads.release()
	}
	synctest.Test(t, test)
}

var threads threadLimit

type threadLimit struct {
	mu      sync.Mutex
	bubbles int
	usual   int // GOMAXPROCS before the first of them
}

func (l *threadLimit) limit() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bubbles == 0 {
		l.usual = runtime.GOMAXPROCS(1)
	}
	l.bubbles++
}

func (l *threadLimit) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bubbles--
	if l.bubbles == 0 {
		runtime.GOMAXPROCS(l.usual)
	}
}
