package abortset

import (
	"cmp"
	"slices"
)

// Response filters all batches of one partition in a Fetch response. It applies
// the algorithm of [Set] and verifies the result against the transaction markers
// in the response. The zero value is ready to use, and repeated calls reuse its
// memory.
//
// Between calls it retains memory for at most 4096 aborted transactions and 4096
// producers. Memory for more than 4096 batches is released by the first response
// that needs less than a quarter of it.
type Response struct {
	verdicts  []Verdict
	anomalies []Anomaly
	links     []batchLink          // one per batch
	index     producerTable[int32] // producer ID to its index in producers
	producers []producer           // producers that appear in the response
	entries   []entry              // aborted transactions that can affect the response
}

// batchLink links a batch to its producer (an index into producers) and to the
// marker that ends its transaction (an index into the batches). Either may be
// none.
type batchLink struct{ producer, marker int32 }

const none = -1

// producer is the state of one producer in the response. findMarkers uses marker
// and span, and decide uses the fields after them.
type producer struct {
	id       int64
	marker   int32 // batch index of the producer's next marker
	span     int32 // gap-free span of batches that contains marker, or none
	aborted  bool
	first    int64 // first offset of the entry that set aborted
	reported int32 // marker index of the last transaction reported as an anomaly
}

// entry is an AbortedTransaction with the producer ID replaced by an index into
// producers.
type entry struct {
	first    int64
	producer int32
}

// Judge returns a verdict for each batch and any anomalies in list. Duplicates
// come first, sorted by first offset, followed by the other anomalies in offset
// order. Both slices are valid until the next call. Judge does not retain or
// modify its arguments.
//
// batches must hold all of the partition's batches in the response, in offset
// order, including those below the fetch offset. list may be nil or unordered
// and may contain duplicates. Entries that start after the last batch, or whose
// producer has no batch in the response, are ignored.
//
// A producer's next marker overrides the list for a data batch unless an offset
// gap or an empty control batch from that producer lies between them. In those
// cases compaction may have removed the batch's actual marker.
//
// Judge runs in O(len(batches) + len(list) + k log k) time, where k is the
// number of entries that are not ignored.
func (r *Response) Judge(batches []Batch, list []AbortedTransaction) ([]Verdict, []Anomaly) {
	if cap(r.anomalies) > maxRetained {
		r.anomalies = nil
	}
	r.anomalies = r.anomalies[:0]
	r.verdicts = resized(r.verdicts, len(batches))

	last, aborts := r.classify(batches)
	if !aborts && !anyBegins(list, last) {
		return r.verdicts, r.anomalies // no batch can be aborted
	}
	r.findProducers(batches)
	r.findMarkers(batches)
	r.loadEntries(list, last)
	r.decide(batches)
	r.release()
	return r.verdicts, r.anomalies
}

// anyBegins reports whether an entry begins at or below offset.
func anyBegins(list []AbortedTransaction, offset int64) bool {
	for i := range list {
		if list[i].FirstOffset <= offset {
			return true
		}
	}
	return false
}

// classify sets each verdict to Control or Deliver, which is final if nothing
// was aborted. It returns the highest offset and whether any batch is an abort
// marker.
func (r *Response) classify(batches []Batch) (last int64, aborts bool) {
	last = -1
	for i := range batches {
		b := &batches[i]
		last = max(last, b.LastOffset)
		r.verdicts[i] = Deliver
		if b.Kind.isControl() {
			r.verdicts[i] = Control
			aborts = aborts || b.Kind == Abort
		}
	}
	return last, aborts
}

// findProducers collects the producers and links each batch to its producer.
// Consecutive batches from one producer, the common case, share a lookup.
func (r *Response) findProducers(batches []Batch) {
	r.links = resized(r.links, len(batches))
	r.producers = r.producers[:0]
	r.index.clear()
	latest := int32(none)
	latestID := int64(none)
	for i := range batches {
		b := &batches[i]
		r.links[i] = batchLink{none, none}
		if b.ProducerID < 0 || b.Kind == Plain || b.Kind == OtherControl {
			continue
		}
		if b.ProducerID != latestID {
			latest = r.producerIndex(b.ProducerID)
			latestID = b.ProducerID
		}
		r.links[i].producer = latest
	}
}

func (r *Response) producerIndex(id int64) int32 {
	p, isNew := r.index.add(id)
	if isNew {
		*p = int32(len(r.producers))
		r.producers = append(r.producers, producer{id: id, span: none, reported: none})
	}
	return *p
}

// findMarkers scans backwards and links each data batch to the marker that ends
// its transaction. An offset gap starts a new span, which invalidates all
// markers after the gap in constant time.
func (r *Response) findMarkers(batches []Batch) {
	span := int32(0)
	for i := len(batches) - 1; i >= 0; i-- {
		if i+1 < len(batches) && !contiguous(&batches[i], &batches[i+1]) {
			span++
		}
		link := &r.links[i]
		if link.producer == none {
			continue
		}
		p := &r.producers[link.producer]
		switch batches[i].Kind {
		case Commit, Abort:
			p.marker = int32(i)
			p.span = span
		case EmptyControl: // may have been a commit or an abort marker
			p.span = none
		case Transactional:
			if p.span == span {
				link.marker = p.marker
			}
		case Plain, OtherControl: // never linked to a producer
		}
	}
}

// contiguous reports whether next starts immediately after b.
func contiguous(b, next *Batch) bool {
	return b.LastOffset < next.BaseOffset && b.LastOffset+1 == next.BaseOffset
}

// loadEntries fills r.entries with the aborted transactions that can affect offsets up
// to last, sorted by first offset, and reports duplicates.
func (r *Response) loadEntries(list []AbortedTransaction, last int64) {
	r.entries = r.entries[:0]
	for _, t := range list {
		if t.FirstOffset > last {
			continue
		}
		if p, ok := r.index.get(t.ProducerID); ok {
			r.entries = append(r.entries, entry{t.FirstOffset, p})
		}
	}
	slices.SortFunc(r.entries, func(a, b entry) int {
		if c := cmp.Compare(a.first, b.first); c != 0 {
			return c
		}
		return cmp.Compare(a.producer, b.producer)
	})
	for i := 1; i < len(r.entries); i++ {
		e := r.entries[i]
		if e == r.entries[i-1] && (i == 1 || e != r.entries[i-2]) {
			r.anomalies = append(r.anomalies, Anomaly{Duplicate, r.producers[e.producer].id, e.first, e.first, none})
		}
	}
}

// decide applies the algorithm of Set to each batch in order. If a batch is
// linked to a marker, the marker overrides the result.
func (r *Response) decide(batches []Batch) {
	pending := r.entries
	for i := range batches {
		b := &batches[i]
		for len(pending) > 0 && pending[0].first <= b.LastOffset {
			if p := &r.producers[pending[0].producer]; !p.aborted {
				p.aborted = true
				p.first = pending[0].first
			}
			pending = pending[1:]
		}
		link := r.links[i]
		if link.producer == none {
			continue
		}
		p := &r.producers[link.producer]
		switch b.Kind {
		case Abort:
			p.aborted = false
		case Transactional:
			aborted := p.aborted
			if link.marker != none {
				aborted = batches[link.marker].Kind == Abort
				if aborted != p.aborted && p.reported != link.marker {
					p.reported = link.marker
					r.report(p, b.BaseOffset, i)
				}
			}
			if aborted {
				r.verdicts[i] = Drop
			}
		case Plain, Commit, EmptyControl, OtherControl: // no effect
		}
	}
}

// report records that a transaction's marker contradicts the list, starting at
// batch i.
func (r *Response) report(p *producer, offset int64, i int) {
	a := Anomaly{Missing, p.id, offset, none, i}
	if p.aborted {
		a.Kind = Contradicted
		a.FirstOffset = p.first
	}
	r.anomalies = append(r.anomalies, a)
}

// release frees scratch memory that grew beyond maxRetained.
func (r *Response) release() {
	if cap(r.entries) > maxRetained {
		r.entries = nil
	}
	if cap(r.producers) > maxRetained {
		r.producers = nil
		r.index.clear()
	}
}

// resized returns a slice of length n. It reuses s unless s is too small or far
// too large.
func resized[T any](s []T, n int) []T {
	if cap(s) < n || cap(s) > maxRetained && n < cap(s)/4 {
		return make([]T, n)
	}
	return s[:n]
}
