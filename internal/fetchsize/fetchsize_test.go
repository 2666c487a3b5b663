package fetchsize

import (
	"cmp"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	mib = 1 << 20
	ms  = time.Millisecond
)

var defaults = Limits{Response: 50 * mib, Partition: mib}

// link simulates a broker with an endless backlog, and an application that processes one
// response while the next is in flight.
type link struct {
	base       Limits // zero: defaults
	partitions int    // 0: one
	latency    time.Duration
	transfer   time.Duration // per MiB
	process    time.Duration // per MiB
	emptyAbove int64         // larger requests return nothing; 0: no limit
	failAbove  int64         // larger requests fail; 0: no limit
	throttled  bool
	caughtUp   bool
}

// run returns the partition limit of n requests, in MiB rounded down.
func (l link) run(c *Controller, n int) (sizes []int64) {
	var previous int64
	for range n {
		partitions := max(1, l.partitions)
		limits := c.Grow(cmp.Or(l.base, defaults), partitions)
		sizes = append(sizes, limits.Partition/mib)
		bytes := min(limits.Response, limits.Partition*int64(partitions))
		if l.failAbove > 0 && bytes > l.failAbove {
			c.Failed()
			continue
		}
		if l.emptyAbove > 0 && bytes > l.emptyAbove {
			bytes = 0
		}
		r := Response{
			Bytes: bytes, Backlog: bytes, Took: l.latency + l.transfer*time.Duration(bytes)/mib, Timeout: 15 * time.Second,
			Busy: l.process * time.Duration(previous) / mib, Empty: bytes == 0, Throttled: l.throttled,
		}
		previous = bytes
		if l.caughtUp {
			r.Backlog = 0
		}
		c.Received(r)
	}
	return sizes
}

func TestGrowth(t *testing.T) {
	for name, test := range map[string]struct {
		link link
		want []int64
	}{
		"fast application":           {link{latency: 20 * ms, process: ms}, []int64{1, 1, 8, 14, 14}},
		"application keeps up":       {link{latency: 20 * ms, process: 10 * ms}, []int64{1, 1, 4, 4, 4}},
		"slow application":           {link{latency: 20 * ms, process: 20 * ms}, []int64{1, 1, 1, 1, 1}},
		"partitions share the size":  {link{latency: 20 * ms, partitions: 5}, []int64{1, 1, 2, 2, 2}},
		"many partitions":            {link{latency: 20 * ms, partitions: 20}, []int64{1, 1, 1, 1, 1}},
		"half of the response limit": {link{latency: 20 * ms, base: Limits{Response: 8 * mib, Partition: mib}}, []int64{1, 1, 4, 4, 4}},
		"nearby broker":              {link{latency: ms, transfer: ms}, []int64{1, 1, 8, 8, 8}},
		"long round trip":            {link{latency: 250 * ms}, []int64{1, 1, 4, 14, 14}},
		"slow link":                  {link{transfer: time.Second}, []int64{1, 1, 1, 1, 1}},
		"bandwidth is the limit":     {link{latency: ms, transfer: 100 * ms}, []int64{1, 1, 8, 1, 1}},
		"remote reads time out":      {link{latency: 50 * ms, emptyAbove: 5 * mib}, []int64{1, 1, 8, 4, 4, 4}},
		"a proxy limits the size":    {link{latency: 50 * ms, failAbove: 5 * mib}, []int64{1, 1, 8, 2, 2, 2}},
		"throttled":                  {link{latency: 20 * ms, throttled: true}, []int64{1, 1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, test.want, test.link.run(new(Controller), len(test.want)))
		})
	}
}

func TestShrinking(t *testing.T) {
	fast := link{latency: 20 * ms}
	for name, test := range map[string]struct {
		link link
		want []int64
	}{
		"the application slows down": {link{latency: 20 * ms, process: 100 * ms}, []int64{14, 14, 1, 1}},
		"the backlog ends":           {link{latency: 20 * ms, caughtUp: true}, []int64{14, 7, 3, 1}},
		"the broker throttles":       {link{latency: 20 * ms, throttled: true}, []int64{14, 1, 1}},
		"the link slows down":        {link{transfer: 500 * ms}, []int64{14, 7, 3, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			var c Controller
			fast.run(&c, 5)
			require.Equal(t, test.want, test.link.run(&c, len(test.want)))
			require.Contains(t, fast.run(&c, 5*holdResponses), int64(14), "growth returns")
		})
	}
}

func TestFailingSizeIsRarelyRetried(t *testing.T) {
	const n = 20 * holdResponses
	sizes := link{latency: 50 * ms, emptyAbove: 5 * mib}.run(new(Controller), n)
	failed := slices.DeleteFunc(sizes, func(size int64) bool { return size <= 5 })
	require.LessOrEqual(t, len(failed), n/holdResponses)
}

func TestOnlyGrowthLowersTheResponseLimit(t *testing.T) {
	var c Controller
	link{latency: 20 * ms}.run(&c, 5)
	require.Less(t, c.Grow(defaults, 1).Response*112/100, int64(16*mib), "with a list of tiny aborted transactions")
	require.Equal(t, defaults, c.Grow(defaults, 0))
	require.Equal(t, defaults, c.Grow(defaults, 40))
}

func TestTimeouts(t *testing.T) {
	const base = 16 * time.Second
	var c Controller
	received := func(bytes int64, took, timeout time.Duration) func() {
		return func() { c.Received(Response{Bytes: bytes, Took: took, Timeout: timeout}) }
	}
	link{latency: 20 * ms}.run(&c, 5)
	for i, step := range []struct {
		apply    func()
		maxBytes int64
		timeout  time.Duration
	}{
		{received(mib, time.Second, base), math.MaxInt32, base},
		{func() { c.TimedOut(64*mib, true) }, 16 * mib, base},
		{func() { c.TimedOut(16*mib, false) }, 4 * mib, base},
		{func() { c.TimedOut(4*mib, true) }, mib, 2 * base},
		{received(mib, base, 2*base), mib, 2 * base},
		{received(0, time.Second, 2*base), mib, base},
		{received(0, time.Second, base), mib, base},
		{received(mib, time.Second, base), 2 * mib, base},
		{func() { c.TimedOut(1, false) }, minBytes, base},
	} {
		step.apply()
		require.Equal(t, step.maxBytes, c.MaxBytes(), "step %d", i)
		require.Equal(t, step.timeout, c.Timeout(base), "step %d", i)
	}
	require.Equal(t, defaults, c.Grow(defaults, 1))
}
