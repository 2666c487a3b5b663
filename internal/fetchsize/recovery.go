package fetchsize

import (
	"cmp"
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

// Recovery makes requests smaller after a timeout. The zero value changes no limit. It is not
// safe for concurrent use.
type Recovery struct {
	maxBytes  int64 // 0 if there is no limit
	doublings int   // of the timeout
}

// MaxBytes returns the response limit that timeouts have imposed.
func (r *Recovery) MaxBytes() int64 { return cmp.Or(r.maxBytes, math.MaxInt32) }

// Timeout returns the timeout of the next request, which is at least base.
func (r *Recovery) Timeout(base time.Duration) time.Duration { return base << r.doublings }

// TimedOut records the timeout of a request for size bytes. receiving is set if the response
// had begun to arrive. From the second such timeout on, the timeout grows too, because a
// single batch may be too large. A silent broker must not prolong it.
func (r *Recovery) TimedOut(size int64, receiving bool) {
	if receiving && r.maxBytes != 0 {
		r.doublings = min(r.doublings+1, maxDoublings)
	}
	r.maxBytes = max(minBytes, size/shrinkFactor)
}

// Received records a response. A fast one first shortens the timeout, and then raises the
// size limit if it was large enough to be evidence.
func (r *Recovery) Received(bytes int64, took, timeout time.Duration) {
	switch {
	case r.maxBytes == 0, took >= timeout/fastDivisor:
	case r.doublings > 0:
		r.doublings--
	case bytes >= r.maxBytes/shrinkFactor:
		r.maxBytes = min(2*r.maxBytes, math.MaxInt32)
	}
}
