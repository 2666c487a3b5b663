package pass

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
)

// Hold makes a scan hold back a transaction that Kafka may have omitted from the list; see
// [abortset.Doubt]. The scans of the following responses search for its outcome. The zero value
// holds nothing back.
type Hold struct {
	// Below is the offset below which another response is certain to follow. The list decides a
	// response that reaches it.
	Below int64
	// ReplicaFetchBytes is that of abortset.Doubt, and FullSize calls its Dismiss.
	ReplicaFetchBytes int
	FullSize          bool

	// CopyBytes limits the copy of the undecided batches. If they exceed it, they are fetched again,
	// and the search continues without a copy if they still do. NoCopy does that at once.
	CopyBytes int
	NoCopy    bool

	// Outcomes is read and extended. It may be nil unless Options.Undecided is pending, but the
	// next scan is then in doubt as at a start.
	Outcomes *Outcomes
}

// Undecided is the search that one scan of a partition passes to the next. The zero value is none.
type Undecided struct {
	// The batches from first up to end are undecided, unless end is 0. They have no offset gap, and
	// begin with data of a transaction of producer. They have neither its marker nor data of another
	// transaction. first is [Result.Next], or follows a gap there.
	first, end int64
	producer   int64
	// batches is a copy of them. Without one, they are fetched again once the outcome is known.
	batches []byte

	// searched is their size, also if end is 0 because there was no room for a copy. A response from
	// the fetch offset on is certain to decide them if it has missing bytes.
	searched, missing int
	// searching is set if they were most of the latest response, or if that has decided nothing. So it
	// lasts until a decision, and a search starts over at most once for lack of room.
	searching bool

	// listDecidesBelow is the end of batches that no response could decide.
	listDecidesBelow int64
}

// Pending reports whether any batches are undecided.
func (u *Undecided) Pending() bool { return u.end > 0 }

// Searching reports whether the transaction is so large that further ordinary responses may not
// decide it soon.
func (u *Undecided) Searching() bool { return u.searching }

const (
	// searchGrowth ends a search in few requests, which together read about this many times the
	// transaction at most.
	searchGrowth  = 4
	minSearchStep = 64 << 10
)

// Missing returns the size of a response that is certain to end the search.
func (u *Undecided) Missing() int { return u.missing }

// Step returns the bytes to fetch next.
func (u *Undecided) Step() int {
	step := searchGrowth * int64(u.searched)
	if u.Pending() {
		step -= int64(u.searched)
	}
	step = max(step, minSearchStep)
	if step+step/2 >= int64(u.missing) { // the rest is not worth a request
		return u.missing
	}
	return int(step)
}

// Bytes returns the memory of the copy.
func (u *Undecided) Bytes() int { return cap(u.batches) }

// End returns the next fetch offset, given the end of the decided batches.
func (u *Undecided) End(decided int64) int64 { return max(u.end, decided) }

// TrustList returns a state in which the undecided batches are fetched again, and not held back.
func (u *Undecided) TrustList() Undecided { return Undecided{listDecidesBelow: u.end} }

// readUndecided reads the headers of the undecided batches that records does not repeat, and
// returns their copy. If there is none, one header stands for them all, and it returns false.
func (s *scratch) readUndecided(o *Options, records []byte) (batches []byte, copied bool) {
	u := &o.Undecided
	if !u.Pending() {
		return nil, true
	}
	end := u.end
	if b, _, err := batchdecode.NextUnchecked(records); err == nil {
		end = min(end, b.BaseOffset())
	}
	if u.batches == nil && end > u.first {
		s.headers = append(s.headers, abortset.Batch{BaseOffset: u.first, LastOffset: end - 1, ProducerID: u.producer, Kind: abortset.Transactional})
		s.batches = append(s.batches, scanned{size: uint32(max(0, u.searched-bytesBelow(records, u.end))), records: -1})
		return nil, false
	}
	_ = s.readHeaders(o, u.batches, batchdecode.NextUnchecked) // an earlier scan has validated them
	n := s.firstFrom(end)
	s.headers = s.headers[:n]
	s.batches = s.batches[:n]
	s.bytes = s.sizeOf(0, n)
	return u.batches[:s.bytes], true
}

// bytesBelow returns the size of the leading batches that end below an offset.
func bytesBelow(records []byte, offset int64) int {
	rest := records
	for {
		b, next, err := batchdecode.NextUnchecked(rest)
		if err != nil || b.LastOffset() >= offset {
			return len(records) - len(rest)
		}
		rest = next
	}
}

// doubtBefore returns the doubt after the batches from index first up to end.
func (s *scratch) doubtBefore(o *Options, first, end int) abortset.Doubt {
	doubt := abortset.Doubt{ReplicaFetchBytes: o.Hold.ReplicaFetchBytes}
	if o.Hold.FullSize {
		doubt.Dismiss()
	}
	if m := o.Hold.Outcomes; m != nil && m.doubtAt > 0 && m.doubtAt >= o.Offset {
		if i := s.firstFrom(m.doubtAt); m.doubtAt == o.Offset || first < i && i <= end && s.headers[i-1].LastOffset+1 == m.doubtAt {
			doubt = m.doubt
			first = i
		}
	}
	for i := first; i < end && (i <= s.lastAbort || doubt.Remaining() > 0); i++ {
		doubt.Observe(s.headers[i], int(s.batches[i].size))
	}
	return doubt
}

// holdBack returns the index of the first undecided batch, and the state for the next scan. It
// corrects the verdicts by the known outcomes, and adds to those. The batches below index first end
// below o.Offset. The list decides if the scan has failed, because an error follows all records
// before it.
func (s *scratch) holdBack(o *Options, in input, first int, verdicts []abortset.Verdict, failed bool) (int, Undecided) {
	n, m := len(s.headers), o.Hold.Outcomes
	u := Undecided{listDecidesBelow: o.Undecided.listDecidesBelow}
	if first == n {
		return n, u
	}
	doubt, truncated := s.doubtBefore(o, first, n), 0
	if !failed {
		truncated = in.len() - s.bytes
	}
	certain := first + doubt.CertainEnd(s.headers[first:], verdicts[first:], truncated)
	if m != nil && m.recall(s.headers[certain:], verdicts[certain:]) {
		certain = n
	}
	end := s.headers[n-1].LastOffset + 1
	cut := certain
	if cut < n && (failed || end >= o.Hold.Below || s.headers[cut].BaseOffset < u.listDecidesBelow) {
		cut = n
	}
	if cut < n {
		u = s.undecidedFrom(o, in, first, cut, doubt.Remaining())
	}
	if m != nil && cut > first {
		if cut < n {
			doubt = s.doubtBefore(o, first, cut)
		}
		s.spans = m.remember(&decidedBatches{batches: s.batches[first:certain], headers: s.headers[first:certain], verdicts: verdicts[first:certain]}, s.spans)
		m.rememberDoubt(doubt, s.headers[cut-1].LastOffset+1)
	}
	if !in.complete && cut > 0 { // the search is over, and its batches are fetched again
		u = Undecided{}
		if certain == 0 {
			u = o.Undecided.TrustList()
		}
	}
	return cut, u
}

// undecidedFrom returns the search for the batches from index cut on.
func (s *scratch) undecidedFrom(o *Options, in input, first, cut, missing int) Undecided {
	n := len(s.headers)
	size := s.sizeOf(cut, n)
	u := Undecided{searched: size, missing: missing, searching: cut == first || size >= len(in.records)/2}
	switch {
	case o.Hold.NoCopy || !in.complete:
	case size <= o.Hold.CopyBytes:
		u.batches = in.copyOf(s.bytes-size, s.bytes)
	case cut > first || !o.Undecided.searching:
		u.missing += size
		return u
	}
	u.first = max(o.Offset, s.headers[cut].BaseOffset)
	u.end = s.headers[n-1].LastOffset + 1
	u.producer = s.headers[cut].ProducerID
	return u
}

// input is the bytes of a scan: undecided batches, followed by those of the response.
type input struct {
	undecided, records []byte
	complete           bool // otherwise the first header has no bytes
}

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
