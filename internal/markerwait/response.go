package markerwait

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/scanned"
	"example.com/readcommitted/internal/stated"
)

// This file applies a response, and chooses the state of the next request.

const (
	// These bound the room for the outcomes of a partition; see txnLedger.trim.
	minLedgerBytes, maxLedgerBytes = 32 << 10, 1 << 20
	// After the first miss, and then after every rereadMisses, head is read again in case it has been deleted.
	rereadMisses = 64
)

// ConfirmStart precedes the scan of a response with records, unless the caller has confirmed the gap at its start.
// The response must have been requested after the previous one had arrived. ConfirmStart returns the response to
// scan, which may be a copy of the previous one. If it returns nil, the same offset must be fetched again.
func (w *Wait) ConfirmStart(decided int64, in *Input, part *kmsg.FetchResponseTopicPartition, startOf StartFunc) *kmsg.FetchResponseTopicPartition {
	w.use(in)
	if in.HidesMarkers && w.ConfirmationBytes() == 0 {
		// Such a broker has a gap for each transaction, and not Kafka's cleaner.
		return part
	}
	return w.gaps.confirm(w.FetchOffset(decided), part, in.Room, startOf)
}

// Empty applies a response without records that was at the end of the readable log. It returns Result.Misses.
// Call Settle next.
func (w *Wait) Empty(decided int64, in *Input) (misses int) {
	w.use(in)
	w.gaps.dropCopy() // the next request may be at another isolation level
	switch {
	case w.state == nothingWaits:
		// An idle partition has no scan to clean up. Missing would keep reporting a batch that compaction has removed,
		// and the outcomes would keep their memory.
		w.misses = 0
		w.trim(maxLedgerBytes)
		return 0
	case w.state != lookingAhead:
		w.emptyTail = span{w.FetchOffset(decided), in.LastStableOffset}
	case !w.limit.finite:
		return w.miss(decided)
	}
	w.limit.observeEnd(in.HighWatermark)
	w.readOn()
	return 0
}

// miss handles a look-ahead that has reached the end of the log without the marker.
func (w *Wait) miss(decided int64) (misses int) {
	if w.misses%rereadMisses == 0 {
		// Compaction may have removed head together with its marker, and the wait would then never end. Only a Fetch at
		// head shows that.
		w.dropWaiting()
	}
	w.misses++
	w.missedFrom = decided
	return w.misses
}

// Apply takes a response that was fetched at FetchOffset. decided is the end of the decided batches.
func (w *Wait) Apply(decided int64, in *Input, r *Response, entries []stated.Outcome) Result {
	res := Result{Next: decided, Err: r.Err}
	w.stated = entries
	w.apply(in, r, &res)
	return res
}

// Settle decides the batches of a pending wait that need no further response.
func (w *Wait) Settle(decided int64, c *Conditions, entries []stated.Outcome) Result {
	res := Result{Next: decided}
	w.in.Conditions = *c
	w.stated = entries
	w.settle(&res)
	return res
}

func (w *Wait) apply(in *Input, r *Response, res *Result) {
	fetchOffset, lookedAhead := w.FetchOffset(res.Next), w.LooksAhead()
	w.use(in)
	if w.UsesUnstable(res.Next, w.in.LastStableOffset) {
		w.scanUnstable(res)
		return
	}
	// No read passes an unusable batch. Its error must follow all records before it, or an application that seeks past
	// it would lose them. Beyond the LSO it is no obstacle yet, and the marker may still come before it.
	givesUp := res.Err != nil && w.limit.finite && !lookedAhead

	response := batchRun{Batches: r.Batches}
	_, response = response.split(scanned.IndexOf(r.Headers, fetchOffset))
	if len(response.Headers) == 0 {
		if givesUp && w.Pending() {
			w.GiveUp(res.Next)
			w.settle(res)
			res.Advanced = true
		}
		w.finishError(fetchOffset, res)
		return
	}

	view := listedResponse{batches: response, from: fetchOffset, stable: !lookedAhead, headers: r.Headers, list: r.List}
	w.observe(&view)
	if res.Err == nil {
		w.gaps.learnFromTruncated(response.End(), r.Truncated)
	}
	if givesUp {
		w.limit.trustedBelow = response.End()
	}

	// A response to a skim or a look-ahead gives only outcomes. Returning its batches would skip the records between
	// the waiting batches and the response, or return records beyond the LSO.
	usesBatches := w.usesBatches()
	var tail batchRun
	if usesBatches {
		tail = response
		res.UsedList = true
	}
	tailStart := tail.Start
	waits := w.decide(&tail, &view, res)
	w.decidedLittle = res.Released+(tail.Start-tailStart) < response.Size()/2
	w.finishDecision(res)

	room := w.in.Room + w.ledger.bytes
	w.trim(min(max(room, minLedgerBytes), maxLedgerBytes))
	room -= w.ledger.bytes
	res.LackedRoom = waits && usesBatches && tail.copyMemory() > room
	if lookedAhead && !res.reread {
		w.copyUnstable(&view, room)
	}
	if waits && (!usesBatches || w.copyTail(r, &tail, room, tail.Start-response.Start)) {
		w.readOn()
	} else {
		// Any copies that remain cannot be decided as they are, so the next Fetch must begin at res.Next.
		w.dropWaiting()
	}

	if !w.limit.finite && lookedAhead && w.Pending() && w.ledger.seen >= w.in.HighWatermark {
		// While other producers write, no look-ahead is empty, so Empty never counts a miss. Without one, the
		// look-aheads would not back off, Missing would report nothing, and head would not be read again.
		res.Misses = w.miss(res.Next)
	}

	res.Advanced = true
	res.LeftUndecided = res.Next < response.End()
	res.Jumped = w.FetchOffset(res.Next) != response.End() || w.LooksAhead()
	w.finishError(response.End(), res)
}

// settle decides what it can without a response, for a wait that is pending.
func (w *Wait) settle(res *Result) {
	waits := w.decide(new(batchRun), nil, res)
	w.finishDecision(res)
	switch {
	case !waits:
		w.dropWaiting()
	case res.Released > 0, w.state == lookingAhead:
		// Otherwise the request in flight stays. Starting a look-ahead here would cancel a long poll.
		before := w.state
		w.readOn()
		if w.state != before {
			w.gaps.dropCopy()
		}
	}
}

// finishDecision follows decide.
func (w *Wait) finishDecision(res *Result) {
	w.reads.pass(res.Next)
	if u := res.Undecidable; u != nil && w.reads.begin(falseHold, u.BaseOffset, span{u.BaseOffset, u.LastOffset + 1}) {
		res.Undecidable = nil
		res.reread = true
	}
	if res.reread || res.Undecidable != nil {
		// This wait has reached its end. If its time stayed, a few rebalances would add up to the limit, and pass a hold.
		w.clock.past = Past{proof: span{res.Next, w.ledger.seen}}
	} else {
		w.clock.past.pass(res.Next)
	}
	if res.reread {
		// Any outcome may be from a deleted topic or a wrong response, and would decide the second read too.
		w.ledger = txnLedger{}
		w.DropUnstable()
	}
	w.unstable.take(res.Next) // a response at read_committed has brought these
	if res.Next != w.missedFrom {
		// The next transaction must not inherit the backoff, or wait up to rereadMisses for its own second read.
		w.misses = 0
	}
	if res.Next >= w.limit.trustedBelow { // after a seek back, the log may have been repaired
		w.limit.trustedBelow = 0
	}
}

// trim frees what is known of the offsets below the position.
func (w *Wait) trim(ledgerBytes int) {
	w.ledger.trim(w.in.Position, ledgerBytes, &w.head)
	w.gaps.trim(w.in.Position)
	w.limit.trim(w.in.Position, w.ledger.seen)
}

// use precedes any use of a response.
func (w *Wait) use(in *Input) {
	if w.in.Replica != in.Replica {
		// The new replica may have records and markers in the offset gaps of the old one, so the outcomes across gaps are
		// forgotten. If that happened at every response, batches before a gap would never be decided.
		w.ledger.changeReplica()
		w.gaps = gapCheck{}
		w.reads[falseHold] = span{}
		w.emptyTail = span{}
		w.DropUnstable()
	}
	w.in = *in
}

// listedResponse is a response with records, and its list.
type listedResponse struct {
	batches batchRun         // those that reach from
	from    int64            // its fetch offset
	stable  bool             // it is at read_committed, and so has a list
	headers []abortset.Batch // of all its batches
	list    []kmsg.FetchResponseTopicPartitionAbortedTransaction
}

// observe adds a response to the ledger and the limit.
func (w *Wait) observe(r *listedResponse) {
	if r.from > w.ledger.seen {
		// A seek has skipped offsets, which may have the markers of the open transactions. Those would be matched with
		// later markers, and a seek back would find false contradictions in a healthy log.
		w.ledger.restart(r.from)
	}

	w.newFrom = w.ledger.seen
	w.ledger.observe(&r.batches)
	w.observeLimit(r, true)
}

// hasStableRecords reports whether a Fetch at read_committed should return records from an offset on.
func (w *Wait) hasStableRecords(offset int64) bool {
	lso := w.in.LastStableOffset
	return offset < lso && (offset < w.emptyTail.first || w.emptyTail.end < lso)
}

// mayLookAhead reports whether a look-ahead could find the marker of a transaction.
func (w *Wait) mayLookAhead(t *txnWait) bool {
	return !w.in.NoLookAhead && !w.in.HidesMarkers && (!t.reachedLogEnd || w.ledger.seen < w.in.HighWatermark)
}

// readOn chooses the state in which head waits.
func (w *Wait) readOn() {
	// After a miss, the batches that buffering would download again are known to have no marker.
	w.state = skimming
	if w.copying && len(w.waiting) > 0 && w.misses == 0 {
		w.state = buffering
	}
	if w.state == skimming || !w.hasStableRecords(w.FetchOffset(0)) {
		// Otherwise the same offsets would be skimmed once for each overlapping transaction. This may reach the LSO, so
		// it precedes that check.
		w.ledger.skipAhead(&w.head)
	}

	next, t := w.FetchOffset(0), w.await(&w.head)
	if w.needsLists(t) && t.listedTo < next {
		w.state = listing
		w.listFrom = t.listedTo
		return
	}
	// If the open transactions are short, a long poll brings the marker soon, and needs no extra request.
	patient := w.state == buffering && w.in.Now.Before(w.patientUntil())
	if w.mayLookAhead(t) && !w.hasStableRecords(next) && !patient {
		// At read_committed, the wait would last as long as any open transaction.
		w.state = lookingAhead
	}
}

// copyTail copies the undecided tail of a response if that is of use. decidedBytes is the size of the batches before
// it. copyTail returns false if the tail is to be fetched again at once.
func (w *Wait) copyTail(r *Response, tail *batchRun, room, decidedBytes int) (readsOn bool) {
	seenBeyond := w.ledger.seen != tail.End() || w.ledger.bookmarkOf(&w.head) != nil
	mustReread := w.gapFollows(&w.head) && (!w.limit.finite || seenBeyond)
	if mustReread {
		// Across a gap, only a limited wait can use a copy, and only with its marker. If an earlier read has found none,
		// the lists will probably decide, and each transaction would have the copies after it downloaded once more.
		w.dropWaiting()
	}

	w.copying = !mustReread && tail.copyMemory() <= room
	if w.copying {
		w.addWaiting(new(tail.keep(r)))
		return true
	}

	if seenBeyond && !mustReread {
		// Any batch that is not kept now is downloaded a third time.
		if fitting, _ := tail.split(tail.countFitting(room)); len(fitting.Headers) > 0 {
			w.addWaiting(new(fitting.keep(r)))
		}
	}

	// A skim downloads the following batches twice. Fetching a short tail again is cheaper, and will probably bring
	// its marker, unless that is beyond the LSO or an earlier read has found none. A tail that is the whole
	// response would be fetched forever.
	return tail.Size() >= decidedBytes/2 || !w.hasStableRecords(tail.End()) || seenBeyond
}

func (w *Wait) addWaiting(copied *batchRun) {
	copied.waitingSince = w.in.Now
	w.waiting = append(w.waiting, *copied)
	w.copyBytes += copied.memory
}

// finishError adapts the error of an unusable batch, which begins at an offset.
func (w *Wait) finishError(at int64, res *Result) {
	if w.FetchOffset(res.Next) != at {
		// The next Fetch does not begin at the unusable batch, so records before it may be unreturned. An application
		// that seeks past the error would lose them. A later response has the error again.
		res.Err = nil
	}
	cause, ok := errors.AsType[*batchdecode.Error](res.Err)
	if !ok || !w.Pending() || w.limit.finite {
		return
	}

	// The batch's last offset is withheld, because a seek past that would also skip the waiting records.
	e := *cause
	e.LastOffset = -1
	e.Err = fmt.Errorf("%w; it may hide the marker for which the records from offset %d on wait: repair the replica, or read them without RequireMarkers", e.Err, w.head.BaseOffset)
	res.Err = &e
}
