package markerwait

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/internal/scanned"
	"example.com/readcommitted/internal/stated"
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
// The batches from the head on wait in memory while there is room; unstable.go has those beyond the LSO. Without
// room, the read keeps only the outcomes, and those batches are fetched again later.
//
// Compaction removes a transaction's records first, and its marker later. If both happen between two responses,
// the producer's next marker belongs to another transaction, and an offset gap or an emptied marker is the only
// sign. A marker after such a sign therefore decides only a batch that was read with it, or after it. If that
// batch still has records, its own marker cannot have been removed, unless the replica has lost it. A limited wait
// saves that second read if the batch's list agrees with the marker.
//
// A Fetch by name does not show that the topic was recreated, so a batch and a marker of different responses may
// be of different logs. Before such a marker overrules the list, both are read again.
//
// Any single response can be wrong. So a gap at its start must be confirmed (see gaps.go), and a batch is
// undecidable only if a second read finds it so again.
//
// This file chooses the next request, wait_verdicts.go decides batches, and wait_limit.go measures a limited wait.

// readState says where the next response of a Wait begins.
type readState uint8

const (
	// nothingWaits reads on at the decided offset.
	nothingWaits readState = iota
	// buffering reads on after the waiting batches, and adds to them. Without room it leads to skimming,
	// and at the LSO to lookingAhead.
	buffering
	// skimming reads on after the last batch seen, and keeps only outcomes. It lasts until no batch waits, or the LSO.
	skimming
	// lookingAhead reads on at read_uncommitted, which reaches the high watermark.
	lookingAhead
	// listing skims again where only a look-ahead has read, because a limited wait needs the lists of those offsets.
	listing
)

// Wait decides the batches of one partition by their markers. Pass it to each scan in Options.Wait. The zero
// value has read nothing, and has no limit. It is not safe for concurrent use.
type Wait struct {
	state readState
	// head is the first undecided batch, unless nothing waits.
	head abortset.Batch
	// waiting holds copies of the batches from head on, without a break, or is empty. Their verdicts are the lists'.
	waiting []batchRun
	// copyBytes is the memory of waiting.
	copyBytes int
	// copying is set if the latest batches that could wait have found room, so that more may follow them.
	copying bool
	// decidedLittle is set if the latest response has decided less than half as many bytes as it had.
	decidedLittle bool
	unstable      unstableCopies

	limit    *waitLimit       // nil if only markers decide
	listFrom int64            // the fetch offset in state listing
	stated   []stated.Outcome // as of the latest scan

	// in describes the latest response. Its Replica is the one whose log the next four fields describe.
	in     Input
	ledger txnLedger
	gaps   gapCheck
	// doubted is a batch that one read has found undecidable, or nil.
	doubted *Undecidable
	// emptyTail has the last offsets below an LSO, if they are known to have no batch.
	emptyTail gap

	// newFrom is the lowest offset that no response before the latest had shown.
	newFrom int64
	// rereadTo follows the markers that have been read again because of Input.ByName. They are trusted from then on.
	rereadTo int64

	// Without a limit, misses counts the look-aheads that found no marker for head, while the decided offset was missedFrom.
	misses     int
	missedFrom int64
}

// NewLimited returns a wait in which the lists decide a transaction whose marker is far away or missing.
// replicaFetchBytes is as in [abortset.Doubt].
func NewLimited(replicaFetchBytes int) *Wait {
	return &Wait{limit: &waitLimit{replicaFetchBytes: int64(replicaFetchBytes)}}
}

// Input describes a response to a Wait.
type Input struct {
	Replica int32
	// ByName is set if the request had no topic ID, so that the response may be from a recreated topic.
	ByName                          bool
	LastStableOffset, HighWatermark int64

	Position int64 // a seek or an eviction is unlikely to go below it
	Room     int   // the bytes by which the wait may grow
	Conditions
}

// Conditions is the input that can change without a response.
type Conditions struct {
	NoLookAhead bool // the next request must be at read_committed
	// A look-ahead begins only once a batch has waited for Patience, as of Now.
	Patience time.Duration
	Now      time.Time

	// Only for a limited wait:
	HidesMarkers bool   // the broker may serve no markers, or remove them at any time
	Earlier      Waited // counts towards the limit of that batch
	Proof        Proof  // of an earlier result, even from another Wait
}

// Response has the valid batches of a response, with the verdicts of its list alone.
type Response struct {
	scanned.Batches
	List []kmsg.FetchResponseTopicPartitionAbortedTransaction
	Err  error // of the batch after them
	// Memory is that of the response, if it is reusable. Copies then come from its pool.
	Memory *recycle.Buffer
}

// Decided holds consecutive batches with their final verdicts. They may refer to the response.
type Decided struct {
	scanned.Batches
	// Buffer has their bytes if those are a reusable copy. The caller must release it.
	Buffer *recycle.Buffer
	// MayBeWrong is set once the lists have decided any batch. Until then, no later marker can disprove a verdict.
	MayBeWrong bool
}

// Result is the effect of a response on a Wait.
type Result struct {
	Decided   []Decided // in offset order
	Next      int64     // follows the last decided batch
	Anomalies []abortset.Anomaly
	Stated    []stated.Outcome // the entries that have decided a batch
	Err       error            // Response.Err, if all records before that batch are decided

	UsedList      bool // its list counts, because its batches were decided or wait
	Advanced      bool // it had a complete batch at or after the fetch offset
	LeftUndecided bool // some of its batches are undecided
	Jumped        bool // the next request is a look-ahead, or does not begin where this response has ended
	LackedRoom    bool // they could not all be copied
	Released      int  // the size of the decided batches that earlier responses had brought
	// Misses is positive if the response has reached the end of the log without the marker. It counts such responses.
	Misses int
	// Undecidable is the batch at Result.Next, if the log cannot show its outcome.
	Undecidable *Undecidable
	// Unconfirmed is the first batch that the lists have decided because its marker is missing, or nil.
	Unconfirmed *Undecidable
	// Expired counts the transactions that no list has, and whose wait has ended without their marker.
	Expired int
	// Proof is set if the batch at Result.Next is undecidable, or must be read again together with its end.
	Proof Proof

	reread bool // the batch at Result.Next and its marker must both be read again
}

const (
	// These bound the room for the outcomes of a partition; see txnLedger.trim.
	minLedgerBytes, maxLedgerBytes = 32 << 10, 1 << 20
	// rereadMisses is the number of misses after which head is read again, in case it has been deleted.
	rereadMisses = 64
)

// Pending reports whether a batch waits for its marker. It is false for nil.
func (w *Wait) Pending() bool { return w != nil && w.state != nothingWaits }

// Stalled reports whether a batch waits, and the latest response has mostly added to the undecided ones.
// It is false for nil.
func (w *Wait) Stalled() bool { return w.Pending() && w.decidedLittle }

// LooksAhead reports whether the next request must be at read_uncommitted. It is false for nil.
func (w *Wait) LooksAhead() bool { return w != nil && w.state == lookingAhead }

// WantsLookAhead reports whether a batch waits, and only a request at read_uncommitted can find its marker now.
func (w *Wait) WantsLookAhead() bool {
	if !w.Pending() || w.in.NoLookAhead || w.hasStableRecords(w.FetchOffset(0)) {
		return false
	}
	return w.limit == nil || w.mayLookAhead(w.await(&w.head))
}

// LookAheadAt returns when a look-ahead is due that the wait has put off, or the zero time. It is that for nil.
func (w *Wait) LookAheadAt() time.Time {
	if !w.WantsLookAhead() || w.state != buffering {
		return time.Time{}
	}
	return w.patientUntil()
}

func (w *Wait) patientUntil() time.Time { return w.waiting[0].waitingSince.Add(w.in.Patience) }

// usesBatches reports whether the next response continues the decided or waiting batches, at read_committed.
func (w *Wait) usesBatches() bool { return w.state == nothingWaits || w.state == buffering }

// FetchOffset returns the offset of the next request, given the end of the decided batches.
func (w *Wait) FetchOffset(decided int64) int64 {
	switch w.state {
	case nothingWaits:
		return decided
	case buffering:
		return w.waiting[len(w.waiting)-1].End()
	case listing:
		return w.listFrom
	default:
		return w.ledger.seen
	}
}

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

// ConfirmationBytes limits a request that only confirms the start of the previous response, or returns 0.
// It is 0 for nil.
func (w *Wait) ConfirmationBytes() int {
	if w == nil {
		return 0
	}
	return w.gaps.copied.firstBytes
}

// UsefulBytes limits a request for batches that were seen before, or returns 0. Those of an open transaction need
// room, or they would be downloaded a third time. size estimates the bytes of a number of offsets.
func (w *Wait) UsefulBytes(decided int64, size func(offsets int64) int64, room func() int64) int64 {
	if !w.usesBatches() {
		// A skim keeps no batches, so a limit would only add requests.
		return 0
	}

	offset := w.FetchOffset(decided)
	if w.HasUnstable() && offset < w.unstable.from {
		return 1 + size(w.unstable.from-offset)
	}
	switch open, beforeGap, found := w.ledger.firstOpenAhead(offset, w.mayWait); {
	case !found:
		return 0
	case beforeGap && !w.in.HidesMarkers:
		// Batches before an offset gap are read again after their marker in any case, so room does not help.
		return 1 + size(max(0, open-offset))
	default:
		return 1 + size(max(0, open-offset)) + room()
	}
}

// mayWait reports whether the batches of an open transaction may still have to wait.
func (w *Wait) mayWait(open openTxn) bool {
	if w.limit == nil {
		return true
	}
	h := abortset.Batch{ProducerID: open.producer, BaseOffset: open.last, LastOffset: open.last}
	t := w.limit.find(&h)
	return t == nil || !w.limitReached(&h, t)
}

// Bytes returns the memory of the waiting batches and the outcomes.
func (w *Wait) Bytes() int {
	return w.copyBytes + w.unstable.bytes + w.ledger.bytes + w.ledger.bookmarkBytes() + w.gaps.bytes() + w.limit.bytes()
}

// Missing returns the batch after the decided offset, if it has no marker up to the end of the log.
func (w *Wait) Missing(decided int64) (head abortset.Batch, missing bool) {
	return w.head, w.misses > 0 && w.missedFrom == decided
}

// Drop has all batches after the decided ones fetched again. The outcomes stay known.
func (w *Wait) Drop() {
	w.dropWaiting()
	w.DropUnstable()
}

func (w *Wait) dropWaiting() {
	w.state = nothingWaits
	w.waiting = nil
	w.copyBytes = 0
	w.copying = false
	w.gaps.dropCopy()
}

// Forget drops the waiting batches and all outcomes, because the log may have changed from the decided offset on.
func (w *Wait) Forget(decided int64) {
	*w = Wait{limit: w.limit}
	if w.limit != nil {
		w.limit.restart(decided)
	}
}

// DroppedByList reports whether the lists alone have dropped a batch, and their verdict would apply again.
func (w *Wait) DroppedByList() bool {
	if w == nil || w.limit == nil {
		return false
	}
	for t := range w.limit.all {
		if t.decided && t.abortedTo > 0 {
			return true
		}
	}
	return false
}

// Limited reports whether the lists can decide a batch. It is false for nil.
func (w *Wait) Limited() bool { return w != nil && w.limit != nil }

// Elapse adds to the time of a limited wait that is pending, and returns that of its first batch. Call Settle next.
func (w *Wait) Elapse(d time.Duration) Waited {
	t := w.await(&w.head)
	w.limit.clock += d
	return Waited{ProducerID: w.head.ProducerID, LastOffset: w.head.LastOffset, For: w.limit.clock - t.began}
}

// GiveUp ends a limited wait that is pending, because no response gets beyond its fetch offset. Call Settle next.
func (w *Wait) GiveUp(decided int64) { w.limit.trustedBelow = w.FetchOffset(decided) }

// Expire is like GiveUp, but a transaction whose lists may be incomplete still waits.
func (w *Wait) Expire() {
	for t := range w.limit.all {
		t.began = w.limit.clock - 2*MaxTime
	}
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
		w.emptyTail = gap{w.FetchOffset(decided), in.LastStableOffset}
	case w.limit == nil:
		return w.miss(decided)
	}
	if w.limit != nil {
		w.limit.observeEnd(in.HighWatermark)
	}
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
	givesUp := res.Err != nil && w.limit != nil && !lookedAhead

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
		w.gaps.learnFromTruncated(response.End(), r.Records[r.Size():])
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
	if waits && (!usesBatches || w.copyTail(r.Memory, &tail, room, tail.Start-response.Start)) {
		w.readOn()
	} else {
		// Any copies that remain cannot be decided as they are, so the next Fetch must begin at res.Next.
		w.dropWaiting()
	}

	if w.limit == nil && lookedAhead && w.Pending() && w.ledger.seen >= w.in.HighWatermark {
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
	w.requireSecondRead(res)
	if res.reread || res.Undecidable != nil {
		res.Proof = Proof{From: res.Next, To: w.ledger.seen}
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

	// After a seek back, the log may have been repaired, and no second read has been made.
	if l := w.limit; l != nil && res.Next >= l.trustedBelow {
		l.trustedBelow = 0
	}
	if l := w.limit; l != nil && res.Next >= l.reread.end {
		l.reread = gap{}
	}
}

// trim frees what is known of the offsets below the position.
func (w *Wait) trim(ledgerBytes int) {
	w.ledger.trim(w.in.Position, ledgerBytes, &w.head)
	w.gaps.trim(w.in.Position)
	if w.limit != nil {
		w.limit.trim(w.in.Position, w.ledger.seen)
	}
}

// use precedes any use of a response.
func (w *Wait) use(in *Input) {
	if w.in.Replica != in.Replica {
		// The new replica may have records and markers in the offset gaps of the old one, so the outcomes across gaps are
		// forgotten. If that happened at every response, batches before a gap would never be decided.
		w.ledger.changeReplica()
		w.gaps = gapCheck{}
		w.doubted = nil
		w.emptyTail = gap{}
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
		// later markers, and a seek back could find a healthy log undecidable.
		w.ledger.restart(r.from)
	}

	w.newFrom = w.ledger.seen
	w.ledger.observe(&r.batches)
	if w.limit != nil {
		w.limit.observeBatches(r, &w.ledger)
		w.limit.observeEnd(w.in.HighWatermark)
		w.limit.observeList(r, !w.in.HidesMarkers)
	}
}

// hasStableRecords reports whether a Fetch at read_committed should return records from an offset on.
func (w *Wait) hasStableRecords(offset int64) bool {
	lso := w.in.LastStableOffset
	return offset < lso && (offset < w.emptyTail.first || w.emptyTail.end < lso)
}

// mayLookAhead reports whether a look-ahead could find the marker of a limited wait.
func (w *Wait) mayLookAhead(t *txnWait) bool {
	return !w.in.NoLookAhead && !w.in.HidesMarkers && (!t.unmarked || w.ledger.seen < w.in.HighWatermark)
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

	next, mayLookAhead := w.FetchOffset(0), !w.in.NoLookAhead
	if w.limit != nil {
		t := w.await(&w.head)
		if w.needsLists(t) && t.listedTo < next {
			w.state = listing
			w.listFrom = t.listedTo
			return
		}
		mayLookAhead = w.mayLookAhead(t)
	}
	// If the open transactions are short, a long poll brings the marker soon, and needs no extra request.
	patient := w.state == buffering && w.in.Now.Before(w.patientUntil())
	if mayLookAhead && !w.hasStableRecords(next) && !patient {
		// At read_committed, the wait would last as long as any open transaction.
		w.state = lookingAhead
	}
}

// copyTail copies the undecided tail of a response if that is of use. decidedBytes is the size of the batches before
// it. copyTail returns false if the tail is to be fetched again at once.
func (w *Wait) copyTail(memory *recycle.Buffer, tail *batchRun, room, decidedBytes int) (readsOn bool) {
	seenBeyond := w.ledger.seen != tail.End() || w.ledger.bookmarkOf(&w.head) != nil
	mustReread := w.gapFollows(&w.head) && (w.limit == nil || seenBeyond)
	if mustReread {
		// Across a gap, only a limited wait can use a copy, and only with its marker. If an earlier read has found none,
		// the lists will probably decide, and each transaction would have the copies after it downloaded once more.
		w.dropWaiting()
	}

	w.copying = !mustReread && tail.copyMemory() <= room
	if w.copying {
		w.addWaiting(new(tail.clone(memory)))
		return true
	}

	if seenBeyond && !mustReread {
		// The request was sized for the room, which can have shrunk since. Any batch that is not kept now is
		// downloaded a third time.
		if fitting, _ := tail.split(tail.countFitting(room)); len(fitting.Headers) > 0 {
			w.addWaiting(new(fitting.clone(memory)))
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
	if !ok || !w.Pending() || w.limit != nil {
		return
	}

	// The batch's last offset is withheld, because a seek past that would also skip the waiting records.
	e := *cause
	e.LastOffset = -1
	e.Err = fmt.Errorf("%w; it may hide the marker for which the records from offset %d on wait: repair the replica, or read them without RequireMarkers", e.Err, w.head.BaseOffset)
	res.Err = &e
}
