package rcconsumer

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// A fetcher that is far enough ahead of the application stops fetching backlogs. It keeps
// fetching the live partitions, which are caught up or nearly so, in liveOnly plans.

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
// while kgo.FetchMaxBytes are buffered in several partly polled responses, and while
// another response would exceed PrefetchBytes.
func (f *fetcher) backlogged() bool {
	count := f.buffered.count.Load()
	bytes := f.buffered.bytes.Load()
	unpolled := f.buffered.unpolledBytes.Load()
	nonePaused := f.c.pauses.Empty()
	awaitsPoll := unpolled >= minBacklog && nonePaused // polls never reach paused data
	full := count >= 2 && bytes >= max(minBacklog, int64(f.c.limits.get().response))
	prefetched := bytes > f.c.prefetchShare()*5/4 // a response is charged with its index
	if !awaitsPoll && !full && !prefetched {
		return false
	}
	return nonePaused || slices.ContainsFunc(f.partitions(), (*partition).pollable)
}

// maxLiveBuffered returns the bytes of liveOnly responses at which a fetcher stops requesting more.
func (c *Consumer) maxLiveBuffered() int64 { return min(minBacklog, c.prefetchShare()) }

// liveFetchDelay is how long a fetcher is backlogged before it fetches the partitions that are
// caught up. A fast application ends the backlog sooner, and would wait for that request.
const liveFetchDelay = 40 * time.Millisecond

// planScope says which partitions a plan may have.
type planScope uint8

const (
	allPartitions planScope = iota
	// liveLongPoll is for the live partitions of a fetcher that is backlogged.
	liveLongPoll
	// liveCheck is for the live partitions too, but does not wait for records, because the
	// backlog may soon need the connection.
	liveCheck
)

func (s planScope) liveOnly() bool { return s != allPartitions }

// checkBacklog returns how long the fetcher must wait for the application. If that is 0, it may
// fetch the partitions in scope.
func (f *fetcher) checkBacklog(now time.Time) (scope planScope, wait time.Duration) {
	liveFull := f.bufferedLive.bytes.Load() >= f.c.maxLiveBuffered()
	backlogged := f.backlogged()
	switch {
	case !backlogged:
		f.slowApplication = !f.backloggedSince.IsZero() && now.Sub(f.backloggedSince) >= liveFetchDelay
		f.backloggedSince = time.Time{}
	case f.backloggedSince.IsZero():
		f.backloggedSince = now
		f.liveFetchAt = now.Add(max(liveFetchDelay, 2*f.liveRoundTrip))
	}
	checkAt := f.liveCheckAt()
	switch {
	case f.liveDisplaced && !liveFull:
		return liveCheck, 0
	case !backlogged:
		return allPartitions, 0
	case liveFull:
		return liveLongPoll, maxStall
	case f.liveCheckDue.Load() && later(now, checkAt).Before(f.liveFetchAt):
		return liveCheck, max(0, checkAt.Sub(now))
	default:
		return liveLongPoll, max(0, f.liveFetchAt.Sub(now))
	}
}

// A fast application that polls record by record would take thousands of them during
// liveFetchDelay. So a liveCheck is also due after liveCheckPolls, if the previous request was
// sent at least minLiveCheckInterval ago.
const (
	liveCheckPolls       = 256
	minLiveCheckInterval = 2 * time.Millisecond
)

// liveCheckAt returns the earliest time of a request that countPoll has made due.
func (f *fetcher) liveCheckAt() time.Time {
	return f.size.sentAt.Add(max(minLiveCheckInterval, 4*f.liveRoundTrip, 4*f.c.monitor.RoundTrip()))
}

// beginPlan clears the demands for a liveCheck, which any plan meets.
func (f *fetcher) beginPlan() {
	f.liveDisplaced = false
	due := f.liveCheckDue.Swap(false)
	if at := f.liveCheckAt(); due && at.Before(f.pacedUntil) {
		f.pacedUntil = at // a full partition must not delay the live ones either
	}
}

// countPoll makes a liveCheck due after every liveCheckPolls.
func (c *Consumer) countPoll() {
	if c.takes.Add(1)%liveCheckPolls != 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.fetchers {
		if f.hasLive.Load() && !f.liveCheckDue.Swap(true) {
			notify.Signal(f.wake)
		}
	}
}

const (
	// oneRecordOffsets is the offsets of a single record and its marker.
	oneRecordOffsets = 2
	// assumedOffsetBytes is the bytes per offset of a partition that has returned no records yet.
	assumedOffsetBytes = 1 << 10
)

// liveLocked reports whether the partition is caught up, or lacks only a few records. A
// backlog that fills a response can keep those out of it.
func (p *partition) liveLocked() bool {
	offsets := max(oneRecordOffsets, maxLiveBytes/cmp.Or(p.offsetBytes, assumedOffsetBytes))
	return !p.cursor.ExpectsData(p.pos.end() - offsets)
}

// paceLive delays the request after an empty liveLongPoll, so that the connection is mostly
// free for the backlog.
func (f *fetcher) paceLive(received time.Time, wait time.Duration) {
	f.liveRoundTrip = min(max(0, received.Sub(f.size.sentAt)-wait), maxStall)
	interval := min(received.Sub(f.backloggedSince)/4, maxStall)
	f.liveFetchAt = f.size.sentAt.Add(max(interval, liveFetchDelay, 4*f.liveRoundTrip))
}
