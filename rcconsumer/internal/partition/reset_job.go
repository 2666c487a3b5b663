package partition

import (
	"time"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// ResetJob is the offset reset of one partition: the ListOffsets queries that it needs, and the
// offset that follows from their results. It is not safe for concurrent use.
type ResetJob struct {
	Partition    *State
	LeaderEpoch  int32
	UnverifiedID topicid.ID // the topic ID if it must be verified first, otherwise None
	FailingSince time.Time  // of the partition's lookups, or else the start of this one

	leader   int32
	gen      uint64
	strategy resetStrategy
	policy   kgoopt.Offset // kgo.ConsumeResetOffset
	epoch    int32         // leader epoch of the last batch scanned
	results  [NumQueryKinds]ListedOffset
}

// ListedOffset is the result of a ListOffsets query.
type ListedOffset struct {
	Offset    int64
	Epoch     int32
	Timestamp int64
	Err       error
}

// plus adds n to the offset and clears the epoch, which no longer applies.
func (l ListedOffset) plus(n int64) ListedOffset {
	if n != 0 {
		l.Offset = kgoopt.SaturatingAdd(l.Offset, n)
		l.Epoch = -1
	}
	return l
}

// clamp limits the offset to [lo, hi].
func (l ListedOffset) clamp(lo, hi ListedOffset) ListedOffset {
	if l.Offset > hi.Offset {
		l = hi
	}
	if l.Offset < lo.Offset {
		l = lo
	}
	return l
}

// QueryKind is a ListOffsets lookup that an offset reset may need.
type QueryKind uint8

// The kinds, in the order in which they are sent.
const (
	QueryStart         QueryKind = iota // log start offset
	QueryEnd                            // last stable offset, or high watermark at read_uncommitted
	QueryHighWatermark                  // high watermark, whatever the isolation level
	QueryNewest                         // timestamp of the newest record
	QueryTime                           // first offset at or after a timestamp
	NumQueryKinds
)

// SetResult records the result of a query. After an error, the job needs no other.
func (j *ResetJob) SetResult(q QueryKind, result ListedOffset) { j.results[q] = result }

// err returns the first error in the job's results.
func (j *ResetJob) err() error {
	for _, a := range j.results {
		if a.Err != nil {
			return a.Err
		}
	}
	return nil
}

// Needs reports whether the job requires query q.
func (j *ResetJob) Needs(q QueryKind) bool {
	spec := j.strategy.spec
	if j.strategy.outOfRange {
		spec = j.policy
	}
	if j.err() != nil {
		return false
	}
	switch q {
	case QueryStart:
		return true
	case QueryEnd:
		return j.strategy.outOfRange || spec.ByTime || spec.At != kgoopt.AtStart || spec.Relative > 0
	case QueryHighWatermark:
		return j.strategy.outOfRange
	case QueryNewest:
		return spec.At == kgoopt.AtLookback
	default:
		rewinds := spec.At == kgoopt.AtRewind && j.strategy.outOfRange && !j.strategy.consumed.IsZero()
		return spec.ByTime || spec.At == kgoopt.AtLookback || rewinds
	}
}

// NeedsAfter reports whether the job needs a query that follows q.
func (j *ResetJob) NeedsAfter(q QueryKind) bool {
	for q++; q < NumQueryKinds; q++ {
		if j.Needs(q) {
			return true
		}
	}
	return false
}

// Timestamp returns the ListOffsets timestamp for q.
func (j *ResetJob) Timestamp(q QueryKind) int64 {
	switch q {
	case QueryStart:
		return broker.Earliest
	case QueryEnd, QueryHighWatermark:
		return broker.Latest
	case QueryNewest:
		return broker.MaxTimestamp
	default:
	}
	spec := j.strategy.spec
	if j.strategy.outOfRange {
		spec = j.policy
	}
	switch spec.At {
	case kgoopt.AtRewind:
		return timestampBefore(j.strategy.consumed.UnixMilli(), spec.Lookback)
	case kgoopt.AtLookback:
		newest := j.results[QueryNewest].Timestamp
		if newest < 0 {
			newest = time.Now().UnixMilli()
		}
		return timestampBefore(newest, spec.Lookback)
	default:
		return spec.At
	}
}

// timestampBefore returns ms minus d, but at least 0. ListOffsets gives the negative
// timestamps other meanings.
func timestampBefore(ms int64, d time.Duration) int64 { return max(ms-d.Milliseconds(), 0) }

// outOfRangeTarget returns the reset offset according to kgo.ConsumeResetOffset.
// lost reports that the log lost data at an unknown offset.
func (j *ResetJob) outOfRangeTarget(start, end int64) (to ListedOffset, lost bool) {
	first := ListedOffset{Offset: start, Epoch: j.results[QueryStart].Epoch}
	from := j.strategy.from
	if j.strategy.consumed.IsZero() {
		return j.firstReset(first, end), false
	}
	if from < start {
		return first, false // every remaining record is unread
	}
	switch spec := j.policy; {
	case spec.At == kgoopt.AtRewind, spec.ByTime:
		to = ListedOffset{Offset: from, Epoch: -1}
		if byTime := j.results[QueryTime]; byTime.Offset >= 0 && byTime.Offset <= from {
			to = byTime
		}
	default:
		to = j.resolve(spec)
	}
	return to.clamp(first, ListedOffset{Offset: end, Epoch: -1}), true
}

// firstReset returns the reset offset of a partition that has returned no record.
// A rewind has nothing to rewind from and goes to the log start. Only
// kgo.ConsumeStartOffset beyond the end goes to the end, as it documents.
func (j *ResetJob) firstReset(first ListedOffset, end int64) ListedOffset {
	last := ListedOffset{Offset: end, Epoch: -1}
	switch {
	case j.policy.At != kgoopt.AtRewind:
		return j.resolve(j.policy).clamp(first, last)
	case j.strategy.startOption && j.strategy.from > end:
		return j.results[QueryEnd].clamp(first, last)
	default:
		return first
	}
}

// resolve computes the offset for spec from the job's results.
func (j *ResetJob) resolve(spec kgoopt.Offset) ListedOffset {
	start, end := j.results[QueryStart], j.results[QueryEnd]
	var to ListedOffset
	switch {
	case spec.ByTime, spec.At == kgoopt.AtLookback:
		to = j.results[QueryTime]
		if to.Offset < 0 {
			to = end
		}
		return to
	case spec.At == kgoopt.AtEnd:
		to = end.plus(spec.Relative)
	case spec.At >= 0:
		to = ListedOffset{Offset: max(0, kgoopt.SaturatingAdd(spec.At, spec.Relative)), Epoch: -1}
	case spec.Relative <= 0:
		return start
	default: // relative to the log start offset
		to = start.plus(spec.Relative)
	}
	return to.clamp(start, end)
}
