package fetchsched

import (
	"cmp"
	"math"
	"time"
)

// With RequireMarkers, a partition is stalled if it has no records for polls until it has read on to a distant
// marker. Ordinary requests follow the application's progress through the other backlogs, so a marker that is
// 40 responses away would take 40 such rounds. While the buffer is full, stalled partitions therefore get requests
// of scope MarkerRead. Those add nothing to the buffer until one has the marker.
//
// A stalled partition is not simply fetched with the live ones. It would displace their records, and the response
// with its marker would take their room until polls had returned all the records that have waited.
//
// Under kgo.MaxConcurrentFetches, the buffered responses may leave no slot for such a request. Stalled partitions then
// go first once a slot is free. A response without records for polls frees it again at once.

// maxMarkerReadBytes limits a MarkerRead, because the other partitions wait for its response.
const maxMarkerReadBytes = 2 << 20

// CopyLimit returns the bytes of waiting batches beyond which a partition of the request drops most of them, or 0
// for no limit. The response with the marker stays buffered until polls have taken all those batches. Under
// PrefetchBytes or kgo.MaxConcurrentFetches, it would keep the other partitions waiting for a slow application.
func (pl *Plan) CopyLimit() int64 {
	if pl.scope != MarkerRead {
		return 0
	}
	return copiedPrefetches * min(pl.prefetchBytes, math.MaxInt32/copiedPrefetches)
}

// copiedPrefetches leaves room for ordinary transactions that overlap, which would otherwise be downloaded twice.
const copiedPrefetches = 4

// markerReads describes the requests of scope MarkerRead since the latest response for AllPartitions.
type markerReads struct {
	bufferedBytes int64 // of the responses that had records for polls
	fruitless     bool  // one has failed or made no progress, so a repeat could be a busy loop

	busyFrom time.Time // Snapshot.BusyClock at that request for AllPartitions; zero before the first
	beganAt  time.Time // when the first was sent, or zero
}

func (m *markerReads) record(plan *Plan, r *Result, busyClock time.Time) {
	if plan.scope == MarkerRead {
		m.beganAt = cmp.Or(m.beganAt, r.SentAt)
	}

	switch {
	case plan.scope == AllPartitions && r.Outcome == Handled:
		// The buffer has had room. Without this reset, one failure or marker would end the MarkerReads for good.
		*m = markerReads{busyFrom: busyClock}
	case plan.scope != MarkerRead:
	case r.Outcome != Handled || !r.Progressed:
		m.fruitless = true
	case r.Buffered:
		m.bufferedBytes += r.Bytes
	}
}

// mayExceedBudget reports whether a MarkerRead is admitted beyond BufferBytes. Only one such response may
// stay in the buffer, until an ordinary request has shown that the budget has room again.
func (m *markerReads) mayExceedBudget() bool { return !m.fruitless && m.bufferedBytes == 0 }

// markerReadDue reports whether stalled partitions are to be fetched although the buffer is full.
func (s *Schedule) markerReadDue() bool {
	// A fast application soon makes room for an ordinary request, which would have to wait for this one.
	slow := !s.fullSince.IsZero() && s.snap.Now.Sub(s.fullSince) >= slowAfter
	return s.plan.stalled && slow && s.mayReadToMarker()
}

func (s *Schedule) mayReadToMarker() bool {
	// Many stalled partitions must not defeat the back pressure, so together they add about one response.
	hasRoom := s.markers.bufferedBytes <= s.reservation(AllPartitions).Value/2
	return hasRoom && !s.markers.fruitless
}

// The application may have no records while stalled partitions go first. So they get at most a quarter of the time
// for which it was busy, and maxMarkerLead.
const (
	markerLeadDivisor = 4
	maxMarkerLead     = 500 * time.Millisecond
)

// markerReadLeads reports whether stalled partitions get a free slot before the others.
func (s *Schedule) markerReadLeads() bool {
	m := &s.markers
	if !s.snap.MarkersNeedSlots || m.busyFrom.IsZero() {
		return false
	}

	// No plan is made without a slot, so the latest one may precede the response that has stalled a partition.
	mayBeStalled := s.plan.stalled || s.plan.scope == AllPartitions
	busy := s.snap.BusyClock.Sub(m.busyFrom)
	hasTime := m.beganAt.IsZero() || s.snap.Now.Sub(m.beganAt) < min(busy/markerLeadDivisor, maxMarkerLead)
	return mayBeStalled && busy >= slowAfter && hasTime && s.mayReadToMarker()
}

// markerTurn returns the next scope while a MarkerRead is due. Live partitions get every other request if they have room.
func (s *Schedule) markerTurn(liveRoom bool) Scope {
	if s.plan.scope == MarkerRead && s.plan.HasLive() && liveRoom {
		return LiveCheck
	}
	return MarkerRead
}
