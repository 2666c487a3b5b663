package rcworker

import (
	"math"
	"sync/atomic"
)

// cancelledOutputs counts the outputs of given-up partitions that kgo still has. kgo fails such a record only once it can, which
// after an outage may be when the member has rejoined. It then also fails all records behind it, with any error.
type cancelledOutputs struct {
	buffered atomic.Int64
	// failed grows before the promises of the records that fail behind a cancelled one, because kgo runs promises in order.
	failed atomic.Int64
}

func (c *cancelledOutputs) areBuffered() bool { return c.buffered.Load() > 0 }

// outputCount counts the buffered outputs of one callContext. After cancel, they count as cancelledOutputs.
type outputCount struct {
	n         atomic.Int64 // negative after cancel
	cancelled *cancelledOutputs
}

func (c *outputCount) add()    { c.change(1) }
func (c *outputCount) remove() { c.change(-1) }

func (c *outputCount) change(by int64) {
	if c.n.Add(by) < 0 {
		c.cancelled.buffered.Add(by)
	}
}

func (c *outputCount) cancel() {
	const farBelowZero = math.MinInt64 / 2
	if n := c.n.Swap(farBelowZero); n > 0 {
		c.cancelled.buffered.Add(n)
	}
}
