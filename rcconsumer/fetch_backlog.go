package rcconsumer

import (
	"slices"
	"sync/atomic"
	"time"
)

// A fetcher that is far enough ahead of the application stops fetching backlogs. It keeps
// fetching the partitions that are caught up, in liveOnly plans.

// bufferedResponses counts the buffered responses of a broker.
type bufferedResponses struct {
	count, bytes  atomic.Int64
	unpolledBytes atomic.Int64 // responses that no poll has reached
}

// minBacklog is the number of bytes that a fetcher may always buffer, budget
// permitting.
const minBacklog = 1 << 20

// backlogged reports whether the fetcher is far enough ahead of the application.
// As in kgo, it waits until a poll reaches the buffered response. It also waits
// while kgo.FetchMaxBytes are buffered in several partly polled responses.
func (f *fetcher) backlogged() bool {
	count := f.buffered.count.Load()
	bytes := f.buffered.bytes.Load()
	unpolled := f.buffered.unpolledBytes.Load()
	nonePaused := f.c.pauses.Empty()
	awaitsPoll := unpolled >= minBacklog && nonePaused // polls never reach paused data
	full := count >= 2 && bytes >= max(minBacklog, int64(f.c.limits.get().response))
	if !awaitsPoll && !full {
		return false
	}
	return nonePaused || slices.ContainsFunc(f.partitions(), (*partition).pollable)
}

// liveFetchDelay is how long a fetcher is backlogged before it fetches the partitions that are
// caught up. A fast application ends the backlog sooner, and would wait for that request.
const liveFetchDelay = 40 * time.Millisecond

// checkBacklog returns how long the fetcher must wait for the application. If that is 0 and
// liveOnly is set, it may fetch only the partitions that are caught up.
func (f *fetcher) checkBacklog(now time.Time) (liveOnly bool, wait time.Duration) {
	if !f.backlogged() {
		f.backloggedSince = time.Time{}
		return false, 0
	}
	if f.backloggedSince.IsZero() {
		f.backloggedSince = now
		f.liveFetchAt = now.Add(max(liveFetchDelay, 2*f.liveRoundTrip))
	}
	if f.bufferedLive.bytes.Load() >= minBacklog {
		return true, maxStall
	}
	return true, max(0, f.liveFetchAt.Sub(now))
}

// paceLive delays the request after an empty liveOnly response, so that the connection is mostly
// free for the backlog.
func (f *fetcher) paceLive(received time.Time, wait time.Duration) {
	f.liveRoundTrip = min(max(0, received.Sub(f.size.sentAt)-wait), maxStall)
	interval := min(received.Sub(f.backloggedSince)/4, maxStall)
	f.liveFetchAt = f.size.sentAt.Add(max(interval, liveFetchDelay, 4*f.liveRoundTrip))
}
