package lag

import (
	"context"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

// A history that begins too late is extended by asking for the offsets at earlier times.
const (
	firstProbeAge = 5 * time.Second
	probeFactor   = 4
	maxProbeAge   = 30 * 24 * time.Hour
	// probesPerCollection takes the first collection beyond the 5 minutes of the shipped alert.
	probesPerCollection = 4
)

// probe extends the histories in which the offset of an undated position is missing. It asks for
// at most n ages, each older than the previous one. Failures only leave the ages lower.
func probe(ctx context.Context, leaders *leader.Client, positions []position, n int, now time.Time) {
	for age := firstProbeAge; age < maxProbeAge && n > 0; age *= probeFactor {
		at := now.Add(-age)
		logs := map[*logMemory]*leader.Partition{}
		var partitions []*leader.Partition
		for _, pos := range positions {
			h := &pos.log.history
			// A probe just before the previous one would add nothing.
			if logs[pos.log] == nil && pos.undated() && h.predates(pos.offset()) && at.Before(h.begins().Add(-age/2)) {
				logs[pos.log] = new(*pos.partition) // a failure must not fail the rows
				partitions = append(partitions, logs[pos.log])
			}
		}
		if len(partitions) == 0 {
			continue
		}
		n--
		offsets := leaders.OffsetsAt(ctx, partitions, cli.Bound{Kind: cli.AtTime, When: at, Text: "@-" + age.String()})
		if len(offsets) == 0 { // the next request would fail as slowly
			return
		}
		for log, p := range logs {
			if first, ok := offsets[p]; ok {
				log.history.prepend(first, at)
			}
		}
	}
}

// undated reports whether the row has records to read whose age is not known from a timestamp.
func (pos position) undated() bool {
	t := pos.tail
	return t != nil && (!t.decided() || t.found && ageOf(t.timestamp, time.Now()) == nil)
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
