package fetchbuf

import (
	"slices"
	"time"
)

// Queue holds the buffered fetches of one partition, in offset order. It is not safe
// for concurrent use.
type Queue struct {
	fetches []*CompletedFetch
	bytes   int // record bytes
	since   time.Time
}

// All returns the fetches. The caller must not modify the slice.
func (q *Queue) All() []*CompletedFetch { return q.fetches }

// Bytes returns the record bytes of the fetches.
func (q *Queue) Bytes() int { return q.bytes }

// Since returns when the queue became non-empty.
func (q *Queue) Since() time.Time { return q.since }

// Head returns the first fetch, or nil.
func (q *Queue) Head() *CompletedFetch {
	if len(q.fetches) == 0 {
		return nil
	}
	return q.fetches[0]
}

// Deliverable reports whether records or an error are buffered.
func (q *Queue) Deliverable() bool { return len(q.fetches) > 0 && !q.fetches[0].Empty() }

// Joined reports whether a fetch may exceed the limit per partition.
func (q *Queue) Joined() bool {
	return slices.ContainsFunc(q.fetches, func(cf *CompletedFetch) bool { return cf.joined > 0 })
}

// JoinedBytes returns the bytes that have waited for a marker.
func (q *Queue) JoinedBytes() (n int64) {
	for _, cf := range q.fetches {
		n += cf.joined
	}
	return n
}

// MidChunk reports whether an open chunk has records left.
func (q *Queue) MidChunk() bool { return len(q.fetches) > 0 && q.fetches[0].HasOpenChunk() }

// NextBatchBytes returns the size of the first batch on the wire, or 0 if there is none.
func (q *Queue) NextBatchBytes() int64 {
	if len(q.fetches) == 0 || !q.fetches[0].HasRecords() {
		return 0
	}
	return int64(len(q.fetches[0].Batches[0].Batch.Bytes()))
}

// HasRoom reports whether the partition may be fetched. One response may be
// prefetched while polls return the previous one.
func (q *Queue) HasRoom(limit int) bool {
	oneResponse := len(q.fetches) == 1 && !q.fetches[0].Extended
	return len(q.fetches) == 0 || oneResponse || q.bytes < limit
}

// Push appends cf, and returns false if it was merged into the last fetch.
func (q *Queue) Push(cf *CompletedFetch, now time.Time) bool {
	if len(cf.Batches) == 0 {
		cf.ReleaseResponse()
	}
	q.bytes += cf.Bytes
	n := len(q.fetches)
	switch {
	case n == 0:
		q.since = now
	case cf.OnlyError() && q.fetches[n-1].OnlyError(): // keep only the latest of consecutive unpolled errors
		last := q.fetches[n-1]
		if last.End > cf.End {
			cf.End = last.End
			cf.EndEpoch = last.EndEpoch
		}
		q.fetches[n-1] = cf
		q.bytes -= last.Bytes
		return false
	case cf.Empty() && !cf.Reset && q.fetches[n-1].Err == nil && !q.fetches[n-1].Reset: // markers and aborted data
		last := q.fetches[n-1]
		last.End = cf.End
		last.EndEpoch = cf.EndEpoch
		last.Bytes += cf.Bytes
		last.Extended = true
		return false
	}
	q.fetches = append(q.fetches, cf)
	return true
}

// Pop removes the first fetch.
func (q *Queue) Pop() {
	q.bytes -= q.fetches[0].Bytes
	q.fetches[0] = nil
	q.fetches = q.fetches[1:]
	if len(q.fetches) == 0 {
		q.fetches = nil
	}
}

// Cut removes and returns the fetches from index i on.
func (q *Queue) Cut(i int) []*CompletedFetch {
	cut := q.fetches[i:]
	q.fetches = slices.Clone(q.fetches[:i:i])
	for _, cf := range cut {
		q.bytes -= cf.Bytes
	}
	return cut
}

// LastReset returns the index of the last offset reset, or -1.
func (q *Queue) LastReset() int {
	for i, cf := range slices.Backward(q.fetches) {
		if cf.Reset {
			return i
		}
	}
	return -1
}

// Records returns the number of buffered records.
func (q *Queue) Records() (n int64) {
	for _, cf := range q.fetches {
		for _, chunk := range cf.Chunks {
			n += int64(len(chunk.Records))
		}
		for _, k := range cf.Undecoded() {
			n += int64(max(1, k.Records)) // message formats v0 and v1 have no record count
		}
	}
	return n
}
