package markerwait

import (
	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/stated"
)

// readState says where the next response of a Wait begins.
type readState uint8

const (
	// nothingWaits reads on at the decided offset.
	nothingWaits readState = iota
	// buffering reads on after the waiting batches, and adds to them. Without room it leads to skimming,
	// and at the LSO to lookingAhead.
	buffering
	// skimming reads on after the last batch seen, and keeps only outcomes. It lasts until no batch waits, the LSO, or
	// Refill.
	skimming
	// lookingAhead reads on at read_uncommitted, which reaches the high watermark.
	lookingAhead
	// listing skims again where only a look-ahead has read, because a limited wait needs the lists of those offsets.
	listing
)

// Wait decides the batches of one partition by their markers. The zero value has read nothing, and its limit is infinite.
// It is not safe for concurrent use.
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

	limit    waitLimit
	clock    clock
	reads    secondReads
	listFrom int64            // the fetch offset in state listing
	stated   []stated.Outcome // as of the latest step

	// in describes the latest response. Its Replica is the one whose log the next three fields describe.
	in     Input
	ledger txnLedger
	gaps   gapCheck
	// emptyTail has the last offsets below an LSO, if they are known to have no batch.
	emptyTail span

	// newFrom is the lowest offset that no response before the latest had shown.
	newFrom int64

	// Without a limit, misses counts the look-aheads that found no marker for head, while the decided offset was missedFrom.
	misses     int
	missedFrom int64
}

// NewLimited returns a wait in which the lists decide a transaction whose marker is far away or lost.
// replicaFetchBytes is as in catchup.Doubt.
func NewLimited(replicaFetchBytes int) *Wait {
	return &Wait{limit: waitLimit{finite: true, replicaFetchBytes: int64(replicaFetchBytes)}}
}

// Drop has all batches after the decided ones fetched again. The outcomes stay known.
func (w *Wait) Drop() {
	w.dropWaiting()
	w.DropUnstable()
	w.clock.refillsTo = 0 // or after a seek back, no wait below that offset would reach its limit
}

// dropWaiting leaves the buffers of the copies to the garbage collector.
func (w *Wait) dropWaiting() {
	for i := range w.waiting {
		w.waiting[i].repay()
	}
	w.state = nothingWaits
	w.waiting = nil
	w.copyBytes = 0
	w.copying = false
	w.gaps.dropCopy()
}

// Forget drops the waiting batches and all outcomes, because the log may have changed from the decided offset on.
func (w *Wait) Forget(decided int64) {
	w.dropWaiting()
	*w = Wait{limit: w.limit, clock: w.clock}
	w.clock.refillsTo = 0 // see Drop
	w.limit.restart(decided)
}

// GiveUp lets the lists decide a wait that is pending, whatever its limit, because no response gets beyond its fetch
// offset. Call Settle next.
func (w *Wait) GiveUp(decided int64) { w.limit.trustedBelow = w.FetchOffset(decided) }
