// Package fetchsize adapts the size and timeout of Fetch requests to the link to one
// broker. It does no I/O, reads no clock and takes no lock.
//
// A client gets one response per round trip, so a fixed partition limit caps the speed at
// which it catches up. A response that times out is lost whole, so on a slow link a fixed
// size would stall it forever. The consumer uses only [Recovery], and reads ahead instead of
// growing its requests.
package fetchsize

import (
	"cmp"
	"math"
	"time"
)

// Growth.
const (
	// maxGrown is the most that the partitions with a backlog request together.
	maxGrown = 14 << 20
	// maxGrownResponse leaves room for other partitions. It limits only records; a list of tiny
	// aborted transactions adds 12 %, and the response must stay below 16 MiB.
	maxGrownResponse = maxGrown + 256<<10
	// maxStep is the largest factor by which the size changes at once.
	maxStep = 8
	// headroom is the number of round trips that a response should keep the application busy.
	headroom = 2
	// slow is the duration that growth aims to stay below. Other partitions and seeks wait
	// for the response.
	slow = time.Second
	// noticeable is the duration from which a larger response must also be a faster one.
	noticeable = 200 * time.Millisecond
	// A broker that responds within nearby has little latency to hide. Responses above
	// maxNearby would only cost memory and cache misses.
	nearby    = 10 * time.Millisecond
	maxNearby = 8 << 20
	// holdResponses is the number of responses after which a ceiling doubles.
	holdResponses = 16
)

// Limits are the size limits of a request, in bytes.
type Limits struct {
	Response  int64
	Partition int64
}

// Response describes a successful Fetch.
type Response struct {
	Bytes int64 // of records
	// Backlog is the part of Bytes from partitions that have more to read.
	Backlog int64
	// Took is the round trip, and Timeout its limit.
	Took, Timeout time.Duration
	// Busy is the time since the previous response in which the application did not wait
	// for this one.
	Busy time.Duration
	// Empty is set if no partition that had a backlog returned records.
	Empty     bool
	Throttled bool
}

// EstimateBacklog returns the bytes in the offsets [next, end), assuming that they are as
// dense as the bytes that were just read from [from, next).
func EstimateBacklog(bytes int, from, next, end int64) int64 {
	bytesPerOffset := float64(bytes) / float64(max(1, next-from))
	return int64(min(math.MaxInt32, bytesPerOffset*float64(max(0, end-next))))
}

// Controller is the state of the link to one broker. The zero value changes no limit. It
// is not safe for concurrent use.
type Controller struct {
	Recovery

	grown   int64    // for all partitions with a backlog together
	sent    int64    // the part of grown that the latest request used
	ceiling int64    // for grown; 0 if there is none
	held    int      // responses since the ceiling changed
	last    Response // the previous response
}

// Grow returns the limits for a request in which n partitions have a backlog. Only those
// get the returned partition limit. They take at most half of base.Response, because the
// caller's memory and read limits must also cover framing and other partitions. n is 0 if
// the user has set the partition limit.
func (c *Controller) Grow(base Limits, n int) Limits {
	c.sent = min(c.grown, base.Response/2)
	if n == 0 || c.sent/int64(n) <= base.Partition {
		c.sent = 0
		return base
	}
	return Limits{Response: min(base.Response, maxGrownResponse), Partition: c.sent / int64(n)}
}

// Received records the response to the latest request.
func (c *Controller) Received(r Response) {
	c.Recovery.Received(r.Bytes, r.Took, r.Timeout)
	last := c.last
	c.last = r
	switch {
	case r.Throttled:
		c.retreat(0)
	case c.sent > 0 && (r.Empty || r.Took > 2*slow): // tiered storage returns nothing if a read takes too long
		c.retreat(c.sent / 2)
	case r.Backlog == 0:
		c.grown /= 2
	case last.Backlog == 0: // the application had no backlog to keep it busy
	case c.sent > 0 && r.Took >= noticeable && 2*r.Bytes >= 3*last.Bytes && rate(r) < 1.1*rate(last): // bandwidth is the limit
		c.retreat(last.Backlog)
	default:
		c.follow(last, r)
	}
}

func rate(r Response) float64 { return float64(r.Bytes) / float64(max(1, r.Took)) }

// follow moves the size towards the bytes that the application processes in a few round
// trips. It grows only if the application has waited.
func (c *Controller) follow(last, r Response) {
	if r.Took < nearby && cmp.Or(c.ceiling, maxGrown) >= maxNearby {
		c.retreat(maxNearby)
	}
	c.held++
	if c.held >= holdResponses {
		c.ceiling = min(2*c.ceiling, maxGrown)
		c.held = 0
	}
	wanted := scale(last.Backlog, headroom*r.Took, r.Busy)
	if r.Busy >= r.Took {
		c.grown = min(c.grown, max(wanted, c.grown/maxStep))
		return
	}
	c.grown = max(c.grown, min(wanted, maxStep*r.Backlog, scale(r.Backlog, slow, r.Took), cmp.Or(c.ceiling, maxGrown)))
}

// scale returns size*a/b, at most maxGrown.
func scale(size int64, a, b time.Duration) int64 {
	return int64(min(maxGrown, float64(size)*float64(a)/float64(max(1, b))))
}

// retreat shrinks to size, and keeps growth from returning at once.
func (c *Controller) retreat(size int64) {
	c.grown = min(c.grown, size)
	c.ceiling = max(size, maxGrown/16)
	c.held = 0
}

// Failed records that the latest request got no response. Its size may be the cause, for
// example at a proxy.
func (c *Controller) Failed() {
	c.last = Response{}
	if c.sent > 0 {
		c.retreat(c.sent / shrinkFactor)
	}
}

// TimedOut is like Failed and [Recovery.TimedOut].
func (c *Controller) TimedOut(size int64, receiving bool) {
	c.Failed()
	c.grown = 0
	c.Recovery.TimedOut(size, receiving)
}
