package rcconsumer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// This file gathers the inputs of package fetchsched, and logs its reasons.

func (f *fetcher) snapshot(now time.Time) fetchsched.Snapshot {
	c, limits := f.c, f.c.limits.Get()
	snap := fetchsched.Snapshot{
		Options: fetchsched.Options{
			MaxWait: c.cfg.maxWait, MinBytes: int64(c.cfg.minBytes), MaxBytes: int64(limits.Response), PartitionBytes: int64(limits.Partition),
			BufferBytes: c.budget.Limit(), PrefetchBytes: c.cfg.prefetchBytes, PrefetchFloor: c.cfg.prefetchFloor,
			MaxPrefetchBytes: c.cfg.prefetchGrowthLimit(), TimeoutOverhead: c.cfg.requestTimeout, RetryBackoff: c.cfg.backoff,
			PrefersLag: c.cfg.preferLag != nil,
		},
		Now:       now,
		Fetchers:  c.activeFetchers(),
		RoundTrip: c.monitor.RoundTrip(),
		Buffer: fetchsched.Buffer{
			Responses: f.buffered.count.Load(), Bytes: f.buffered.bytes.Load(), UnpolledBytes: f.buffered.unpolledBytes.Load(),
			LiveBytes: f.bufferedLive.bytes.Load(), AnyPaused: !c.pauses.Empty(), PartitionShare: c.partitionShare(now),
		},
		Changes:        f.longPolls.snapshot(),
		ReadAhead:      f.ahead.Snapshot(now),
		Polls:          c.activity.count(),
		PolledAt:       c.activity.lastPoll(now),
		Busy:           f.pacer.busy(),
		Deferred:       f.Deferred(),
		ReadsPositions: !c.pacing.ignoresPositions(),
	}
	if snap.Buffer.AnyPaused && snap.BufferFull() != "" { // this may visit every partition
		snap.Buffer.OnlyPaused = !f.hasPollable()
	}
	return snap
}

// bufferedResponses counts the buffered responses of a broker.
type bufferedResponses struct {
	count, bytes  atomic.Int64
	unpolledBytes atomic.Int64 // responses that no poll has reached
}

// extraPrefetch is memory of the process's pool, for a response that exceeds PrefetchBytes. The zero value is none.
type extraPrefetch struct {
	pool  *readahead.Pool
	bytes int64
}

// take returns n, or 0 if the pool cannot spare that.
func (e *extraPrefetch) take(pool *readahead.Pool, n int64) int64 {
	if n > 0 && pool.Lend(n) {
		*e = extraPrefetch{pool, n}
	}
	return e.bytes
}

// transfer leaves the release to the caller.
func (e *extraPrefetch) transfer() extraPrefetch {
	moved := *e
	*e = extraPrefetch{}
	return moved
}

func (e *extraPrefetch) release() {
	if due := e.transfer(); due.bytes > 0 {
		due.pool.Repay(due.bytes)
	}
}

// interrupter keeps a seek, a resume or a new partition from waiting for an idle long poll. It is
// safe for concurrent use.
type interrupter struct {
	mu      sync.Mutex
	changes fetchsched.Changes
	armed   bool // the request in flight is interruptible
	// ctx serves all requests until one is interrupted. It is nil before the first.
	ctx    context.Context
	cancel context.CancelFunc
}

// interrupt records a change, and cancels the request in flight if it is interruptible.
func (i *interrupter) interrupt() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.interruptLocked()
}

// shorten is like interrupt, and switches to short polls at once.
func (i *interrupter) shorten() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.interruptLocked()
	i.changes.UseUpInterrupts()
}

func (i *interrupter) interruptLocked() {
	i.changes.Add(time.Now(), i.armed)
	if i.armed {
		i.cancel()
		i.armed = false
	}
}

func (i *interrupter) snapshot() fetchsched.Changes {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.changes
}

// begin registers a request, and returns its context. It shortens an interruptible one if a change
// has followed seen. parent is the same in each call.
func (i *interrupter) begin(parent context.Context, req *fetchsched.Request, seen fetchsched.Changes) context.Context {
	i.mu.Lock()
	defer i.mu.Unlock()
	if req.Interruptible && i.changes != seen {
		req.Shorten()
	}
	i.armed = req.Interruptible
	if i.ctx == nil || i.ctx.Err() != nil {
		i.ctx, i.cancel = context.WithCancel(parent)
	}
	return i.ctx
}

// end unregisters the request.
func (i *interrupter) end() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.armed = false
}

// reasonLog writes a debug line whenever a fetcher's reasons or limits change, so the latest line
// always applies.
type reasonLog struct{ last reasons }

// reasons has either the first field or the others.
type reasons struct {
	wait                     fetchsched.Reason
	maxWait                  fetchsched.Limit[time.Duration]
	maxBytes, partitionBytes fetchsched.Limit[int64]
	minBytes                 int64
}

func (l *reasonLog) changeTo(r *reporter, current reasons) (mustLog bool) {
	if !r.enabled(kgo.LogLevelDebug) {
		l.last = reasons{} // the level can change at run time
		return false
	}
	mustLog = current != l.last
	l.last = current
	return mustLog
}

func (l *reasonLog) wait(r *reporter, broker int32, w fetchsched.Wait) {
	if l.changeTo(r, reasons{wait: w.Why}) {
		r.log(kgo.LogLevelDebug, "next Fetch waits", "broker", broker, "reason", string(w.Why), "up_to", w.For)
	}
}

func (l *reasonLog) request(r *reporter, broker int32, req *fetchsched.Request) {
	if l.changeTo(r, reasons{maxWait: req.MaxWait, maxBytes: req.MaxBytes, partitionBytes: req.PartitionBytes, minBytes: req.MinBytes}) {
		r.log(kgo.LogLevelDebug, "next Fetch is sent", "broker", broker,
			"max_bytes", req.MaxBytes.Value, "max_bytes_reason", string(req.MaxBytes.Why),
			"partition_bytes", req.PartitionBytes.Value, "partition_bytes_reason", string(req.PartitionBytes.Why),
			"max_wait", req.MaxWait.Value, "max_wait_reason", string(req.MaxWait.Why), "min_bytes", req.MinBytes)
	}
}
