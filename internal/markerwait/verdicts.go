package markerwait

import (
	"fmt"
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/stated"
)

// This file turns the outcomes of a Wait into verdicts.

// Undecidable is a batch whose marker may be lost.
type Undecidable struct {
	abortset.Batch
	Reason string
	// NeverWritten is set if the log has no place for the marker, so that no replica has it.
	NeverWritten bool
	// Last precedes the producer's next transaction, if NeverWritten is set.
	Last int64
}

// withoutMarker describes a batch of a transaction that has ended as markerGone.
func withoutMarker(h *abortset.Batch, t *txn) *Undecidable {
	if t.evidence == OtherEpoch {
		return &Undecidable{Batch: *h, NeverWritten: true, Last: t.end - 1, Reason: fmt.Sprintf(
			"the batch has producer epoch %d, and the producer's data of another epoch follows at offset %d, with no marker and no gap in between", h.ProducerEpoch, t.end)}
	}
	return &Undecidable{Batch: *h, Reason: fmt.Sprintf("the producer's batch at offset %d shows that the transaction has ended, but its marker is gone", t.end)}
}

// contradictedAcrossGap describes a batch whose list differs from a marker after an offset gap.
func contradictedAcrossGap(h *abortset.Batch, t *txn) *Undecidable {
	return &Undecidable{Batch: *h, Reason: fmt.Sprintf("the broker's list contradicts the marker at offset %d, and compaction may have removed an earlier marker", t.end)}
}

// decide moves the leading batches whose outcomes are known to res: first from w.waiting, and then from fresh,
// which is a part of r. Without a response, r is nil. decide reports whether w.head must wait for its marker.
func (w *Wait) decide(fresh *batchRun, r *listedResponse, res *Result) (waits bool) {
	if len(w.waiting) == 0 && len(fresh.Headers) == 0 {
		// head had no room for a copy. The loop would find nothing undecided and end the skim, so the same batches
		// would be fetched forever.
		_, open := w.ledger.find(&w.head)
		return open && w.headWaits()
	}

	for {
		// The waiting batches have the lower offsets. res.Next must not pass them, or their records are lost.
		sb := fresh
		if len(w.waiting) > 0 {
			sb = &w.waiting[0]
		}

		var decided batchRun
		decided, *sb = sb.split(w.judge(sb, sb == fresh, res))
		if len(decided.Headers) > 0 {
			decided.buffer.Retain()
			res.Decided = append(res.Decided, Decided{Batches: decided.Batches, Buffer: decided.buffer, MayBeWrong: w.limit.listsUsed})
			res.Next = decided.End()
			if loan := decided.borrowed.Loan; loan != nil {
				res.Borrowed = append(res.Borrowed, Borrowed{Loan: loan, Bytes: decided.Size()})
			}
		}
		if sb != fresh {
			res.Released += sb.Start - decided.Start
		}

		switch {
		case len(sb.Headers) > 0:
			w.head = sb.Headers[0]
			if !sb.Infos[0].BaseUnknown {
				// A second read of head begins in this gap.
				w.gaps.learn(span{res.Next, w.head.BaseOffset})
			}
			if ended, open := w.ledger.find(&w.head); open || ended != nil {
				// If its transaction has ended, head is undecidable or must be read again. Reading on would not help.
				return open && w.headWaits()
			}
			// The ledger may have passed the marker and forgotten it, so reading on would never find it.
			w.observeAgain(fresh, r)
		case sb == fresh:
			return false
		default:
			w.copyBytes -= sb.memory
			sb.buffer.Release()
			sb.repay()
			w.waiting = slices.Delete(w.waiting, 0, 1)
		}
	}
}

// observeAgain teaches the ledger the transaction of head, which it has forgotten.
func (w *Wait) observeAgain(fresh *batchRun, r *listedResponse) {
	// Without the bookmark, each overlapping transaction would be skimmed from its start.
	w.ledger.addBookmark()
	w.ledger.restart(w.head.BaseOffset)
	for i := range w.waiting {
		w.ledger.observe(&w.waiting[i])
	}
	w.ledger.observe(fresh)
	if r != nil {
		// Only now are the response's open transactions known. Without its list, they would be read again for one.
		w.observeLimit(r, false)
	}
}

// headWaits reports whether to read on for head, whose transaction is open. Otherwise it must be fetched again.
func (w *Wait) headWaits() bool {
	t := w.await(&w.head)
	if t.reachedLogEnd && w.ledger.gapFollows(&w.head) && w.reads.begin(compactedHead, w.head.LastOffset, span{t.first, t.last + 1}) {
		return false
	}
	return w.copyReadsOn(t) || !w.limitReached(&w.head, t)
}

// copyReadsOn reports whether head is a copy from a look-ahead, and the log has more to read. No list can decide such a
// copy, so a limit has it fetched again, with all batches after it. The time limit is not worth that.
func (w *Wait) copyReadsOn(t *txnWait) bool {
	if len(w.waiting) == 0 || !w.waiting[0].unstable || w.head.LastOffset < w.limit.trustedBelow || t.bytes >= MaxBytes {
		return false
	}
	return w.hasStableRecords(w.ledger.seen) || (w.mayLookAhead(t) && w.ledger.seen < w.in.HighWatermark)
}

// limitReached reports whether the lists decide a batch whose marker has not been read.
func (w *Wait) limitReached(h *abortset.Batch, t *txnWait) bool {
	switch {
	case h.LastOffset < w.limit.trustedBelow:
		return true
	case !w.limit.finite, w.needsLists(t):
		return false
	case w.in.HidesMarkers:
		return true
	case w.clock.past.proves(h.LastOffset, w.ledger.seen):
		// The responses of this read end at other offsets, so one may reach the byte limit just before the proof.
		return w.clock.now-t.began > MaxTime
	case t.named(h) && !w.statesCommit(h) && !w.hasStableRecords(w.ledger.seen) && !w.mayLookAhead(t):
		// It cannot leak, and nothing is left to read. Until then it waits like any other: a list also names a committed
		// transaction whose marker was never written, if the producer's next one aborts.
		return true
	default:
		return t.bytes >= MaxBytes || w.clock.now-t.began > MaxTime
	}
}

// statesCommit reports whether an entry would return a batch in spite of the lists. That can leak.
func (w *Wait) statesCommit(h *abortset.Batch) bool {
	entry := stated.Covering(w.stated, h)
	return entry != nil && entry.Committed
}

// needsLists reports whether all lists so far may have omitted the transaction, and a later one would not.
func (w *Wait) needsLists(t *txnWait) bool {
	if len(w.waiting) > 0 && w.waiting[0].unstable {
		return false // no list decides this copy, and the second read has its own
	}
	return t.listedBytes < w.limit.replicaFetchBytes && w.hasStableRecords(t.listedTo)
}

// judge replaces the list's verdicts with the markers', and returns the index of the first batch that it
// cannot decide. fresh is set if no marker was read later than the batches.
func (w *Wait) judge(sb *batchRun, fresh bool, res *Result) int {
	for i := range sb.Headers {
		if !sb.NeedsMarker(i) {
			// A batch that compaction has emptied does not wait either. Its marker may be gone, so it could wait
			// forever.
			continue
		}

		var decided bool
		switch t, open := w.ledger.find(&sb.Headers[i]); {
		case sb.unstable:
			decided = t != nil && sb.judgeUnstable(i, t)
		case t != nil:
			decided = w.judgeEnded(sb, i, t, fresh, res)
		case open:
			decided = (w.missesMarkerOf(&sb.Headers[i]) && sb.useStated(w.stated, i, res)) || w.judgeOpen(sb, i, fresh, res)
		}
		if !decided {
			return i
		}
	}
	return len(sb.Headers)
}

// missesMarkerOf reports whether the log has ended without the marker of an open transaction. The producer's next one
// has had no miss yet, so an entry must not decide it before its marker.
func (w *Wait) missesMarkerOf(h *abortset.Batch) bool {
	if w.misses == 0 || h.ProducerID != w.head.ProducerID {
		return false
	}
	_, stillOpen := w.ledger.find(&w.head)
	return stillOpen
}

// judgeUnstable decides batch i of a look-ahead, if the end of its transaction t is beyond doubt.
func (sb *batchRun) judgeUnstable(i int, t *txn) (decided bool) {
	if sb.Headers[i].BaseOffset < t.unbrokenFrom { // also if its marker is gone
		return false
	}
	sb.Verdicts[i] = abortset.Deliver
	if t.ending == aborted {
		sb.Verdicts[i] = abortset.Drop
	}
	return true
}

// judgeOpen lets the lists decide batch i once its wait has reached a limit.
func (w *Wait) judgeOpen(sb *batchRun, i int, fresh bool, res *Result) (decided bool) {
	h := &sb.Headers[i]
	t := w.await(h)
	if !w.limitReached(h, t) || (!fresh && w.gapFollows(h)) {
		// In the second case, the gap may be the batch's abort marker, which the cleaner has also taken from its list.
		return false
	}
	if sb.useStated(w.stated, i, res) {
		t.decided = true
		return true
	}
	if t.reachedLogEnd && !t.decided {
		w.warn(&Undecidable{Batch: *h, Reason: "the log ends without its marker"}, res)
	}
	if !t.decided && !w.in.HidesMarkers && sb.Verdicts[i] != abortset.Drop && !t.named(h) {
		res.Expired++
	}
	t.decided = true
	sb.Verdicts[i] = w.listVerdict(sb, i, res)
	return true
}

// judgeEnded decides batch i, whose transaction is t.
func (w *Wait) judgeEnded(sb *batchRun, i int, t *txn, fresh bool, res *Result) (decided bool) {
	h := &sb.Headers[i]
	verdict, anomaly := abortset.Deliver, abortset.Contradicted
	if t.ending == aborted {
		verdict = abortset.Drop
		anomaly = abortset.Missing
	}

	beforeGap := h.BaseOffset < t.unbrokenFrom
	switch {
	case beforeGap && w.in.HidesMarkers:
		// Such a broker's gaps may have markers at any time, so a second read would tell no more.
		if sb.useStated(w.stated, i, res) {
			return true
		}
		verdict = w.listVerdict(sb, i, res)
	case beforeGap && !fresh && !w.listsConfirm(sb, i, t):
		// Compaction may have removed this batch and its own marker since we read it. The marker that we found
		// would then belong to a later transaction, so read the batch again. This case precedes the others, because they
		// could return aborted records, or stop a partition whose log is healthy.
		return false
	case t.ending == markerGone:
		// The batch still has records, so the replica lacks its marker. The next case would take it for
		// committed if the list omits it, and could return aborted records.
		return w.judgeMarkerGone(sb, i, t, res)
	case verdict == sb.Verdicts[i]:
		// The list and the marker agree, which is enough even across an offset gap. The cases below are for
		// disagreements, and would stop a compacted partition or report a false anomaly.
	case w.in.ByName && (!fresh || t.end < w.newFrom) && w.reads.begin(recreatedTopic, t.end, span{0, max(w.ledger.seen, t.end+1)}):
		// The batch and the marker came in different responses, and the topic may have been recreated in between. A
		// commit marker of one log must not release an aborted batch of the other, so read both again.
		res.reread = true
		return false
	case beforeGap:
		// Either the list is wrong, or the batch's own marker was in the gap. Trusting either source could return
		// aborted records or skip committed ones.
		return w.judgeAcrossGap(sb, i, t, res)
	case h.BaseOffset <= t.reportedAt:
		// The marker overrules the list. Report that for the transaction's first batch, and not for each.
		t.reportedAt = h.BaseOffset
		sb.report(anomaly, i, res)
	}
	sb.Verdicts[i] = verdict
	return true
}

// listsConfirm reports whether the wait is limited, and the lists give batch i the outcome of the marker that ends t.
// To be wrong, a list would have to omit the batch, and the cleaner to remove it and later its marker during one wait.
func (w *Wait) listsConfirm(sb *batchRun, i int, t *txn) bool {
	switch {
	case !w.limit.finite:
		return false
	case sb.Verdicts[i] == abortset.Drop:
		return t.ending == aborted
	default:
		return t.ending == committed && w.limit.findNamed(&sb.Headers[i]) == nil
	}
}

// judgeMarkerGone decides batch i of a transaction that has ended as markerGone.
func (w *Wait) judgeMarkerGone(sb *batchRun, i int, t *txn, res *Result) (decided bool) {
	if sb.useStated(w.stated, i, res) {
		return true
	}
	h := &sb.Headers[i]
	// Old cleaners removed markers from healthy topics, and their lists are right. Only an unwritten marker also makes
	// the list wrong. A hold comes too late for that if a part of the transaction has been returned.
	if !w.limit.finite || (t.evidence == OtherEpoch && !w.limit.decided(h)) {
		res.Undecidable = withoutMarker(h, t)
		return false
	}
	if h.BaseOffset <= t.reportedAt {
		t.reportedAt = h.BaseOffset
		w.warn(withoutMarker(h, t), res)
	}
	sb.Verdicts[i] = w.listVerdict(sb, i, res)
	return true
}

// judgeAcrossGap decides batch i, whose list contradicts a marker after an offset gap.
func (w *Wait) judgeAcrossGap(sb *batchRun, i int, t *txn, res *Result) (decided bool) {
	h := &sb.Headers[i]
	switch {
	case t.ending == aborted && w.limit.findNamed(h) != nil: // another list agrees with the marker
	case sb.useStated(w.stated, i, res):
		return true
	case !w.limit.finite:
		res.Undecidable = contradictedAcrossGap(h, t)
		return false
	case w.reads.begin(listRace, h.LastOffset, span{h.LastOffset, sb.End()}):
		// The second read counts for the rest of the response, or each of its batches would need one.
		return false
	case h.BaseOffset <= t.reportedAt:
		t.reportedAt = h.BaseOffset
		w.warn(contradictedAcrossGap(h, t), res)
	}
	sb.Verdicts[i] = w.listVerdict(sb, i, res)
	return true
}

// listVerdict drops batch i if its own list or any other has its transaction.
func (w *Wait) listVerdict(sb *batchRun, i int, res *Result) abortset.Verdict {
	w.limit.listsUsed = true
	if sb.Verdicts[i] == abortset.Drop {
		return abortset.Drop
	}
	t := w.limit.findNamed(&sb.Headers[i])
	if t == nil {
		return abortset.Deliver
	}
	if !t.reported { // other clients get these records
		t.reported = true
		sb.report(abortset.Missing, i, res)
	}
	return abortset.Drop
}

// report adds an anomaly at batch i.
func (sb *batchRun) report(kind abortset.AnomalyKind, i int, res *Result) {
	h := &sb.Headers[i]
	first := h.BaseOffset
	if sb.Infos[i].BaseUnknown {
		first = res.Next // a stop at the anomaly must pass none of its records
	}
	res.Anomalies = append(res.Anomalies, abortset.Anomaly{Kind: kind, ProducerID: h.ProducerID, Offset: first, FirstOffset: -1, Batch: -1})
}

func (w *Wait) warn(u *Undecidable, res *Result) {
	if res.Unconfirmed == nil && !w.in.HidesMarkers {
		res.Unconfirmed = u
	}
}

// gapFollows reports whether an offset gap after an open transaction's batch may hide a marker that compaction has removed.
func (w *Wait) gapFollows(h *abortset.Batch) bool {
	return !w.in.HidesMarkers && w.ledger.gapFollows(h)
}
