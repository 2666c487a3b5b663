package audit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

const (
	// maxRereads limits how often a changing log is read from the same offset.
	maxRereads = 8
	// maxOpenTxns bounds the memory for transactions whose marker is not yet read.
	maxOpenTxns = 100_000
	// heldBackWait is the wait for a transaction that holds back most of a window.
	heldBackWait = 5 * time.Second

	// Values of heldBackAt for [source.fetch].
	needData, allowEmpty int64 = -1, math.MaxInt64
)

var (
	errEnoughFindings = fmt.Errorf("stopped after %d findings", MaxFindings)
	errCorrupt        = errors.New("stopped at a corrupt batch")
)

// auditor audits one log of a partition.
type auditor struct {
	source
	result     Result
	err        error // that ended the audit early
	onProgress func(offsets int64)

	position int64 // of the next chunk
	counted  int64 // offsets below this are in the result's counts
	chunks   int
	// endedHeldBack is set if a transaction that has a marker was above the LSO.
	endedHeldBack bool
	// compactedAway is set if the whole window is in a compacted tail.
	compactedAway bool

	// open holds the header of the first batch of each transaction that began in the
	// window and has no marker before position, in offset order.
	open   []model.Batch
	claims map[claimKey]claim
	stable []stableClaim // ascending
	lso    int64         // the latest reported by Fetch

	fences   fenceCount
	unmarked unmarkedPrefix
	markers  markerWatch // has seen the batches since the latest reread

	runs      abortRuns
	runProbes int // the requests that count towards maxRunProbes
}

func newAuditor(s source, onProgress func(offsets int64)) *auditor {
	w := s.window
	return &auditor{
		source: s, onProgress: onProgress,
		result: Result{Window: w}, position: w.From, counted: w.From, claims: map[claimKey]claim{}, lso: math.MaxInt64,
		fences: newFenceCount(),
	}
}

// auditLeader audits whichever replica leads.
func auditLeader(ctx context.Context, s source) Result {
	a := newAuditor(s, s.options.OnProgress)
	a.run(ctx)
	a.result.UncheckedReplicas = max(0, len(a.replicas.All)-1)
	return a.result
}

// run completes the result.
func (a *auditor) run(ctx context.Context) {
	r := &a.result
	if r.From < r.Until {
		a.err = a.readWithRereads(ctx)
	}
	if r.UnprobedFrom != nil { // a pass would vouch for offsets that may have the most common fault
		r.undecided(*r.UnprobedFrom, r.Until, fmt.Sprintf("not probed for omitted transactions, after %d probes; audit these offsets separately", maxRunProbes))
	}
	if a.unmarked.cause == maybeRemoved {
		r.undecided(r.From, min(a.unmarked.end, r.Until), unmarkedReason)
	}
	switch {
	case a.err != nil:
		r.undecided(a.settled(), r.Until, reasonOf(ctx, a.err))
	case 2*r.HeldBack > r.Until-r.From && (a.endedHeldBack || r.HeldBack == r.Until-r.From):
		r.undecided(r.Until-r.HeldBack, r.Until, "held back by the last stable offset")
	}
	a.advance(a.window.Until)
	r.Bytes = a.bytes
	r.includeFindings(&a.jumps)
	r.decide(r.From >= r.Until || a.compactedAway)
}

// advance reports progress up to an offset.
func (a *auditor) advance(offset int64) {
	if n := min(offset, a.window.Until) - a.counted; n > 0 {
		a.onProgress(n)
	}
	a.counted = max(a.counted, offset)
}

// settled returns the offset below which every check is complete.
func (a *auditor) settled() int64 {
	if len(a.open) > 0 {
		return max(a.result.From, min(a.position, a.open[0].Base))
	}
	return a.position
}

// readWithRereads reads the window. When the log or its leader changes, it starts
// again at the oldest unsettled offset, because earlier batches could otherwise be
// paired with the wrong marker.
func (a *auditor) readWithRereads(ctx context.Context) error {
	if err := a.findLeader(ctx, time.Minute); err != nil {
		return err
	}
	for from, rereads := a.position, 0; ; rereads++ {
		err := a.read(ctx)
		if errors.Is(err, errLeaderChanged) {
			a.stable = nil // an unclean election can shorten the log
		} else if !errors.Is(err, errLogChanged) && !errors.Is(err, kerr.OffsetOutOfRange) {
			return err
		}
		a.position = a.settled()
		a.open = nil
		a.markers = markerWatch{}
		clear(a.claims)
		if a.position > from {
			from = a.position
			rereads = 0
		}
		if rereads == maxRereads {
			return fmt.Errorf("%d reads failed: %w", maxRereads+1, err)
		}
	}
}

// read checks the window from position on. It reads beyond the window only to find
// the markers of transactions that the broker reported as stable.
func (a *auditor) read(ctx context.Context) error {
	a.ahead.discard()
	if err := a.locate(ctx); err != nil {
		return err
	}
	for a.position < a.result.Until || len(a.open) > 0 && a.stableClaimFor(a.open[0].Base) != nil {
		if err := a.checkChunk(ctx); err != nil {
			return err
		}
	}
	a.runs.finish()
	if err := a.probeRuns(ctx); err != nil {
		return err
	}
	return a.checkLSOAdvances(ctx)
}

// locate fits the window and the position to the log, and samples the LSO.
func (a *auditor) locate(ctx context.Context) error {
	start, err := a.startOffset(ctx)
	if err != nil {
		return err
	}
	high, err := a.listOffset(ctx, model.ReadUncommitted, broker.Latest)
	if err != nil {
		return err
	}
	r := &a.result
	a.logStart = start
	if a.chunks == 0 {
		r.From = max(r.From, start)
		r.Until = max(r.From, min(r.Until, high))
	} else if start > a.position && a.position < r.Until {
		r.undecided(a.position, min(start, r.Until), "deleted during the audit")
	}
	a.position = max(a.position, start)
	a.advance(a.position)
	if a.position >= r.Until {
		return nil
	}
	for began := time.Now(); ; {
		lso, request, err := a.stableOffset(ctx)
		if err != nil {
			return err
		}
		if lso > r.From+(r.Until-r.From)/2 || lso >= r.Until || time.Since(began) > heldBackWait {
			return a.claimStable(ctx, min(lso, high), lso, request, nil)
		}
		if !contexts.Sleep(ctx, retryBackoff) {
			return ctx.Err()
		}
	}
}

// checkChunk reads the next chunk at read_uncommitted and checks the read_committed
// responses for its offsets.
func (a *auditor) checkChunk(ctx context.Context) error {
	next := fetchSpec{model.ReadUncommitted, a.position, chunkLimits}
	next.limits.sequential = true
	chunk, err := a.fetchChecked(ctx, next, needData)
	if err != nil {
		return err
	}
	if !a.byRecord && len(chunk.all) > 0 && chunk.all[0].Base < a.markers.next { // it overlaps the previous chunk
		return a.readByRecord()
	}
	a.ahead.estimateBacklog(chunk, a.result.Until)
	a.compactedAway = a.compactedAway || a.chunks == 0 && chunk.compactedTail
	a.fences.observe(chunk)
	a.unmarked.observe(chunk)
	if err := a.checkMarkers(ctx, chunk); err != nil {
		return err
	}
	for i := range chunk.all {
		a.runs.observe(&chunk.all[i], a.result.Until)
	}
	start := a.position
	if len(chunk.Batches) > 0 {
		start = min(start, chunk.Batches[0].Base)
	}
	log := model.NewLog(chunk.Partition, start, chunk.end, slices.Concat(a.open, chunk.Batches))
	end := min(chunk.end, a.result.Until)
	if a.ahead.grown && a.position < end && end <= chunk.LastStableOffset {
		a.prefetch(ctx, append(probes(log, a.position, end, a.chunks), fetchSpec{model.ReadCommitted, a.position, chunkLimits}))
	}
	readable, err := a.checkRange(ctx, log, end, chunk.end >= chunk.HighWatermark)
	if err != nil {
		return err
	}
	for _, spec := range probes(log, a.position, readable, a.chunks) {
		if _, err := a.checkCommitted(ctx, log, spec, allowEmpty); err != nil {
			return err
		}
	}
	a.ahead.prefetched = nil
	if err := a.settle(ctx, log); err != nil {
		return err
	}
	a.endOutage(a.target())
	a.count(log, readable, end)
	a.position = chunk.end
	a.chunks++
	return a.probeRuns(ctx)
}

// checkRange reads [position, end) at read_committed, as a consumer would. It returns
// the offset at which the LSO stopped it, or end. isTail means that the chunk reaches
// the high watermark.
func (a *auditor) checkRange(ctx context.Context, log *model.Log, end int64, isTail bool) (int64, error) {
	for next := a.position; next < end; {
		i := log.Search(next)
		if i == len(log.Batches) || log.Batches[i].Base >= end {
			break
		}
		heldBackAt := log.Batches[i].Last
		if isTail && log.LSO() <= next {
			heldBackAt = allowEmpty // whichever LSO the broker reports
		}
		r, err := a.checkCommitted(ctx, log, fetchSpec{model.ReadCommitted, next, chunkLimits}, heldBackAt)
		if err != nil || r.isEmpty() {
			return next, err
		}
		next = r.end
	}
	return end, nil
}

// count adds the part of a chunk that no earlier read has counted to the result.
func (a *auditor) count(log *model.Log, readable, end int64) {
	r := &a.result
	for i := log.Search(a.counted); i < len(log.Batches); i++ {
		switch b, txn := &log.Batches[i], log.Transaction(i); {
		case !b.Control() && b.Base < readable:
			r.Records += int64(b.Count)
		case !b.Control() || txn == nil || txn.First >= r.Until:
		case txn.First >= a.lso:
			a.endedHeldBack = true
		case txn.Outcome == model.Aborted:
			r.Aborted++
		default:
			r.Committed++
		}
	}
	r.HeldBack += max(0, end-max(readable, a.counted))
	a.advance(log.End)
}
