package lag

import (
	"context"
	"fmt"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
)

// A history that begins too late is extended by asking for the offsets at earlier times.
const (
	firstProbeAge = 5 * time.Second
	probeFactor   = 4
	maxProbeAge   = 30 * 24 * time.Hour
	// probesPerCollection limits the requests that extend a history, and those that narrow its gaps.
	// It takes the first collection beyond the 5 minutes of the shipped alert, and a gap of
	// probeFactor below maxGapRatio.
	probesPerCollection = 4
	// A gap between two probes is narrow enough if the ages at its ends are within maxGapRatio, or
	// if it is no longer than minGap, the default interval of the exporter's own observations.
	maxGapRatio = 1.1
	minGap      = 30 * time.Second
)

// prober adds points to the histories with ListOffsets by time, during one collection. A failure
// only leaves the ages lower.
type prober struct {
	leaders *leader.Client
	now     time.Time
	// failed has the partitions that get no further request, because each would fail as slowly.
	failed map[*logMemory]bool
	// err is nil if failed is empty. Otherwise it is the failure whose text sorts first, so that it
	// stays the same while the problem does.
	err error
}

// probe is a request for the first offset of a partition at or after a time.
type probe struct {
	partition *leader.Partition
	at        time.Time
}

// extend probes before the histories that lack the offset of an undated position. It asks for at
// most n ages, each older than the previous one.
func (pr *prober) extend(ctx context.Context, positions []position, n int) {
	for age := firstProbeAge; age < maxProbeAge && n > 0; age *= probeFactor {
		at := pr.now.Add(-age)
		probes := map[*logMemory]probe{}
		for _, pos := range positions {
			if !pr.wants(pos) {
				continue
			}
			h := &pos.log.history
			// A probe just before the previous one would add nothing.
			if h.predates(pos.offset(), pos.tail.uncommitted) && at.Before(h.begins().Add(-age/2)) {
				probes[pos.log] = probe{pos.partition, at}
			}
		}
		if len(probes) > 0 {
			n--
			pr.send(ctx, probes)
		}
	}
}

// narrow probes, at most n times, in the middle of each history's widest gap that holds the offset
// of an undated position. It must not wait for a later collection, because one low age ends an alert.
func (pr *prober) narrow(ctx context.Context, positions []position, n int) {
	for range n {
		probes := map[*logMemory]probe{}
		widest := map[*logMemory]float64{}
		for _, pos := range positions {
			if !pr.wants(pos) {
				continue
			}
			g, ok := pos.log.history.gapAt(pos.offset(), pos.tail.uncommitted, pr.now)
			if ok && g.older-g.newer > minGap && g.ratio() > max(maxGapRatio, widest[pos.log]) {
				widest[pos.log] = g.ratio()
				probes[pos.log] = probe{pos.partition, pr.now.Add(-g.middle())}
			}
		}
		if len(probes) == 0 {
			return
		}
		pr.send(ctx, probes)
	}
}

func (pr *prober) wants(pos position) bool { return pos.undated(pr.now) && !pr.failed[pos.log] }

// send sends one request to each leader, and adds the results to the histories.
func (pr *prober) send(ctx context.Context, probes map[*logMemory]probe) {
	times := make(map[*leader.Partition]time.Time, len(probes))
	for log, p := range probes {
		p.partition = new(*p.partition) // a failure must not fail the rows
		probes[log] = p
		times[p.partition] = p.at
	}
	offsets := pr.leaders.OffsetsAtTimes(ctx, times)
	for log, p := range probes {
		if first, ok := offsets[p.partition]; ok {
			log.history.insert(first, p.at)
		} else {
			pr.fail(log, p.partition)
		}
	}
}

func (pr *prober) fail(log *logMemory, p *leader.Partition) {
	if pr.failed == nil {
		pr.failed = map[*logMemory]bool{}
	}
	pr.failed[log] = true
	err := fmt.Errorf("%s: %w", p, p.Err)
	if pr.err == nil || err.Error() < pr.err.Error() {
		pr.err = err
	}
}

// undated reports whether the row has records to read whose age is not known from a timestamp.
func (pos position) undated(now time.Time) bool {
	t := pos.tail
	return t != nil && (!t.decided() || t.found && ageOf(t.timestamp, now) == nil)
}

// estimateAge gives the row the time for which its next offset has been readable, unless the
// timestamp of its record is older. So nothing that hides a record's age hides a stalled group.
func (pos position) estimateAge(now time.Time) {
	r := pos.row
	if orZero(r.Readable) == 0 {
		return
	}
	seconds, tolerance := pos.log.history.age(pos.offset(), r.Status == aboveLSO, now)
	if r.Seconds == nil && r.SecondsTolerance == nil {
		r.SecondsTolerance = &tolerance
	}
	r.Seconds = new(max(seconds, orZero(r.Seconds)))
}
