package audit

import (
	"math"
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// maxAppendBytes is the assumed limit of a follower's append: the default of
// replica.fetch.response.max.bytes.
const maxAppendBytes = 10 << 20

// exposedTxn is an aborted transaction that a wrong index entry could hide.
type exposedTxn struct {
	producerID    int64
	first, marker int64
	position      int64 // of its first batch, in bytes
	leaderEpoch   int32 // of its first batch
	inRun         bool  // otherwise only a truncation exposes it
}

// abortRuns finds the places where a log may have [OmittedTransactions].
//
// A run is a stretch in which only one producer has transactions. If a follower gets an abort of the
// run and another producer's next transaction in one append, it stores the start of that transaction
// as the LSO of the abort's index entry. The entry then hides the later aborts of the run.
//
// Such an entry also survives a truncation of the append's end. It then hides the next aborts of any
// producer, the earliest first. A new leader epoch is the only trace of a truncation.
//
// Where the earlier batches are unknown, an abort and a truncation are assumed.
type abortRuns struct {
	next     int64                // the offset after the latest batch
	position int64                // the bytes before next
	open     map[int64]exposedTxn // by producer ID; first is MaxInt64 if it cannot be exposed

	leaderEpoch int32 // of the latest batch
	// A truncation exposes a transaction that aborts next, if it began below this offset.
	exposedBelow int64

	// afterAbort is set if the next transaction of aborter would follow an abort in its run. That
	// marker is at abortPosition. An aborter of -1 stands for any producer.
	afterAbort    bool
	aborter       int64
	abortPosition int64

	producer int64        // of the run
	exposed  []exposedTxn // of the run, ascending, within maxAppendBytes of each other
	// pending is the run's open transaction, which is exposed if it aborts. No other run can have
	// a wrong entry meanwhile.
	pending *exposedTxn
	// ended is set if the run has ended, and waits only for pending.
	ended bool

	due [][]exposedTxn // the runs that have ended, until the caller removes them
}

// observe takes the next batch, and ignores a repeated one. Transactions that begin at or after
// until are not exposed.
func (r *abortRuns) observe(b *model.Batch, until int64) {
	if b.Base < r.next {
		return
	}
	if b.Base > 0 && (r.next == 0 || b.LeaderEpoch != r.leaderEpoch) {
		r.flush()
		r.exposedBelow = math.MaxInt64
	}
	r.leaderEpoch = b.LeaderEpoch
	if b.Base > r.next { // the window's start, or compaction
		r.finish()
		r.open = nil
		r.noteAbort(-1)
	}
	switch _, open := r.open[b.ProducerID]; {
	case endsTxn(b):
		r.endTxn(b)
	case b.Transactional() && !b.Control() && !open:
		r.beginTxn(b, until)
	}
	r.next = b.Last + 1
	r.position += int64(len(b.Raw))
}

func (r *abortRuns) noteAbort(producerID int64) {
	r.afterAbort = true
	r.aborter = producerID
	r.abortPosition = r.position
}

func (r *abortRuns) beginTxn(b *model.Batch, until int64) {
	if r.open == nil {
		r.open = map[int64]exposedTxn{}
	}
	txn := exposedTxn{producerID: b.ProducerID, first: b.Base, position: r.position, leaderEpoch: b.LeaderEpoch}
	if b.Count == 0 || b.Base >= until {
		txn.first = math.MaxInt64
	}
	r.open[b.ProducerID] = txn
	r.afterAbort = r.afterAbort && (r.aborter < 0 || r.aborter == b.ProducerID) && r.position-r.abortPosition < maxAppendBytes
	r.aborter = b.ProducerID
	for !r.ended && len(r.exposed) > 0 && r.position-r.exposed[0].position > maxAppendBytes {
		r.exposed = r.exposed[1:]
	}
	if r.pending != nil {
		r.ended = true
		return
	}
	if b.ProducerID != r.producer {
		r.finish()
		r.producer = b.ProducerID
	}
	if r.afterAbort && txn.first < until {
		r.pending = new(txn)
		r.pending.inRun = true
	}
}

func (r *abortRuns) endTxn(b *model.Batch) {
	aborted := b.Kind == model.AbortMarker
	txn, hadData := r.open[b.ProducerID]
	delete(r.open, b.ProducerID)
	if aborted && hadData && txn.first < r.exposedBelow {
		txn.marker = b.Base
		r.exposedBelow = txn.first
		r.due = append(r.due, []exposedTxn{txn})
	}
	if r.pending != nil && r.pending.producerID == b.ProducerID {
		if aborted {
			r.pending.marker = b.Base
			r.exposed = append(r.exposed, *r.pending)
		}
		r.pending = nil
		if r.ended {
			r.finish()
		}
	}
	switch {
	case !aborted, len(r.open) > 0: // an open transaction keeps the entry's LSO correct
	case hadData:
		r.noteAbort(b.ProducerID)
	default: // it may have no entry, and an earlier abort then still counts
		r.noteAbort(-1)
	}
}

// flush makes the run so far due.
func (r *abortRuns) flush() {
	if len(r.exposed) > 0 {
		r.due = append(r.due, r.exposed)
	}
	r.exposed = nil
}

// finish ends the run.
func (r *abortRuns) finish() {
	r.flush()
	r.pending = nil
	r.ended = false
}

// find returns the exposed transaction that spans an offset, in the current run or a due one.
func (r *abortRuns) find(offset int64) (exposedTxn, bool) {
	for _, run := range append(slices.Clip(r.due), r.exposed) {
		if i := slices.IndexFunc(run, func(t exposedTxn) bool { return t.inRun && t.first <= offset && offset < t.marker }); i >= 0 {
			return run[i], true
		}
	}
	return exposedTxn{}, false
}
