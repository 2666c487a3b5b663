package rcconsumer

import (
	"errors"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/fetchsize"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

const (
	// unsetPartitionBytes is the value of kgo.FetchMaxPartitionBytes if the application
	// has not used that option. kgo reports only values, so its default would not do.
	unsetPartitionBytes = math.MinInt32
	// kgoPartitionBytes is kgo's default.
	kgoPartitionBytes = 1 << 20
)

// fetchLimits holds the size limits of a Fetch, in bytes.
type fetchLimits struct {
	response  int32
	partition int32
	growable  bool // the application has not set partition
}

// turnBytes returns the fetched bytes of one partition that a poll may return. Growth must
// not make polls larger, because applications size their timeouts by them.
func (l fetchLimits) turnBytes() int64 {
	if l.growable {
		return int64(l.partition)
	}
	return math.MaxInt64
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
	if l.partition == unsetPartitionBytes {
		l.partition = min(kgoPartitionBytes, l.response)
		l.growable = true
	}
	return l
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for subsequent Fetch requests, which then no longer grow with a backlog. Values below 1
// are treated as 1, for which a broker returns one batch. [BufferBytes] still limits the
// request size.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.set(fetchLimits{response: maxBytes, partition: maxPartBytes})
	c.wakeFetchers() // a higher limit may make room for a partition
}

// maxRequestBytes returns the size limit of one Fetch. Each active fetcher gets
// an equal share of BufferBytes, and one share remains for buffered data.
func (f *fetcher) maxRequestBytes() int64 {
	brokers := int64(f.c.activeFetchers())
	return min(int64(f.c.limits.get().response), f.size.MaxBytes(), max(1, f.c.cfg.bufferBytes/(brokers+1)))
}

// fetchSizer measures a fetcher's round trips for its controller.
type fetchSizer struct {
	fetchsize.Controller
	receivedAt time.Time // of the previous response
	grownAt    time.Time // when the latest grown response arrived

	// The request in flight:
	sentAt  time.Time
	grown   bool
	timeout time.Duration
	starved time.Duration // Budget.Starved at sentAt
	largest int64         // the size of the response if every partition fills its limit
}

// begin returns the limits of a request for at most maxBytes, and the limit of its
// partitions without a backlog.
func (s *fetchSizer) begin(pl *fetchPlan, set fetchLimits, maxBytes int64, timeout, starved time.Duration) (limits fetchsize.Limits, partition int64) {
	partition = min(int64(set.partition), maxBytes)
	growing := 0
	if set.growable && !pl.probe {
		growing = pl.backlogs
	}
	limits = s.Grow(fetchsize.Limits{Response: maxBytes, Partition: partition}, growing)
	s.sentAt, s.grown, s.timeout, s.starved = time.Now(), limits.Partition > partition, s.Timeout(timeout), starved
	s.largest = min(limits.Response, int64(pl.backlogs)*limits.Partition+int64(max(1, len(pl.targets))-pl.backlogs)*partition)
	return limits, partition
}

// failed records a request without a response. receiving is set if one had begun to arrive.
func (s *fetchSizer) failed(err error, receiving bool) {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.TimedOut(s.largest, receiving)
	} else {
		s.Failed()
	}
}

// received records a response after it was handled. starved is Budget.Starved at its arrival.
func (s *fetchSizer) received(r *fetchResponse, starved time.Duration) {
	busy := r.received.Sub(s.receivedAt)
	if !r.backlog.unwanted {
		busy -= starved - s.starved
	}
	s.receivedAt = r.received
	s.Received(fetchsize.Response{
		Bytes: int64(r.totalBytes), Backlog: r.backlog.bytes, Took: r.received.Sub(s.sentAt), Timeout: s.timeout, Busy: busy,
		Empty: !r.backlog.served, Throttled: r.ThrottleMillis > 0,
	})
}

// backlogSample describes the partitions of a response that have, or had, a backlog.
type backlogSample struct {
	served   bool  // one that had a backlog returned records
	bytes    int64 // from those that still have one
	unwanted bool  // one of those is paused or had records buffered, so no poll waited for it
}

// add records a partition's records. buffered is set if earlier ones were still buffered.
// The caller holds the partition's lock.
func (b *backlogSample) add(pr *partitionResponse, buffered bool) {
	p := pr.target.p
	b.served = b.served || pr.target.backlog
	if p.cursor.ExpectsData(p.pos.end()) {
		b.bytes += int64(len(pr.part.RecordBatches))
		b.unwanted = b.unwanted || buffered || p.pauses.IsPaused(p.topic, p.id)
	}
}
