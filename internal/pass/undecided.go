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
// ends. A scan holds it back until a later response has its marker, its entry or a complete list.
//
// Source: UnifiedLog.append, ProducerStateManager.lastStableOffset and
// TransactionIndex.collectAbortedTxns in Kafka.

// appendBytes is the default of replica.fetch.max.bytes, which limits an append.
const appendBytes = 1 << 20

// Undecided is the state that one scan of a partition passes to the next. The zero value is for
// the start of a read.
type Undecided struct {
	// The batches from [Result.Next] up to end are undecided, unless end is 0. They have no offset
	// gap, and begin with data of a transaction of producer. They have neither its marker nor data
	// of another transaction.
	end      int64
	producer int64
	// batches is a copy of them. Without one, they are fetched again once the outcome is known.
	batches []byte

	doubt doubt // at the end of the scanned batches, including the undecided ones
	known outcome
}

// outcome is that of a transaction whose batches are being fetched again.
type outcome struct {
	below    int64 // the end of those batches, or 0
	producer int64
	aborted  bool // otherwise the list decides
}

// Pending reports whether any batches are undecided.
func (u *Undecided) Pending() bool { return u.end > 0 }

// Bytes returns the size of their copy.
func (u *Undecided) Bytes() int { return len(u.batches) }

// End returns the next fetch offset, given the end of the decided batches.
func (u *Undecided) End(decided int64) int64 { return max(u.end, decided) }

// Settle returns a state in which the undecided batches are fetched again, and not held back.
func (u *Undecided) Settle(aborted bool) Undecided {
	return Undecided{known: outcome{below: u.end, producer: u.producer, aborted: aborted}}
}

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
	if u.batches == nil && end > o.Offset {
		s.headers = append(s.headers, abortset.Batch{BaseOffset: o.Offset, LastOffset: end - 1, ProducerID: u.producer, Kind: abortset.Transactional})
		s.batches = append(s.batches, scanned{})
		return nil, false
	}
	_ = s.readHeaders(o, u.batches, batchdecode.NextUnchecked) // an earlier scan has validated them
	n := s.firstFrom(end)
	s.headers = s.headers[:n]
	s.batches = s.batches[:n]
	s.bytes = s.sizeOf(0, n)
	return u.batches[:s.bytes], true
}

// listKnown adds the entry that the broker may omit again.
func (s *scratch) listKnown(o *Options) {
	known := &o.Undecided.known
	entry := abortset.AbortedTransaction{ProducerID: known.producer, FirstOffset: o.Offset}
	if known.aborted && o.Offset < known.below && !slices.Contains(s.list, entry) {
		s.list = append(s.list, entry)
	}
}

// doubt describes the log since the last abort marker, or else since the start of the read, which
// such a marker may precede.
type doubt struct {
	over        bool // the list is complete until the next abort marker
	bytes       int
	producer    int64 // of all transactional data, if hasProducer is set
	hasProducer bool
}

// lasts reports whether the list may still be incomplete after more bytes.
func (d *doubt) lasts(more int) bool { return !d.over && d.bytes+more < appendBytes }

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
		d = doubt{}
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
	first, producer := none, s.headers[last].ProducerID
	for i := none - 1; i >= 0; i-- {
		switch h := &s.headers[i]; {
		case i+1 < none && h.LastOffset+1 != s.headers[i+1].BaseOffset: // compaction may have removed a marker
			return first
		case h.Kind == abortset.Plain || h.Kind == abortset.OtherControl:
		case h.Kind == abortset.Transactional && h.ProducerID != producer:
			return none
		case h.Kind == abortset.Transactional:
			first = i
		case h.ProducerID == producer: // its latest marker
			return first
		}
	}
	return first
}

// holdBack returns the index of the first undecided batch, and the state for the next scan. The
// batches below index first end below o.Offset.
func (s *scratch) holdBack(o *Options, in input, first int, verdicts []abortset.Verdict) (int, Undecided) {
	n := len(s.headers)
	u := Undecided{doubt: s.doubtAfter(o.Undecided.doubt, s.firstFrom(o.FetchOffset())), known: o.Undecided.known}
	if first == n || s.headers[n-1].LastOffset+1 >= o.HoldBelow || !u.doubt.lasts(in.len()-s.bytes) {
		return n, u
	}
	open := s.openTransaction(verdicts)
	cut := max(first, open)
	if cut == n || s.headers[cut].BaseOffset < u.known.below {
		return n, u
	}
	switch size := s.sizeOf(cut, n); {
	case in.complete && size <= o.HoldBytes:
		u.batches = in.copyOf(s.bytes-size, s.bytes)
	case cut > first: // the next response repeats them, and probably has the marker
		return cut, Undecided{}
	}
	u.end = s.headers[n-1].LastOffset + 1
	u.producer = s.headers[open].ProducerID
	return cut, u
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
