package partition

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// aheadState is a partition's state of read-ahead. It is guarded by the partition's lock.
type aheadState struct {
	// stream is the latest stream of the partition, or nil. It counts only while the cursor has
	// the stream's generation.
	stream *Stream
	// scanned is the record bytes of the responses that have shown a backlog. It belongs to cursor
	// generation gen, so a seek starts over.
	scanned   int64
	gen       uint64
	notBefore time.Time // after a range that brought no records
	// sinceJump is the bytes that the fetcher has read since a wait for markers last moved the fetch offset
	// of a stream, if jumped is set. Each such jump wastes the ranges that were read ahead. The fetcher's own jumps do not
	// count: with many partitions, nearly each has one, and read-ahead would never start.
	sinceJump int64
	jumped    bool
}

// steadyWindows is the number of read-ahead's windows that must follow a jump.
const steadyWindows = 8

func (pa *aheadState) recordJump() {
	pa.jumped = true
	pa.sinceJump = 0
}

func (pa *aheadState) steady(l readahead.Limits) bool {
	return !pa.jumped || pa.sinceJump >= steadyWindows*l.Window
}

// record adds a response of the given bytes that was scanned under generation gen.
func (pa *aheadState) record(gen uint64, bytes int) {
	if pa.gen != gen {
		pa.gen = gen
		pa.scanned = 0
	}
	pa.scanned += int64(bytes)
}

// readsAheadLocked reports whether a run fetches the partition.
func (p *State) readsAheadLocked() bool {
	return p.ahead.stream != nil && p.ahead.stream.Target.gen == p.cursor.Gen()
}

// earnedAheadLocked reports whether the application has consumed a response since the last seek.
func (p *State) earnedAheadLocked() bool {
	return p.ahead.gen == p.cursor.Gen() && p.ahead.scanned > int64(p.queue.Bytes())
}

// measureLocked takes the extent of the records that the fetcher has just received. Many of them, with more to
// come, are a sample of the topic's backlog, which it returns.
func (p *State) measureLocked(pr *Response, extent readahead.Extent) (sample readahead.Extent) {
	l, records := pr.AheadLimits, pr.Part.RecordBatches
	p.extent = extent
	if !l.Enabled() || p.extent.Empty() || int64(len(records)) < l.MinRange() || !p.cursor.ExpectsData(p.pos.end()) {
		return readahead.Extent{}
	}
	p.ahead.record(p.cursor.Gen(), len(records))
	return p.extent
}

// Backlog describes the records that the broker has for a partition.
type Backlog struct {
	Bytes  int64            // an estimate; 0 if the partition is not to be read ahead
	Sample readahead.Extent // from which it was made
	// Buffered is set if a poll would find records or an error without them.
	Buffered bool
	// Earned is set if there are any, and the application has consumed a response since the last seek.
	Earned bool
}

// Backlog estimates the backlog. topicSample stands in for a partition without a sample of its own.
func (p *State) Backlog(l readahead.Limits, topicSample readahead.Extent, now time.Time) Backlog {
	p.lockPassive()
	defer p.unlock()
	return p.backlogLocked(l, topicSample, now)
}

func (p *State) backlogLocked(l readahead.Limits, topicSample readahead.Extent, now time.Time) Backlog {
	expectsData := p.cursor.ExpectsData(p.pos.end())
	b := Backlog{Sample: p.sampleLocked(l, topicSample), Buffered: p.queue.Deliverable(), Earned: expectsData && p.earnedAheadLocked()}
	fetchable := p.hasValidOffsetLocked() && !p.Paused() && p.ahead.steady(l) && !p.cursor.Wait().LooksAhead() && !p.cursor.Wait().HasUnstable()
	if !expectsData || !fetchable || p.topicID.Suspect() || p.failures.fetch.Active() || now.Before(p.ahead.notBefore) {
		// A run handles no errors and only reads forward. It would give such a partition straight back, or download
		// ranges that are then dropped.
		return b
	}
	if bytes := b.Sample.Estimate(p.pos.end() - p.cursor.Offset()); bytes >= l.MinBacklog() {
		b.Bytes = bytes
	}
	return b
}

// sampleLocked returns the extent of data like the partition's, or an empty one. After a seek there
// is none until the fetcher has a new response.
func (p *State) sampleLocked(l readahead.Limits, topicSample readahead.Extent) readahead.Extent {
	sampled := p.ahead.scanned > 0
	switch {
	case sampled && p.ahead.gen != p.cursor.Gen():
		// The application may seek again after a few records, as for a retry. Each seek would then waste a whole
		// window.
		return readahead.Extent{}
	case sampled && p.extent.Bytes >= l.MinRange()/2: // a sample may have ended in a truncated batch
		return p.extent
	default:
		return topicSample
	}
}

// Stream is read-ahead's hold on a partition, which its fetcher leaves out meanwhile. A seek, a new
// leader or a recreated topic invalidates it. Its fields never change.
type Stream struct {
	Target Target           // of all its requests, apart from the offset
	Sample readahead.Extent // of the backlog
	End    int64            // the end offset at the hand-over
	// ConfirmsGaps is set if a range may be delivered only once the gap at its start is confirmed.
	ConfirmsGaps bool
}

// HandOver returns a stream if the partition has a backlog at the given broker, or else nil. The
// caller is that broker's fetcher, which has no request in flight.
func (p *State) HandOver(broker int32, l readahead.Limits, topicSample readahead.Extent, now time.Time) *Stream {
	p.lock()
	defer p.unlock()
	if p.readsAheadLocked() || p.routedTo != broker || p.sourceLocked() != broker || p.readReplica.Expired(now) {
		// The partition has a stream already, or is about to be read from another broker. A run does not notice that a
		// follower's time is up, so the fetcher must keep such a partition.
		return nil
	}
	if p.cursor.Wait().ConfirmationBytes() > 0 { // a range would download the waiting response again
		return nil
	}
	backlog := p.backlogLocked(l, topicSample, now)
	if backlog.Bytes == 0 || p.obstacleLocked(now) != noObstacle {
		return nil
	}
	p.ahead.stream = &Stream{
		Target: Target{Partition: p, gen: p.cursor.Gen(), Epoch: p.leaderEpoch, TopicID: p.topicID.ID(), fromFollower: broker != p.leader},
		Sample: backlog.Sample, End: p.pos.end(), ConfirmsGaps: p.cursor.Wait() != nil && !p.waitConditionsLocked().HidesMarkers,
	}
	return p.ahead.stream
}

// StreamState is the state of a stream's partition.
type StreamState struct {
	Valid    bool  // the stream's ranges may still be used; a pause does not matter
	Offset   int64 // the fetch offset
	End      int64
	Queued   int64 // bytes that wait for polls
	HasRoom  bool
	Earned   bool // the application has consumed a response since the last seek
	Paused   bool
	OmitRack bool
}

// State returns the state of the partition.
func (s *Stream) State(now time.Time) StreamState {
	p := s.Target.Partition
	p.lock()
	defer p.unlock()
	return s.stateLocked(now)
}

func (s *Stream) stateLocked(now time.Time) StreamState {
	p := s.Target.Partition
	obstacle := p.obstacleLocked(now)
	lostTurn := obstacle.isForOthers() && obstacle != awaitsMemory // polls soon end that one, so the ranges are worth keeping
	return StreamState{
		Valid: s.validLocked() && !lostTurn, HasRoom: p.hasRoomLocked() && !obstacle.isForOthers(),
		Offset: p.cursor.Offset(), End: p.pos.end(), Queued: int64(p.queue.Bytes()),
		Earned: p.earnedAheadLocked(), Paused: p.Paused(), OmitRack: !s.Target.fromFollower && p.readReplica.Suspended(now),
	}
}

func (s *Stream) validLocked() bool {
	p := s.Target.Partition
	return p.cursor.Gen() == s.Target.gen && p.topicID.ID() == s.Target.TopicID && !p.topicID.Suspect() && p.hasValidOffsetLocked()
}

// Deliver scans a cached range into the buffer, as if it had been fetched at offset, provided that
// this is still the fetch offset. The batches below it take part, because a marker among them ends
// an aborted transaction in the list. It returns false if the range was stale, useless or
// corrupt. The fetch offset goes back if undecided batches must be fetched again.
func (s *Stream) Deliver(pr *Response, extent readahead.Extent, offset int64) (after StreamState, ok bool) {
	p := s.Target.Partition
	p.lock()
	defer p.unlock()

	// A scan takes missing offsets for compacted ones, so a range for another offset or log could skip records.
	if s.validLocked() && p.cursor.Offset() == offset {
		// A range may have been cached for seconds, and must not replace newer evidence of the topic ID.
		if pr.Received.After(p.topicID.ConfirmedAt()) {
			p.topicID.FetchSucceeded(pr.byName(), pr.Received)
		}
		p.applyEndOffsetsLocked(pr, false)
		p.env.Downloaded.Add(int64(len(pr.Part.RecordBatches)))
		p.chargeWaitLocked(pr)
		result, _ := p.scanLocked(pr)
		p.enqueueLocked()

		// After a jump back, a cached range could be older than the markers that would decide it.
		ok = result.Progressed && !result.BadBatch && !result.jumped
		if result.jumped && p.cursor.ExpectsData(p.pos.end()) {
			p.ahead.recordJump()
		}
		// The log may have grown while the range was cached, so CaughtUp must not trust its end offset.
		p.setOutdatedLocked(!p.cursor.ExpectsData(p.pos.end()) && time.Since(pr.Received) > MaxEndsAge)
		p.extent = extent
		p.ahead.record(s.Target.gen, len(pr.Part.RecordBatches))
	}
	p.events.Decode = p.nextToDecodeLocked() != nil
	return s.stateLocked(time.Now()), ok
}

// Evict drops the partition's buffered records, to be fetched again, if they exceed limit bytes.
// It returns the bytes that it dropped.
func (s *Stream) Evict(limit int64) int64 {
	p := s.Target.Partition
	p.lock()
	defer p.unlock()
	queued := int64(p.queue.Bytes())
	if !s.validLocked() || p.polling || queued <= limit {
		return 0
	}
	p.evictLocked()
	return queued
}

// Return returns the partition to its fetcher, which the caller must wake. It is not handed over again
// before notBefore. unused is the bytes that were received but not delivered.
func (s *Stream) Return(unused int64, notBefore time.Time) {
	p := s.Target.Partition
	p.lock()
	defer p.unlock()
	p.stats.FetchedBytes += unused
	p.ahead.notBefore = latest(p.ahead.notBefore, notBefore)

	// After a seek, the partition may already have a new stream, which must stay.
	if p.ahead.stream == s {
		p.ahead.stream = nil
	}
}

// NeedsOnlyScan reports whether the response needs no handling but a scan.
func (pr *Response) NeedsOnlyScan() bool {
	part := pr.Part
	redirects := part.PreferredReadReplica >= 0 && pr.Version >= minRackVersion
	return pr.Version >= minFetchVersion && part.ErrorCode == 0 && !redirects && part.DivergingEpoch.EndOffset < 0
}
