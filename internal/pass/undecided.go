package pass

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
)

// Apache Kafka can leave an aborted transaction out of a response's list. Each entry of its
// transaction index has an LSO, and the search ends at the first one beyond the response. A
// follower that appends many batches at once computes that LSO without the later transactions of
// the same producer. So once that replica serves consumers, the list can be incomplete if
//
//   - the response ends within the same append as an abort marker, and
//   - only that marker's producer has written transactional data since.
//
// A marker in the response corrects the list. That leaves the transaction in which the response
// ends. A scan holds it back, and decides it together with the next response.
//
// Source: UnifiedLog.append, ProducerStateManager.lastStableOffset and
// TransactionIndex.collectAbortedTxns in Kafka 3.9.2 and 4.4.0.
const (
	// usualAppendBytes is the default of replica.fetch.max.bytes. It is the doubt at the start of a
	// read, which an abort marker may precede.
	usualAppendBytes = 1 << 20
	// maxAppendBytes is the default of replica.fetch.response.max.bytes. It is the doubt after an
	// abort marker.
	maxAppendBytes = 10 << 20
)

// Undecided is the state that one scan of a partition passes to the next. The zero value is for
// the start of a read.
type Undecided struct {
	// batches is a copy of the complete batches from [Result.Next] up to end. They begin with data
	// of a transaction whose marker is not among them, and have no data of another transaction.
	batches []byte
	end     int64

	doubt doubt // at the end of the scanned batches, including the undecided ones
	// trustBelow is the offset below which the list decides in any case.
	trustBelow int64
}

// TrustingList returns a state without the undecided batches, in which they are not held back again.
func (u *Undecided) TrustingList() Undecided { return Undecided{trustBelow: u.end} }

// Bytes returns the size of the undecided batches.
func (u *Undecided) Bytes() int { return len(u.batches) }

// End returns the next fetch offset, given the end of the decided batches.
func (u *Undecided) End(decided int64) int64 {
	if len(u.batches) > 0 {
		return u.end
	}
	return decided
}

// before returns the undecided batches that records does not repeat.
func (u *Undecided) before(records []byte) []byte {
	if len(u.batches) == 0 {
		return nil
	}
	first, _, err := batchdecode.NextUnchecked(records)
	if err != nil || first.BaseOffset() >= u.end {
		return u.batches
	}
	rest := u.batches
	for len(rest) > 0 {
		b, next, _ := batchdecode.NextUnchecked(rest) // an earlier scan has validated it
		if b.LastOffset() >= first.BaseOffset() {
			break
		}
		rest = next
	}
	return u.batches[:len(u.batches)-len(rest)]
}

// doubt describes the log since the last abort marker, or else since the start of the read.
type doubt struct {
	over        bool // the list is complete until the next abort marker
	afterAbort  bool
	bytes       int
	producer    int64 // of all transactional data, if hasProducer is set
	hasProducer bool
}

// lasts reports whether the list may still be incomplete after more bytes.
func (d *doubt) lasts(more int) bool {
	if d.afterAbort {
		return !d.over && d.bytes+more < maxAppendBytes
	}
	return !d.over && d.bytes+more < usualAppendBytes
}

// add extends d by a batch other than an abort marker.
func (d *doubt) add(h *abortset.Batch, size int) {
	d.bytes += size
	switch {
	case h.BaseOffset == 0: // no marker precedes it
		d.over = true
	case h.Kind != abortset.Transactional:
	case d.hasProducer && d.producer != h.ProducerID:
		d.over = true
	default:
		d.producer = h.ProducerID
		d.hasProducer = true
	}
}

// doubtAfter extends d by the batches from index first on.
func (s *scratch) doubtAfter(d doubt, first int) doubt {
	if s.lastAbort >= first {
		d = doubt{afterAbort: true}
		first = s.lastAbort + 1
	}
	for i := first; i < len(s.headers) && d.lasts(0); i++ {
		d.add(&s.headers[i], int(s.batches[i].size))
	}
	return d
}

// openTransaction returns the index of the first batch of the transaction in which the response
// ends. It returns len(verdicts) if there is none, or if the list is certain about it.
func (s *scratch) openTransaction(verdicts []abortset.Verdict) int {
	none := len(verdicts)
	last := none - 1
	for last >= 0 && s.headers[last].Kind != abortset.Transactional {
		last--
	}
	if last < 0 || verdicts[last] != abortset.Deliver {
		return none
	}
	first := none
	for i := none - 1; i >= 0; i-- {
		switch h := &s.headers[i]; {
		case h.Kind == abortset.Plain || h.Kind == abortset.OtherControl:
		case h.Kind == abortset.Transactional && h.ProducerID != s.headers[last].ProducerID:
			return none
		case h.Kind == abortset.Transactional:
			first = i
		case h.ProducerID == s.headers[last].ProducerID: // its latest marker
			return first
		}
	}
	return first
}

// holdBack returns the index of the first undecided batch, and the state for the next scan. The
// batches below index first end below the fetch offset.
func (s *scratch) holdBack(o *Options, in input, first int, verdicts []abortset.Verdict) (int, Undecided) {
	n := len(s.headers)
	u := Undecided{doubt: s.doubtAfter(o.Undecided.doubt, s.firstFrom(o.FetchOffset())), trustBelow: o.Undecided.trustBelow}
	if first == n || s.headers[n-1].LastOffset+1 >= o.HoldBelow || !u.doubt.lasts(in.len()-s.bytes) {
		return n, u
	}
	cut := max(first, s.openTransaction(verdicts))
	size := s.sizeOf(cut, n)
	switch {
	case cut == n, s.headers[cut].BaseOffset < u.trustBelow:
		cut = n
	case size <= o.HoldBytes:
		u.batches = in.copyOf(s.bytes-size, s.bytes)
		u.end = s.headers[n-1].LastOffset + 1
	case cut > first: // the next response repeats them
		u = Undecided{}
	default: // it would be the same response
		cut = n
	}
	return cut, u
}

// input is the bytes of a scan: undecided batches, followed by those of the response.
type input struct{ undecided, records []byte }

func (in input) len() int { return len(in.undecided) + len(in.records) }

// batchAt returns the batch at a position, which readHeaders has validated.
func (in input) batchAt(at int) batchdecode.Batch {
	from := in.undecided
	if at >= len(from) {
		at -= len(from)
		from = in.records
	}
	b, _, _ := batchdecode.NextUnchecked(from[at:])
	return b
}

// copyOf returns the bytes between two positions, in memory that is no part of the response.
func (in input) copyOf(from, to int) []byte {
	n := len(in.undecided)
	records := in.records[max(0, from-n) : to-n]
	if from == 0 {
		return append(in.undecided, records...) // no Kept batch refers to them
	}
	return slices.Concat(in.undecided[min(from, n):], records)
}
