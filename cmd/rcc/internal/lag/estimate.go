package lag

import (
	"math"
	"time"
)

// An estimate is close enough to an age if it is within maxAgeRatio, or within minAgeGap, the default
// interval of the exporter's own observations.
const (
	maxAgeRatio = 1.1
	minAgeGap   = 30 * time.Second
)

// fallsShort reports whether an estimate is not close enough to an age. Both are in seconds.
func fallsShort(estimate, age float64) bool {
	return age > max(estimate*maxAgeRatio, estimate+minAgeGap.Seconds())
}

// knownAge is the age that a monitor last established for a group on a partition.
type knownAge struct {
	seconds float64
	at      time.Time
	// beyondEstimate means that only a record's timestamp showed it, as with old event times.
	beyondEstimate bool
	usedIn         int // collection
}

func (pos position) predatesHistory() bool {
	return pos.log.history.predates(pos.offset(), pos.tail.uncommitted)
}

// undatedRecord reports whether the search has found a record whose timestamp is missing, or was in
// the future when the record became readable.
func (pos position) undatedRecord(now time.Time) bool {
	if !pos.tail.found {
		return false
	}
	readableFor, _ := pos.log.history.age(pos.offset(), pos.tail.uncommitted, now)
	return ageOf(pos.tail.timestamp, now.Add(-time.Duration(readableFor*float64(time.Second)))) == nil
}

// estimate returns the seconds that the next offset is at least old, without its record's timestamp,
// and by how much that may be too low. The position must have a tail.
func (pos position) estimate(now time.Time) (seconds, tolerance float64) {
	seconds, tolerance = pos.log.history.age(pos.offset(), pos.tail.uncommitted, now)
	if pos.predatesHistory() && !pos.undatedRecord(now) { // a later record may have an old event time
		seconds = max(seconds, pos.log.times.age(pos.offset(), now))
	}
	return seconds, tolerance
}

// collapses reports whether the estimate is far below the group's previous age, although the exporter's
// own observations do not show that the group has caught up so far.
func (pos position) collapses(now time.Time) bool {
	previous, ok := pos.log.ages[pos.row.Group]
	if !ok || pos.tail == nil {
		return false
	}
	seconds, tolerance := pos.estimate(now)
	if math.IsInf(tolerance, 1) {
		return fallsShort(seconds, previous.seconds)
	}
	return previous.beyondEstimate && fallsShort(seconds+tolerance, previous.seconds)
}

// doubtful reports whether the record may be far older than the estimate, which only a read can tell.
func (pos position) doubtful(now time.Time) bool {
	if pos.tail.decided() {
		return false
	}
	seconds, _ := pos.estimate(now)
	return pos.collapses(now) || pos.predatesHistory() && fallsShort(seconds, pos.log.times.apparentAge(pos.offset(), now))
}

// estimateAge gives the row the estimate, unless the timestamp of its record is older. So nothing that
// hides a record's age hides a stalled group. It also updates the group's known age.
func (pos position) estimateAge(now time.Time) {
	r := pos.row
	if r.err != nil {
		return
	}
	if orZero(r.Readable) == 0 {
		delete(pos.log.ages, r.Group)
		return
	}
	if pos.undatedRecord(now) {
		r.Seconds = nil
	}
	estimate, tolerance := pos.estimate(now)
	previous, seconds := pos.log.ages[r.Group], max(estimate, orZero(r.Seconds))
	collapses := r.Seconds == nil && pos.collapses(now)
	if collapses {
		tolerance = math.Inf(1)
	}
	if r.Seconds == nil && r.SecondsTolerance == nil {
		r.SecondsTolerance = &tolerance
	}
	if pos.nextDated != nil && pos.nextDated.found {
		// The record was written between two that have timestamps. Either may be an old event time.
		seconds = max(seconds, min(secondsSince(pos.nextDated.timestamp, now), previous.seconds+now.Sub(previous.at).Seconds()))
	}
	r.Seconds = &seconds

	known := knownAge{seconds: seconds, at: now, beyondEstimate: fallsShort(estimate, seconds)}
	if collapses && (pos.nextDated == nil || !pos.nextDated.decided()) { // a later collection reads on
		known = previous
	}
	pos.log.rememberAge(r.Group, known)
}
