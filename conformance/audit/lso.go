package audit

import (
	"context"
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

// stuckLSOTimeout is how long the LSO may lag behind the markers.
const stuckLSOTimeout = 10 * time.Second

// stableClaim is a broker's statement that every transaction that began below offset
// has ended. Its marker must then lie below a high watermark that was read afterwards.
type stableClaim struct {
	offset, highWatermark int64
	evidence              string
	spec                  *fetchSpec // of the request; nil stands for that of [source.stableOffset]
}

// repeatStable sends the request of a claim again, and returns the arguments for a new claim.
func (s *source) repeatStable(ctx context.Context, spec *fetchSpec) (stable, lso int64, err error) {
	if spec == nil {
		lso, _, err = s.stableOffset(ctx)
		return lso, lso, err
	}
	r, err := s.refetch(ctx, *spec)
	if err != nil {
		return 0, 0, err
	}
	if r.isEmpty() {
		return r.stable(), r.LastStableOffset, nil
	}
	return max(r.stable(), r.end), r.LastStableOffset, nil
}

// claimStable records that a response declared the offsets below stable as decided,
// and checks the LSO that it reported against the high watermark.
func (a *auditor) claimStable(ctx context.Context, stable, lso int64, request string, spec *fetchSpec) error {
	known := int64(-1)
	if n := len(a.stable); n > 0 {
		known = a.stable[n-1].offset
	}
	if min(stable, a.result.Until) <= known && a.result.Responses > 1 {
		return nil // nothing new, and U1 has been checked
	}
	// Unlike Fetch, ListOffsets fails while a new leader's high watermark lags (KIP-207).
	high, err := a.listOffset(ctx, model.ReadUncommitted, broker.Latest)
	if err != nil {
		return err
	}
	evidence := fmt.Sprintf("%s reported LSO %d; the high watermark afterwards was %d", request, lso, high)
	if min(stable, a.result.Until) > known {
		passed := a.settled()
		a.stable = slices.DeleteFunc(a.stable, func(c stableClaim) bool { return c.offset <= passed })
		a.stable = append(a.stable, stableClaim{stable, high, evidence, spec})
	}
	if v, ok := a.newFailure([]model.Violation{{
		Invariant: model.RuleOrderedBounds, Severity: model.Failure, Offset: high, Expected: "LSO <= high watermark", Observed: evidence,
		Consequence: "consumers compute wrong lag and may wait forever for the end offset",
	}}); ok && lso > high {
		return a.reportResponse(ctx, v, func() (bool, error) {
			_, lso, err := a.repeatStable(ctx, spec)
			if err != nil {
				return false, err
			}
			high, err := a.listOffset(ctx, model.ReadUncommitted, broker.Latest)
			return lso > high, err
		})
	}
	return nil
}

// stableClaimFor returns the earliest claim that a transaction has ended, or nil.
// The LSO never stays below the log start offset, even for an open transaction.
func (a *auditor) stableClaimFor(firstOffset int64) *stableClaim {
	if i := slices.IndexFunc(a.stable, func(c stableClaim) bool { return c.offset > max(firstOffset, a.logStart) }); i >= 0 {
		return &a.stable[i]
	}
	return nil
}

// checkStable reports a transaction that the broker declared stable before it had a
// marker. The log is known up to end.
func (a *auditor) checkStable(ctx context.Context, txn *model.Transaction, first model.Batch, end int64) (premature bool, err error) {
	c := a.stableClaimFor(txn.First)
	if txn.Outcome != model.Open {
		end = txn.Marker
	}
	if c == nil || end < c.highWatermark {
		return false, nil
	}
	if a.excuseUnmarked(ctx, txn.First) {
		return true, nil
	}
	if err := a.requireUnchanged(ctx, &first); err != nil {
		return false, err
	}
	if a.stableClaimFor(txn.First) != c { // the log start offset has advanced
		return false, errLogChanged
	}
	v := model.Violation{
		Invariant: model.RuleOpenTransactions, Offset: txn.First, Observed: c.evidence,
		Consequence: "read_committed consumers read beyond an open transaction, or records whose marker is lost",
		Expected:    fmt.Sprintf("nothing at or after offset %d is stable, because pid %d has no marker between there and offset %d", txn.First, txn.ProducerID, c.highWatermark),
	}
	return true, a.reportResponse(ctx, v, func() (bool, error) {
		if txn.Outcome != model.Open { // it has a marker by now, so the same response would be right
			return false, nil
		}
		stable, _, err := a.repeatStable(ctx, c.spec)
		if err != nil || stable <= txn.First {
			return false, err
		}
		return a.lacksMarker(ctx, txn.ProducerID, end)
	})
}

// lacksMarker reports whether a producer has no marker between an offset and the current high watermark.
func (s *source) lacksMarker(ctx context.Context, producerID, from int64) (bool, error) {
	high, err := s.listOffset(ctx, model.ReadUncommitted, broker.Latest)
	if err != nil {
		return false, err
	}
	for from < high {
		r, err := s.fetch(ctx, fetchSpec{model.ReadUncommitted, from, chunkLimits}, needData)
		switch {
		case err != nil:
			return false, err
		case r.end <= from:
			return false, errCorrupt
		case slices.ContainsFunc(r.all, func(b model.Batch) bool { return b.ProducerID == producerID && endsTxn(&b) }):
			return false, nil
		}
		from = r.end
	}
	return true, nil
}

// checkLSOAdvances reports an LSO in the window that no open transaction explains.
func (a *auditor) checkLSOAdvances(ctx context.Context) error {
	lso := a.lso
	want := min(a.settled(), a.result.Until)
	if len(a.result.Findings) > 0 || slices.ContainsFunc(a.result.TransientFindings, func(f Finding) bool { return f.Rule == model.RuleOpenTransactions }) {
		return nil // open may lack a transaction that was reported
	}
	if a.unmarked.cause == maybeRemoved {
		return nil // or one that seemed to continue a transaction without a marker
	}
	if lso < a.result.From || lso <= a.logStart && lso > 0 {
		return nil // the transaction may have begun before the window, or in deleted records
	}
	fence, err := a.fenceAt(ctx, lso, want)
	if err != nil || fence == openFence {
		return err
	}
	for began := time.Now(); a.lso == lso && lso < want; {
		if time.Since(began) > stuckLSOTimeout {
			if fence == possibleFence {
				a.result.undecided(lso, want, "the last stable offset stays at an offset without a batch, where a transaction may have begun")
				return nil
			}
			return a.report(ctx, model.Violation{
				Invariant: "L-02", Offset: lso, Consequence: "read_committed consumers stall although no transaction is open there",
				Expected: fmt.Sprintf("LSO >= %d, because every earlier transaction has a marker", want),
				Observed: fmt.Sprintf("LSO %d for %s", lso, stuckLSOTimeout),
			})
		}
		r, err := a.fetch(ctx, fetchSpec{model.ReadCommitted, lso, oneBatch}, allowEmpty)
		if err != nil {
			return err
		}
		a.lso = r.LastStableOffset
		if a.lso == lso {
			if !contexts.Sleep(ctx, retryBackoff) {
				return ctx.Err()
			}
		}
	}
	return nil
}
