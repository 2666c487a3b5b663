package lag

import (
	"math"
	"slices"
	"time"

	"example.com/readcommitted/internal/broker"
)

const (
	// The first lookup is for firstLookupAge ago. Each further one goes lookupFactor times as far back,
	// until one finds an earlier offset.
	firstLookupAge = 5 * time.Second
	lookupFactor   = 16
	maxLookups     = 256 // bounds an index
)

// timeIndex holds a partition's results of ListOffsets by time. They date the offsets that were
// written before its history begins. Times are in Unix milliseconds.
//
// A lookup passes over records without a timestamp as it does over old ones. So only a match proves
// an age: no earlier record has a later timestamp, or was written later.
type timeIndex struct {
	lookups     []lookup // the latest is last
	askedForMax bool     // for the largest timestamp
}

// lookup says that no record below offset has a timestamp of at or later.
type lookup struct {
	at, offset int64
	timestamp  int64 // of the record at offset; negative if no record matched
}

// add records the response to a query of nextQuery. hw is the high watermark before the request.
func (x *timeIndex) add(query int64, result broker.ListedOffset, hw int64) {
	matched := result.Offset >= 0 && result.Timestamp >= 0
	switch {
	case query == broker.MaxTimestamp:
		x.askedForMax = true
		if matched {
			x.lookups = append(x.lookups, lookup{result.Timestamp, result.Offset, result.Timestamp}, lookup{result.Timestamp + 1, hw, -1})
		}
	case matched:
		x.lookups = append(x.lookups, lookup{query, result.Offset, result.Timestamp})
	default:
		x.lookups = append(x.lookups, lookup{query, hw, -1})
	}
	x.lookups = slices.Delete(x.lookups, 0, max(0, len(x.lookups)-maxLookups))
}

// timeBounds is what an index knows about one offset.
type timeBounds struct {
	// A lookup for the time after, or an earlier one, finds an earlier offset. It is -1 if none has.
	after int64
	// The offset's timestamp is below before, or it has none. It is math.MaxInt64 if no lookup shows that.
	before int64
	// proven is the least timestamp of a match at or after the offset, or math.MaxInt64.
	proven int64
	exact  bool // the offset itself has matched
}

func (x *timeIndex) bounds(offset int64) timeBounds {
	b := timeBounds{after: -1, before: math.MaxInt64, proven: math.MaxInt64}
	for _, l := range x.lookups {
		switch {
		case l.offset > offset:
			b.before = min(b.before, l.at)
		case l.offset == offset && l.timestamp >= 0:
			b.exact = true
		default:
			b.after = max(b.after, l.at, l.timestamp)
		}
		if l.offset >= offset && l.timestamp >= 0 {
			b.proven = min(b.proven, l.timestamp)
		}
	}
	return b
}

// age returns the seconds that an offset is proven to be old.
func (x *timeIndex) age(offset int64, now time.Time) float64 {
	return secondsSince(x.bounds(offset).proven, now)
}

// apparentAge returns the seconds that an offset is at least old if it has a timestamp.
func (x *timeIndex) apparentAge(offset int64, now time.Time) float64 {
	b := x.bounds(offset)
	return secondsSince(min(b.before, b.proven), now)
}

// nextQuery returns the timestamp to look up for an offset that was readable at seen, and the ratio
// of the ages between which it is. ok is false if no lookup can raise its age by much.
func (x *timeIndex) nextQuery(offset int64, seen, now time.Time) (query int64, ratio float64, ok bool) {
	b := x.bounds(offset)
	upper := min(b.before, seen.UnixMilli())
	newer, older := secondsSince(upper, now), secondsSince(b.after, now)
	ago := func(seconds float64) int64 { return now.UnixMilli() - int64(seconds*1000) }
	switch {
	case b.exact, b.after+1 >= upper, !fallsShort(secondsSince(min(b.proven, seen.UnixMilli()), now), older):
		return 0, 0, false
	case b.before < math.MaxInt64 && b.proven == math.MaxInt64 && !x.askedForMax: // the partition is quiet
		return broker.MaxTimestamp, math.Inf(1), true
	case b.after < 0:
		return max(0, ago(max(firstLookupAge.Seconds(), newer*lookupFactor))), math.Inf(1), true
	}
	newer = max(newer, 1)
	return min(max(ago(math.Sqrt(older*newer)), b.after+1), upper-1), older / newer, true
}

// secondsSince returns 0 for a timestamp in the future.
func secondsSince(timestamp int64, now time.Time) float64 {
	return float64(max(0, now.UnixMilli()-timestamp)) / 1000
}
