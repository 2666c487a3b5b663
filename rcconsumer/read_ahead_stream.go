package rcconsumer

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/readahead"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// aheadStream is one partition of a run. Apart from p and gen, only the run's goroutine uses it.
type aheadStream struct {
	p *partition
	// The stream is valid while the partition has these. A new leader or leader epoch changes
	// the generation.
	gen     uint64
	topicID topicid.ID

	target fetchTarget // of all its requests, apart from the offset
	plan   readahead.Plan
	// fetches has an entry for each range in plan.
	fetches map[*readahead.Range]*rangeFetch
	// end is a known end offset. It follows the partition's only in large steps, so that the
	// stream ends although producers keep writing.
	end int64
	// dropped is set once the partition is back with the fetcher. Responses are then discarded.
	dropped     bool
	requestedAt time.Time // of the latest range
	unused      int64     // bytes that were received but not scanned

	// The partition's state at the latest refresh:
	position    int64 // the fetch offset
	queued      int64 // bytes that wait for polls
	hasRoom     bool
	earned      bool
	omitRack    bool
	pausedSince time.Time // zero unless it is paused
}

func newAheadStreamLocked(p *partition, sample readahead.Extent) *aheadStream {
	s := &aheadStream{
		p: p, gen: p.cursor.Gen(), topicID: p.topicID.ID(), end: p.pos.end(),
		plan: readahead.NewPlan(sample), fetches: make(map[*readahead.Range]*rangeFetch),
	}
	s.target = fetchTarget{p: p, gen: s.gen, epoch: p.leaderEpoch, topicID: s.topicID, fromFollower: p.sourceLocked() != p.leader}
	return s
}

// validLocked reports whether the stream's ranges may still be used. A pause does not matter.
func (s *aheadStream) validLocked() bool {
	p := s.p
	return p.cursor.Gen() == s.gen && p.topicID.ID() == s.topicID && !p.topicID.Suspect() && p.hasValidOffsetLocked()
}

// refresh copies the partition's state, and reports whether the stream is valid.
func (s *aheadStream) refresh(l readahead.Limits, now time.Time) bool {
	p := s.p
	p.lock()
	defer p.unlock()
	s.copyStateLocked()
	s.omitRack = !s.target.fromFollower && p.readReplica.Suspended(now)
	if s.plan.Estimate(p.pos.end()-s.end) >= l.Range {
		s.end = p.pos.end()
	}
	switch {
	case !p.pauses.IsPaused(p.topic, p.id):
		s.pausedSince = time.Time{}
	case !s.paused():
		s.pausedSince = now
	}
	return s.validLocked()
}

func (s *aheadStream) copyStateLocked() {
	s.position = s.p.cursor.Offset()
	s.queued = int64(s.p.queue.Bytes())
	s.hasRoom = s.p.hasRoomLocked()
	s.earned = s.p.earnedAheadLocked()
}

func (s *aheadStream) paused() bool { return !s.pausedSince.IsZero() }

// next returns the next range to request, or nil. Until the application has consumed records of
// the partition, it gets one at a time.
func (s *aheadStream) next(l readahead.Limits, a readahead.Allowance) *readahead.Range {
	if s.paused() || !s.earned && (s.plan.Len() > 0 || s.queued > 0) {
		return nil
	}
	size := a.Range
	if s.plan.Varies() {
		size = a.VaryingRange
	}
	r := s.plan.Next(s.position, s.end, size)
	if r != nil {
		r.MaxBytes = min(r.MaxBytes, l.Request)
	}
	return r
}

// rangeMaxWait is the max wait for a range. Its records exist, but a broker may need that time to
// read them from tiered storage.
const rangeMaxWait = 500 * time.Millisecond

// request builds the Fetch for a range. It uses no fetch session.
func (s *aheadStream) request(cfg *config, r *readahead.Range) (*kmsg.FetchRequest, *fetchPlan) {
	target := s.target
	target.offset = r.Offset
	pl := &fetchPlan{targets: []fetchTarget{target}, omitRack: s.omitRack, byName: s.topicID == topicid.None}
	size := fetchsched.Limit[int64]{Value: r.MaxBytes}
	limits := fetchsched.Request{MaxWait: fetchsched.Limit[time.Duration]{Value: rangeMaxWait}, MinBytes: 1, MaxBytes: size, PartitionBytes: size}
	return pl.request(cfg, nil, &limits), pl
}

// deliver scans a cached range into the partition's buffer, as if it had been fetched at the
// fetch offset. The batches below that offset take part, because a marker among them ends an
// aborted transaction in the list. It returns false if the range was not used up, for example
// because of a corrupt batch.
func (s *aheadStream) deliver(c *Consumer, rf *rangeFetch) (ok bool) {
	p, pr, extent := s.p, &rf.response, rf.rng.Extent()
	pr.scanner, _ = scanners.Get().(*pass.Scanner)
	defer scanners.Put(pr.scanner)
	p.lock()
	if s.validLocked() && p.cursor.Offset() == s.position {
		s.scanLocked(pr, extent)
		ok = p.cursor.Offset() == extent.End
	}
	s.copyStateLocked()
	c.queueDecodeLocked(p)
	p.unlock()
	c.decodeAhead()
	return ok
}

func (s *aheadStream) scanLocked(pr *partitionResponse, extent readahead.Extent) {
	p := s.p
	if pr.received.After(p.topicID.ConfirmedAt()) {
		p.topicID.FetchSucceeded(pr.byName(), pr.received)
	}
	p.applyEndOffsetsLocked(pr, false)
	p.scanLocked(pr)
	p.extent = extent
	p.ahead.record(s.gen, len(pr.part.RecordBatches))
}

// evict drops the partition's buffered records, to be fetched again, if they exceed limit bytes.
// It returns the bytes that it dropped.
func (s *aheadStream) evict(limit int64) int64 {
	p := s.p
	p.lock()
	defer p.unlock()
	queued := int64(p.queue.Bytes())
	if !s.validLocked() || p.polling || queued <= limit {
		return 0
	}
	p.evictLocked()
	return queued
}

// release returns the partition to the fetcher, which does not hand it over again before
// notBefore.
func (s *aheadStream) release(notBefore time.Time) {
	s.dropped = true
	p := s.p
	p.lock()
	defer p.unlock()
	p.stats.FetchedBytes += s.unused
	p.ahead.notBefore = later(p.ahead.notBefore, notBefore)
	if p.ahead.stream == s {
		p.ahead.stream = nil
	}
}
