package pass

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
)

// A broker's list of aborted transactions, and its LSO, can be wrong in ways that no response shows. Only the
// marker is the outcome. So a transactional batch waits until its producer's next marker has been read, and all
// later batches wait behind it. That marker can be far away, even beyond the LSO:
//
//	producer 7    = = C   ? ?   ? ?   ?     ?     C
//	producer 8          x     A     ?   ? C     .     .
//	                      ^           ^       ^ ^
//	                      head    buffered  seen LSO
//
// The batches from the head on wait in memory while there is room. Beyond that, and beyond the LSO, the read
// keeps only the outcomes, and those batches are fetched again later.
//
// Compaction removes a transaction's records first, and its marker later. If both happen between two responses,
// the producer's next marker belongs to another transaction, and an offset gap or an emptied marker is the only
// sign. A marker after such a sign therefore decides only a batch that was read with it, or after it. If that
// batch still has records, its own marker cannot have been removed, unless the replica has lost it.
//
// A Fetch by name does not show that the topic was recreated, so a batch and a marker of different responses may
// be of different logs. Before such a marker overrules the list, both are read again.
//
// Any single response can be wrong. So a gap at its start must be confirmed (see gaps.go), and a batch is
// undecidable only if a second read finds it so again.

// waitState says where the next response of a MarkerWait begins.
type waitState uint8

const (
	// nothingWaits reads on at the decided offset.
	nothingWaits waitState = iota
	// buffering reads on after the waiting batches, and adds to them. Without room it leads to skimming,
	// and at the LSO to lookingAhead.
	buffering
	// skimming reads on after the last batch seen, and keeps only outcomes. It lasts until no batch waits, or the LSO.
	skimming
	// lookingAhead does the same at read_uncommitted, which reaches the high watermark.
	lookingAhead
)

// MarkerWait decides the batches of one partition by their markers alone. Pass it to each scan in
// Options.Wait. The zero value has read nothing. It is not safe for concurrent use.
type MarkerWait struct {
	state waitState
	// head is the first undecided batch, unless nothing waits.
	head abortset.Batch
	// waiting holds copies of the batches from head on, without a break, or is empty. Their verdicts are the lists'.
	waiting []scannedBatches
	// copyBytes is the memory of waiting.
	copyBytes int
	// decidedLittle is set if the latest response has decided less than half as many bytes as it had.
	decidedLittle bool

	ledger txnLedger
	gaps   gapCheck
	// doubted is a batch that one read has found undecidable, or nil.
	doubted *Undecidable
	replica int32 // whose log these three describe

	// byName is set if the latest Fetch had no topic ID, so its response may be from a recreated topic.
	byName bool
	// newFrom is the lowest offset that no response before the latest had shown.
	newFrom int64
	// rereadTo follows the markers that have been read again because of byName. They are trusted from then on.
	rereadTo int64

	// misses counts the look-aheads that found no marker for head, while the decided offset was missedFrom.
	misses     int
	missedFrom int64
}

// WaitInput describes a response to a MarkerWait.
type WaitInput struct {
	Replica                         int32
	ByName                          bool // the request had no topic ID
	LastStableOffset, HighWatermark int64

	Position int64 // a seek or an eviction is unlikely to go below it
	Room     int   // the bytes by which the wait may grow
}

// WaitResult is the effect of a response on a MarkerWait.
type WaitResult struct {
	Advanced      bool // it had a complete batch at or after the fetch offset
	LeftUndecided bool // some of its batches are undecided
	Jumped        bool // the next request is a look-ahead, or does not begin where this response has ended
	Released      int  // the size of the decided batches that earlier responses had brought
	// Misses is positive if the response has reached the end of the log without the marker. It counts such responses.
	Misses int
	// Undecidable is the batch at Result.Next, if the log cannot show its outcome.
	Undecidable *Undecidable

	reread bool // the batch at Result.Next and its marker must both be read again
}

// Undecidable is a batch whose marker may be lost.
type Undecidable struct {
	abortset.Batch
	Reason string
	// NeverWritten is set if the log has no place for the marker, so that no replica has it.
	NeverWritten bool
}

// withoutMarker describes a batch of a transaction that has ended as markerGone.
func withoutMarker(h *abortset.Batch, t *txn) *Undecidable {
	if t.evidence == OtherEpoch {
		return &Undecidable{Batch: *h, NeverWritten: true, Reason: fmt.Sprintf(
			"the batch has producer epoch %d, and the producer's data of another epoch follows at offset %d, with no marker and no gap in between", h.ProducerEpoch, t.end)}
	}
	return &Undecidable{Batch: *h, Reason: fmt.Sprintf("the producer's batch at offset %d shows that the transaction has ended, but its marker is gone", t.end)}
}

const (
	// These bound the room for the outcomes of a partition; see txnLedger.trim.
	minLedgerBytes, maxLedgerBytes = 32 << 10, 1 << 20
	// rereadMisses is the number of misses after which head is read again, in case it has been deleted.
	rereadMisses = 64
)

// Pending reports whether a batch waits for its marker. It is false for nil.
func (w *MarkerWait) Pending() bool { return w != nil && w.state != nothingWaits }

// Stalled reports whether a batch waits, and the latest response has mostly added to the undecided ones.
// It is false for nil.
func (w *MarkerWait) Stalled() bool { return w.Pending() && w.decidedLittle }

// LooksAhead reports whether the next request must be at read_uncommitted. It is false for nil.
func (w *MarkerWait) LooksAhead() bool { return w != nil && w.state == lookingAhead }

// FetchOffset returns the offset of the next request, given the end of the decided batches.
func (w *MarkerWait) FetchOffset(decided int64) int64 {
	switch w.state {
	case nothingWaits:
		return decided
	case buffering:
		return w.waiting[len(w.waiting)-1].end()
	default:
		return w.ledger.seen
	}
}

// ConfirmStart precedes the scan of a response with records, unless the caller has confirmed the gap at its start.
// The response must have been requested after the previous one had arrived. ConfirmStart returns the response to
// scan, which may be a copy of the previous one. If it returns nil, the same offset must be fetched again.
func (w *MarkerWait) ConfirmStart(decided int64, in *WaitInput, part *kmsg.FetchResponseTopicPartition) *kmsg.FetchResponseTopicPartition {
	w.useReplica(in.Replica)
	return w.gaps.confirm(w.FetchOffset(decided), part, in.Room)
}

// ConfirmationBytes limits a request that only confirms the start of the previous response, or returns 0.
// It is 0 for nil.
func (w *MarkerWait) ConfirmationBytes() int {
	if w == nil {
		return 0
	}
	return w.gaps.held.firstBytes
}

// UsefulBytes limits a request for batches that were seen before, or returns 0. Those of an open transaction need
// room, or they would be downloaded a third time. size estimates the bytes of a number of offsets.
func (w *MarkerWait) UsefulBytes(decided int64, size func(offsets int64) int64, room func() int64) int64 {
	if w.state == skimming || w.state == lookingAhead {
		// A skim keeps no batches, so a limit would only add requests.
		return 0
	}

	offset := w.FetchOffset(decided)
	switch open, beforeGap, found := w.ledger.firstOpenAhead(offset); {
	case !found:
		return 0
	case beforeGap:
		// Batches before an offset gap are read again after their marker in any case, so room does not help.
		return 1 + size(max(0, open-offset))
	default:
		return 1 + size(max(0, open-offset)) + room()
	}
}

// Bytes returns the memory of the waiting batches and the outcomes.
func (w *MarkerWait) Bytes() int {
	return w.copyBytes + w.ledger.bytes + w.ledger.bookmarkBytes() + w.gaps.bytes()
}

// Missing returns the batch after the decided offset, if it has no marker up to the end of the log.
func (w *MarkerWait) Missing(decided int64) (head abortset.Batch, missing bool) {
	return w.head, w.misses > 0 && w.missedFrom == decided
}

// Drop has the waiting batches fetched again. The outcomes stay known.
func (w *MarkerWait) Drop() {
	w.state = nothingWaits
	w.waiting = nil
	w.copyBytes = 0
	w.gaps.dropCopy()
}

// Empty applies a response without records that was at the end of the readable log. It returns WaitResult.Misses.
func (w *MarkerWait) Empty(decided, position int64) (misses int) {
	w.gaps.dropCopy() // the next request may be at another isolation level
	switch w.state {
	case nothingWaits:
		// An idle partition has no scan to clean up. Missing would keep reporting a batch that compaction has removed,
		// and the outcomes would keep their memory.
		w.misses = 0
		w.ledger.trim(position, maxLedgerBytes, &w.head)
		w.gaps.trim(position)
	case buffering, skimming:
		// The marker is not below the LSO. At read_committed, the wait would last as long as any open transaction.
		w.state = lookingAhead
	case lookingAhead:
		return w.miss(decided)
	}
	return 0
}

// miss handles a look-ahead that has reached the end of the log without the marker.
func (w *MarkerWait) miss(decided int64) (misses int) {
	if w.misses%rereadMisses == 0 {
		// Compaction may have removed head together with its marker, and the wait would then never end. Only a Fetch at
		// head shows that.
		w.Drop()
	}
	w.misses++
	w.missedFrom = decided
	return w.misses
}

// scan applies a response whose headers are in s.
func (w *MarkerWait) scan(s *scratch, o *Options, records []byte, list []kmsg.FetchResponseTopicPartitionAbortedTransaction, res *Result) {
	fetchOffset, lookedAhead := w.FetchOffset(o.Offset), w.LooksAhead()
	response := s.listed(records, list)
	_, response = response.split(s.firstFrom(fetchOffset))
	if len(response.headers) == 0 {
		res.Err = w.explain(res.Err)
		return
	}
	w.observe(&response, fetchOffset, &o.Input)
	w.gaps.trim(o.Input.Position)
	if res.Err == nil {
		w.gaps.learnFromTruncated(response.end(), records[s.bytes:])
	}

	// A response to a skim or a look-ahead gives only outcomes. Returning its batches would skip the records between
	// the waiting batches and the response, or return records beyond the LSO.
	keeps := w.state == nothingWaits || w.state == buffering
	var tail scannedBatches
	if keeps {
		tail = response
	}
	tailStart := tail.start
	waits := w.decide(o, &tail, res)
	w.decidedLittle = res.Wait.Released+(tail.start-tailStart) < response.size()/2

	w.requireSecondRead(res)
	if res.Wait.reread {
		// Any outcome may be from a deleted topic or a wrong response, and would decide the second read too.
		w.ledger = txnLedger{}
	}
	if res.Next != w.missedFrom {
		// The next transaction must not inherit the backoff, or wait up to rereadMisses for its own second read.
		w.misses = 0
	}

	room := o.Input.Room + w.ledger.bytes
	w.ledger.trim(o.Input.Position, min(max(room, minLedgerBytes), maxLedgerBytes), &w.head)

	switch {
	case !waits:
		// Any copies that remain cannot be decided as they are, so the next Fetch must begin at res.Next.
		w.Drop()
	case keeps:
		room -= w.ledger.bytes
		w.state = w.hold(&tail, room, tail.start-response.start, response.end() >= o.Input.LastStableOffset)
	default:
		w.state = skimming
	}

	if w.state == skimming {
		// Otherwise the same offsets would be skimmed once for each overlapping transaction. This may reach the LSO, so
		// it precedes that check.
		w.ledger.skipAhead(&w.head)
	}
	if w.state == skimming && w.ledger.seen >= o.Input.LastStableOffset {
		// A Fetch at read_committed would return nothing, and only after its max wait.
		w.state = lookingAhead
	}

	if lookedAhead && w.Pending() && w.ledger.seen >= o.Input.HighWatermark {
		// While other producers write, no look-ahead is empty, so Empty never counts a miss. Without one, the
		// look-aheads would not back off, Missing would report nothing, and head would not be read again.
		res.Wait.Misses = w.miss(res.Next)
	}

	continues := w.FetchOffset(res.Next) == response.end()
	res.Wait.Advanced = true
	res.Wait.LeftUndecided = res.Next < response.end()
	res.Wait.Jumped = !continues || w.LooksAhead()

	res.Err = w.explain(res.Err)
	if !continues {
		// The next Fetch does not begin at the unusable batch, so records before it may be unreturned. An application
		// that seeks past the error would lose them. A later response has the error again.
		res.Err = nil
	}
}

// requireSecondRead withholds the first finding that a batch is undecidable. A list that races with the cleaner can
// omit a transaction once, and a stop would then offer a seek past the batch of a healthy log.
func (w *MarkerWait) requireSecondRead(res *Result) {
	if w.doubted != nil && res.Next > w.doubted.LastOffset {
		// It has been decided after all, so the finding must not count after a seek back.
		w.doubted = nil
	}

	found := res.Wait.Undecidable
	if found == nil || (w.doubted != nil && w.doubted.BaseOffset <= found.LastOffset && found.BaseOffset <= w.doubted.LastOffset) {
		return
	}
	w.doubted = found
	res.Wait.Undecidable = nil
	res.Wait.reread = true
}

// useReplica precedes any use of a response.
func (w *MarkerWait) useReplica(replica int32) {
	if w.replica == replica {
		return
	}
	// The new replica may have records and markers in the offset gaps of the old one, so the outcomes across gaps are
	// forgotten. If that happened at every response, batches before a gap would never be decided.
	w.replica = replica
	w.ledger.changeReplica()
	w.gaps = gapCheck{}
	w.doubted = nil
}

// observe adds a response to the ledger.
func (w *MarkerWait) observe(response *scannedBatches, fetchOffset int64, in *WaitInput) {
	w.useReplica(in.Replica)
	if fetchOffset > w.ledger.seen {
		// A seek has skipped offsets, which may have the markers of the open transactions. Those would be matched with
		// later markers, and a seek back could find a healthy log undecidable.
		w.ledger.restart(fetchOffset)
	}

	w.byName = in.ByName
	w.newFrom = w.ledger.seen
	w.ledger.observe(response)
}

// decide moves the leading batches whose outcomes are known to res: first from w.waiting, and then from fresh,
// which is of this response. It reports whether w.head must wait for its marker.
func (w *MarkerWait) decide(o *Options, fresh *scannedBatches, res *Result) (waits bool) {
	if len(w.waiting) == 0 && len(fresh.headers) == 0 {
		// head had no room for a copy. The loop would find nothing undecided and end the skim, so the same batches
		// would be fetched forever.
		_, waits = w.ledger.find(&w.head)
		return waits
	}

	for {
		// The waiting batches have the lower offsets. res.Next must not pass them, or their records are lost.
		sb := fresh
		if len(w.waiting) > 0 {
			sb = &w.waiting[0]
		}

		var decided scannedBatches
		decided, *sb = sb.split(w.judge(sb, sb == fresh, res))
		decided.appendTo(o, res)
		if sb != fresh {
			res.Wait.Released += sb.start - decided.start
		}

		switch {
		case len(sb.headers) > 0:
			w.head = sb.headers[0]
			if !sb.batches[0].baseUnknown {
				// A second read of head begins in this gap.
				w.gaps.learn(gap{res.Next, w.head.BaseOffset})
			}
			if ended, open := w.ledger.find(&w.head); open || ended != nil {
				// If its transaction has ended, head is undecidable or must be read again. Reading on would not help.
				return open
			}
			// The ledger may have passed the marker and forgotten it, so reading on would never find it.
			w.observeAgain(fresh)
		case sb == fresh:
			return false
		default:
			w.copyBytes -= sb.memory
			w.waiting = slices.Delete(w.waiting, 0, 1)
		}
	}
}

// observeAgain teaches the ledger the transaction of head, which it has forgotten.
func (w *MarkerWait) observeAgain(fresh *scannedBatches) {
	// Without the bookmark, each overlapping transaction would be skimmed from its start.
	w.ledger.addBookmark()
	w.ledger.restart(w.head.BaseOffset)
	for i := range w.waiting {
		w.ledger.observe(&w.waiting[i])
	}
	w.ledger.observe(fresh)
}

// judge replaces the list's verdicts with the markers', and returns the index of the first batch that it
// cannot decide. fresh is set if no marker was read later than the batches.
func (w *MarkerWait) judge(sb *scannedBatches, fresh bool, res *Result) int {
	for i := range sb.headers {
		if !sb.needsMarker(i) {
			// A batch that compaction has emptied does not wait either. Its marker may be gone, so it could wait
			// forever.
			continue
		}
		h := &sb.headers[i]
		t, _ := w.ledger.find(h)
		if t == nil {
			return i
		}

		verdict, anomaly := abortset.Deliver, abortset.Contradicted
		if t.ending == aborted {
			verdict = abortset.Drop
			anomaly = abortset.Missing
		}
		beforeGap := h.BaseOffset < t.unbrokenFrom
		switch {
		case beforeGap && !fresh:
			// Compaction may have removed this batch and its own marker since we read it. The marker that we found
			// would then belong to a later transaction, so read the batch again. This case is first, because the others
			// could return aborted records, or stop a partition whose log is healthy.
			return i
		case t.ending == markerGone:
			// The batch still has records, so the replica lacks its marker. The next case would take it for
			// committed if the list omits it, and could return aborted records.
			res.Wait.Undecidable = withoutMarker(h, t)
			return i
		case verdict == sb.verdicts[i]:
			// The list and the marker agree, which is enough even across an offset gap. The cases below are for
			// disagreements, and would stop a compacted partition or report a false anomaly.
		case w.byName && t.end >= w.rereadTo && (!fresh || t.end < w.newFrom):
			// The batch and the marker came in different responses, and the topic may have been recreated in between. A
			// commit marker of one log must not release an aborted batch of the other, so read both again. Do so only
			// once, or a list that is really wrong would stall the partition.
			w.rereadTo = max(w.ledger.seen, t.end+1)
			res.Wait.reread = true
			return i
		case beforeGap:
			// Either the list is wrong, or the batch's own marker was in the gap. Trusting either source could return
			// aborted records or skip committed ones.
			res.Wait.Undecidable = &Undecidable{Batch: *h, Reason: fmt.Sprintf("the broker's list contradicts the marker at offset %d, and compaction may have removed an earlier marker", t.end)}
			return i
		case h.BaseOffset <= t.reportedAt:
			// The marker overrules the list. Report that for the transaction's first batch, and not for each.
			t.reportedAt = h.BaseOffset
			first := h.BaseOffset
			if sb.batches[i].baseUnknown {
				first = res.Next // a stop at the anomaly must pass none of its records
			}
			res.Anomalies = append(res.Anomalies, Anomaly{Kind: anomaly, ProducerID: h.ProducerID, Offset: first, FirstOffset: -1, Batch: -1})
		}
		sb.verdicts[i] = verdict
	}
	return len(sb.headers)
}

// hold copies the undecided tail of a response if that is of use, and returns the next state.
// decidedBytes is the size of the batches before it.
func (w *MarkerWait) hold(tail *scannedBatches, room, decidedBytes int, atLSO bool) waitState {
	size := tail.size()

	mustReread := w.ledger.gapFollows(&w.head)
	if mustReread {
		// judge accepts no copy that was read before a marker beyond a gap, so the copies only waste memory.
		w.Drop()
	}

	if !mustReread && tail.copyMemory() <= room {
		w.addCopy(tail)
		if atLSO || w.misses > 0 {
			// No batch is left below the LSO, or a look-ahead has already found no marker in those that are. Buffering
			// would wait for an empty response, or download them again.
			return skimming
		}
		return buffering
	}

	seenBeyond := w.ledger.seen != tail.end() || w.ledger.bookmarkOf(&w.head) != nil
	if seenBeyond && !mustReread {
		// The request was sized for the room, which can have shrunk since. Any batch that is not kept now is
		// downloaded a third time.
		if fitting, _ := tail.split(tail.countFitting(room)); len(fitting.headers) > 0 {
			w.addCopy(&fitting)
		}
	}

	// A skim downloads the following batches twice. Fetching a short tail again is cheaper, and will probably bring
	// its marker, unless that is beyond the LSO or an earlier read has found none. A tail that is the whole
	// response would be fetched forever.
	if size < decidedBytes/2 && !atLSO && !seenBeyond {
		return nothingWaits
	}
	return skimming
}

func (w *MarkerWait) addCopy(sb *scannedBatches) {
	memory := sb.copyMemory()
	w.waiting = append(w.waiting, sb.clone(memory))
	w.copyBytes += memory
}

// countFitting returns the number of leading batches whose copies fit the room.
func (sb *scannedBatches) countFitting(room int) int {
	for i := range sb.batches {
		room -= int(sb.batches[i].size) + batchMemory
		if room < 0 {
			return i
		}
	}
	return len(sb.batches)
}

// copyMemory returns the memory that the batches would take while they wait.
func (sb *scannedBatches) copyMemory() int { return sb.size() + len(sb.headers)*batchMemory }

// batchMemory is the size of a waiting batch beyond its bytes.
const batchMemory = int(unsafe.Sizeof(abortset.Batch{}) + unsafe.Sizeof(scanned{}) + unsafe.Sizeof(abortset.Deliver))

// explain adapts the error of an unusable batch that follows head. It withholds the batch's last offset,
// because an application that seeks past that would also skip the waiting records.
func (w *MarkerWait) explain(err error) error {
	cause, ok := errors.AsType[*batchdecode.Error](err)
	if !ok || !w.Pending() {
		return err
	}

	e := *cause
	e.LastOffset = -1
	e.Err = fmt.Errorf("%w; it may hide the marker for which the records from offset %d on wait: repair the replica, or read them without RequireMarkers", e.Err, w.head.BaseOffset)
	return &e
}

// listed returns the batches in s with the verdicts of the list alone.
func (s *scratch) listed(records []byte, list []kmsg.FetchResponseTopicPartitionAbortedTransaction) scannedBatches {
	s.filterAborted(list)
	s.set.Reset(s.list)
	s.listVerdicts = s.listVerdicts[:0]
	for _, h := range s.headers {
		s.listVerdicts = append(s.listVerdicts, s.set.Judge(h))
	}
	return scannedBatches{input: input{records: records}, batches: s.batches, headers: s.headers, verdicts: s.listVerdicts}
}
