package markerwait

import (
	"slices"

	"example.com/readcommitted/internal/scanned"
)

// A look-ahead downloads batches that the partition needs anyway, once the LSO has passed them. If long transactions
// overlap, that is the whole log. So it keeps copies, which take the place of a later response:
//
//	producer 7    ? ? ?   ?   ?   C
//	producer 8          ?   ?   ?   ?             C
//	                    ^             ^
//	                    LSO           seen
//	                    [--unstable--]
//
// The next request at read_committed asks for one byte, and only its LSO is used. No list has had these batches, so
// they cause no anomaly, and only a marker without an offset gap before it decides one. In any other case the batch is
// fetched again, with a list.

// unstableCopies holds consecutive batches from look-aheads. The zero value is empty.
type unstableCopies struct {
	copies []batchRun
	from   int64 // the fetch offset that has brought the first
	bytes  int
}

// end returns the offset after the last batch, or from.
func (u *unstableCopies) end() int64 {
	if len(u.copies) == 0 {
		return u.from
	}
	return u.copies[len(u.copies)-1].End()
}

// first returns the last offset of the batch that a Fetch at an offset would begin with, if that is a copy.
func (u *unstableCopies) first(offset int64) (lastOffset int64, ok bool) {
	for i := range u.copies {
		if sb := &u.copies[i]; u.from <= offset && offset < sb.End() {
			return sb.Headers[scanned.IndexOf(sb.Headers, offset)].LastOffset, true
		}
	}
	return 0, false
}

// add copies the new batches of a response if they fit the room, and if no offset is missing before them.
func (u *unstableCopies) add(sb *batchRun, fetchOffset int64, room int) {
	if len(u.copies) == 0 {
		u.from = fetchOffset
	}
	_, added := sb.split(scanned.IndexOf(sb.Headers, u.end()))
	memory := added.copyMemory()
	if fetchOffset > u.end() || len(added.Headers) == 0 || memory > room {
		return
	}
	added = added.clone(nil) // take may split it, and a buffer can have only one owner
	added.unstable = true
	u.copies = append(u.copies, added)
	u.bytes += memory
}

// take removes and returns the batches below an offset.
func (u *unstableCopies) take(below int64) (taken []batchRun) {
	for len(u.copies) > 0 {
		first, rest := u.copies[0].split(scanned.IndexOf(u.copies[0].Headers, below))
		if len(first.Headers) == 0 {
			break
		}
		u.from = first.End()
		if len(rest.Headers) > 0 {
			// Both parts keep the whole copy reachable, and the rest does so for longer.
			first.memory = first.copyMemory()
			u.copies[0] = rest
		} else {
			u.bytes -= first.memory
			u.copies = slices.Delete(u.copies, 0, 1)
		}
		taken = append(taken, first)
	}
	return taken
}

// HasUnstable reports whether the wait has copies from look-aheads. It is false for nil.
func (w *Wait) HasUnstable() bool { return w != nil && len(w.unstable.copies) > 0 }

// DropUnstable frees those copies.
func (w *Wait) DropUnstable() { w.unstable = unstableCopies{} }

// UsesUnstable reports whether copies take the place of the next response, if that has the given LSO. Scan it then,
// even if it has no records. UsesUnstable is false for nil.
func (w *Wait) UsesUnstable(decided, lso int64) bool {
	if w == nil || !w.usesBatches() {
		return false
	}
	lastOffset, ok := w.unstable.first(w.FetchOffset(decided))
	return ok && lastOffset < lso
}

// copyUnstable copies the response to a look-ahead.
func (w *Wait) copyUnstable(r *listedResponse, room int) {
	// Without a topic ID, a copy and its marker may be of different logs, and no list would show that.
	if !w.in.ByName {
		w.unstable.add(&r.batches, r.from, room)
	}
}

// scanUnstable applies the copies below the LSO as if they were the response.
func (w *Wait) scanUnstable(res *Result) {
	from, size := w.FetchOffset(res.Next), 0
	w.unstable.take(from)
	for _, sb := range w.unstable.take(w.in.LastStableOffset) {
		w.observe(&listedResponse{batches: sb, from: from, headers: sb.Headers})
		from = sb.End()
		size += sb.Size()
		w.addWaiting(&sb)
	}
	w.copying = true

	waits := w.decide(new(batchRun), nil, res)
	w.decidedLittle = res.Released < size/2
	w.finishDecision(res)
	w.trim(maxLedgerBytes)
	if waits {
		w.readOn()
	} else {
		w.dropWaiting()
	}
	res.Err = nil // it is about the response
	res.Advanced = true
	res.Jumped = w.FetchOffset(res.Next) != from || w.LooksAhead()
}
