// Package linklimit adapts the size and timeout of Fetch requests to a slow link. A
// response that times out is lost whole, so repeating the request would stall forever.
package linklimit

import (
	"math"
	"time"
)

const (
	// shrinkFactor divides the size after a timeout.
	shrinkFactor = 4
	// minBytes is the lowest size limit. A broker exceeds it to return one batch.
	minBytes = 16 << 10
	// maxDoublings bounds the growth of the timeout.
	maxDoublings = 6
	// A response is fast if it takes less than the timeout divided by fastDivisor.
	fastDivisor = 4
)

// Limit is the state of the link to one broker. The zero value limits nothing. It is not
// safe for concurrent use.
type Limit struct {
	maxBytes  int64 // 0 if there is no limit
	doublings int   // of the timeout
}

// MaxBytes returns the size limit of the next request.
func (l *Limit) MaxBytes() int64 {
	if l.maxBytes == 0 {
		return math.MaxInt32
	}
	return l.maxBytes
}

// Timeout returns the timeout of the next request, which is at least base.
func (l *Limit) Timeout(base time.Duration) time.Duration { return base << l.doublings }

// TimedOut records a timeout of a request for size bytes. receiving is set if the
// response had begun to arrive. From the second such timeout on, the timeout grows too,
// because a single batch may be too large. A silent broker must not prolong it.
func (l *Limit) TimedOut(size int64, receiving bool) {
	if receiving && l.maxBytes != 0 {
		l.doublings = min(l.doublings+1, maxDoublings)
	}
	l.maxBytes = max(minBytes, size/shrinkFactor)
}

// Received records a response. A fast one first shortens the timeout, and then raises the
// size limit if it was large enough to be evidence.
func (l *Limit) Received(size int64, took, timeout time.Duration) {
	switch {
	case l.maxBytes == 0, took >= timeout/fastDivisor:
	case l.doublings > 0:
		l.doublings--
	case size >= l.maxBytes/shrinkFactor:
		l.maxBytes = min(2*l.maxBytes, math.MaxInt32)
	}
}
