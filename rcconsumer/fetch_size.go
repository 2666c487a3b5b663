package rcconsumer

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/fetchsize"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

const (
	// unsetPartitionBytes is the value of kgo.FetchMaxPartitionBytes if the application
	// has not used that option. kgo reports only values, so its default would not do.
	unsetPartitionBytes = math.MinInt32
	// kgo's defaults.
	kgoPartitionBytes = 1 << 20
	kgoResponseBytes  = 50 << 20
)

// fetchLimits holds the size limits of a Fetch, in bytes.
type fetchLimits struct {
	response     int32
	partition    int32
	partitionSet bool // by the application
}

// turnBytes returns the fetched bytes of one partition that a poll may return. Read-ahead must
// not make polls larger, because applications size their timeouts by them.
func (l fetchLimits) turnBytes() int64 {
	if l.partitionSet {
		return math.MaxInt64
	}
	return int64(l.partition)
}

// sharedLimits holds limits that UpdateFetchMaxBytes changes at run time.
type sharedLimits struct{ current atomic.Pointer[fetchLimits] }

func (s *sharedLimits) get() fetchLimits { return *s.current.Load() }

// set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (s *sharedLimits) set(l fetchLimits) {
	l.response = max(1, l.response)
	l.partition = max(1, l.partition)
	s.current.Store(&l)
}

// limitsOf returns the limits in a client's options.
func limitsOf(cl *kgo.Client) fetchLimits {
	l := fetchLimits{response: kgoopt.Value[int32](cl, kgo.FetchMaxBytes), partition: kgoopt.Value[int32](cl, kgo.FetchMaxPartitionBytes)}
	l.partitionSet = l.partition != unsetPartitionBytes
	if !l.partitionSet {
		l.partition = min(kgoPartitionBytes, l.response)
	}
	return l
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for subsequent Fetch requests. Values below 1 are treated as 1, for which a broker returns
// one batch. [BufferBytes] still limits the request size. The call ends read-ahead, unless
// [ReadAheadConnections] is set.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.set(fetchLimits{response: maxBytes, partition: maxPartBytes, partitionSet: true})
	c.wakeFetchers() // a higher limit may make room for a partition
}

// maxRequestBytes returns the size limit of one Fetch. Each active fetcher gets
// an equal share of BufferBytes, and one share remains for buffered data. Read-ahead
// takes half of each share.
func (f *fetcher) maxRequestBytes() int64 {
	shares := int64(f.c.activeFetchers()) + 1
	if f.c.aheadRuns.Load() > 0 {
		shares *= 2
	}
	return min(int64(f.c.limits.get().response), f.size.MaxBytes(), max(1, f.c.cfg.bufferBytes/shares), f.c.prefetchShare())
}

// minPrefetchShare keeps a response large enough for read-ahead to measure it.
const minPrefetchShare = 192 << 10

// prefetchShare returns the size limit of one Fetch under PrefetchBytes. Each active fetcher
// buffers two responses.
func (c *Consumer) prefetchShare() int64 {
	if c.cfg.prefetchBytes == 0 {
		return math.MaxInt32
	}
	return min(math.MaxInt32, max(c.cfg.prefetchFloor, c.cfg.prefetchBytes/int64(2*max(1, c.activeFetchers()))))
}

// maxPartitionBytes returns the size limit of each partition in a Fetch for maxBytes. Under
// PrefetchBytes, one partition could fill the response, and the others would wait long for a slow
// application. They then share it, although each may end in a truncated batch.
func (f *fetcher) maxPartitionBytes(pl *fetchPlan, maxBytes int64) int64 {
	limit := min(int64(f.c.limits.get().partition), maxBytes)
	if f.c.cfg.prefetchBytes == 0 || !f.slowApplication || pl.scope.liveOnly() || pl.batchBytes == 0 {
		return limit
	}
	return min(limit, max(maxBytes/int64(max(1, pl.backlogs)), 2*pl.batchBytes))
}

// fetchSizer makes a fetcher's requests smaller after a timeout.
type fetchSizer struct {
	fetchsize.Recovery

	// The request in flight:
	sentAt  time.Time
	timeout time.Duration
	largest int64 // the size of the response if every partition fills its limit
}

// begin records a request for at most largest bytes, whose usual timeout is given.
func (s *fetchSizer) begin(largest int64, timeout time.Duration) {
	s.sentAt = time.Now()
	s.timeout = s.Timeout(timeout)
	s.largest = largest
}

// errSlowResponse marks the timeout of a response that had begun to arrive.
var errSlowResponse = errors.New("the response arrives too slowly")

// handleTimeout shrinks the next requests, and returns the error to report.
func (f *fetcher) handleTimeout(err error) error {
	receiving := f.c.monitor.FetchInterruptedAt(f.id).After(f.size.sentAt)
	f.size.TimedOut(f.size.largest, receiving)
	if receiving {
		return fmt.Errorf("%w: %w", errSlowResponse, err)
	}
	return err
}

// isUnreachable reports whether a Fetch failed without any sign of the broker.
func isUnreachable(err error) bool {
	return monitor.IsTransport(err) && !errors.Is(err, errSlowResponse)
}

// received records a response after it was handled.
func (s *fetchSizer) received(r *fetchResponse) {
	s.Received(int64(r.totalBytes), r.received.Sub(s.sentAt), s.timeout)
}
