package aheadfetch

import (
	"time"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchplan"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// stream is one partition of a run. Only the run's goroutine uses it.
type stream struct {
	lent *partition.Stream
	plan readahead.Plan
	// fetches has an entry for each range in plan.
	fetches map[*readahead.Range]*rangeFetch
	// end is a known end offset. It follows the partition's only in large steps, so that the
	// stream ends although producers keep writing.
	end int64
	// dropped is set once the partition is back with the fetcher. Responses are then discarded.
	dropped     bool
	requestedAt time.Time // of the latest range
	unused      int64     // bytes that were received but not scanned

	state       partition.StreamState // at the latest refresh or delivery
	pausedSince time.Time             // zero unless the partition was paused at the latest refresh
}

func newStream(lent *partition.Stream) *stream {
	s := &stream{lent: lent, end: lent.End, plan: readahead.NewPlan(lent.Sample), fetches: make(map[*readahead.Range]*rangeFetch)}
	if lent.ConfirmsGaps {
		s.plan.ConfirmGaps()
	}
	return s
}

// refresh copies the partition's state, and reports whether the stream is valid.
func (s *stream) refresh(l readahead.Limits, now time.Time) bool {
	s.state = s.lent.State(now)
	if s.plan.Estimate(s.state.End-s.end) >= l.Range {
		s.end = s.state.End
	}
	switch {
	case !s.state.Paused:
		s.pausedSince = time.Time{}
	case !s.paused():
		s.pausedSince = now
	}
	return s.state.Valid
}

func (s *stream) paused() bool { return !s.pausedSince.IsZero() }

// next returns the next range to request, or nil.
func (s *stream) next(l readahead.Limits, a readahead.Allowance) *readahead.Range {
	var r *readahead.Range
	switch {
	case s.paused():
	case !s.state.Earned && (s.plan.Len() > 0 || s.state.Queued > 0):
		// The application has consumed nothing of this partition and may never do so, so it gets one range at a time.
		// That range may still need a confirmation, without which it could never be consumed.
		r = s.plan.Confirmation(s.state.Offset)
	case s.plan.Varies():
		// Guesses leave gaps here, and large ranges would fill the window while they wait for those.
		r = s.plan.Next(s.state.Offset, s.end, a.VaryingRange)
	default:
		r = s.plan.Next(s.state.Offset, s.end, a.Range)
	}
	if r != nil {
		r.MaxBytes = min(r.MaxBytes, l.Request)
	}
	return r
}

// rangeMaxWait is the max wait for a range. Its records exist, but a broker may need that time to
// read them from tiered storage.
const rangeMaxWait = 500 * time.Millisecond

// request builds the Fetch for a range. It uses no fetch session.
func (s *stream) request(o fetchplan.Options, r *readahead.Range, timeout time.Duration) (fetchplan.Request, *fetchplan.Plan) {
	target := s.lent.Target
	target.Offset = r.Offset
	target.OmitRack = s.state.OmitRack
	pl := new(fetchplan.Plan)
	pl.Add(target)
	size := fetchsched.Limit[int64]{Value: r.MaxBytes}
	limits := fetchsched.Request{MaxWait: fetchsched.Limit[time.Duration]{Value: rangeMaxWait}, MinBytes: 1, MaxBytes: size, PartitionBytes: size}
	return pl.Request(o, nil, &limits, timeout), pl
}

// deliver moves a cached range to the partition's buffer. It returns false if the fetcher must take over.
func (s *stream) deliver(rf *rangeFetch) (ok bool) {
	rf.response.Scanner = pass.GetScanner()
	defer pass.PutScanner(rf.response.Scanner)
	s.state, ok = s.lent.Deliver(&rf.response, rf.rng.Extent(), s.state.Offset)
	return ok
}

// release returns the partition to the fetcher, which does not hand it over again before
// notBefore.
func (s *stream) release(notBefore time.Time) {
	s.dropped = true
	s.lent.Return(s.unused, notBefore)
}
