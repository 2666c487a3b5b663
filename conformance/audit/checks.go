package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/contexts"
)

// claim is a read_committed response's statement that a batch is delivered or
// dropped. It is verified when the marker of the batch's transaction is read.
type claim struct {
	batch    model.Batch // without its bytes
	evidence string
	spec     fetchSpec
}

// claimKey selects the first claim of each kind about a transaction.
type claimKey struct {
	firstOffset int64
	delivered   bool
}

func (s *source) findingOf(v model.Violation) Finding {
	return Finding{Rule: v.Invariant, Broker: s.target().node, Offset: v.Offset, Consequence: v.Consequence, Expected: v.Expected, Observed: v.Observed}
}

// report records a violation that rests on more than one response.
func (a *auditor) report(ctx context.Context, v model.Violation) error {
	return a.reportFinding(ctx, a.findingOf(v))
}

// reportFinding records a finding, unless the leader has changed or it is already known.
func (a *auditor) reportFinding(ctx context.Context, f Finding) error {
	if a.result.has(f) {
		return nil
	}
	if err := a.findLeader(ctx, 0); err != nil {
		return err
	}
	if f.Rule == model.RuleCompleteList {
		f.See = seeFaults
		if txn, exposed := a.runs.find(f.Offset); exposed && a.showsOmission(ctx, txn) {
			f.KnownFault = OmittedTransactions
			f.See = seeOmitted
		}
	}
	return a.result.add(f)
}

// newFailure returns the first failure of a rule that has no finding yet. A fault in
// the form of responses tends to affect all of them.
func (a *auditor) newFailure(violations []model.Violation) (model.Violation, bool) {
	for _, v := range violations {
		if v.Severity == model.Failure && !a.result.violates(v.Invariant) {
			return v, true
		}
	}
	return model.Violation{}, false
}

// requireUnchanged returns errLogChanged unless the log still holds a batch. Compaction
// removes a marker only after every batch of its transaction, so the next marker that
// was read for an unchanged batch is its own.
func (a *auditor) requireUnchanged(ctx context.Context, b *model.Batch) error {
	r, err := a.fetch(ctx, fetchSpec{model.ReadUncommitted, b.Last, probeLimits}, needData)
	if err == nil && !r.contains(b) {
		return errLogChanged
	}
	return err
}

// fetchChecked fetches and applies the rules that need no log. It then removes the
// data batches that compaction has emptied, because they deliver nothing.
func (a *auditor) fetchChecked(ctx context.Context, spec fetchSpec, heldBackAt int64) (*response, error) {
	r, err := a.fetch(ctx, spec, heldBackAt)
	if err != nil {
		return nil, err
	}
	violations := checkForm(r)
	if v, ok := a.newFailure(violations); ok {
		again := a.repeatViolation(ctx, spec, v, checkForm)
		if v.Offset < 0 {
			v.Offset = spec.offset
		}
		if err := a.reportResponse(ctx, v, again); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(violations, func(v model.Violation) bool { return v.Invariant == model.RuleValidBatches }) {
		return nil, errCorrupt
	}
	r.dropEmptied()
	return r, nil
}

func (r *response) dropEmptied() {
	if slices.ContainsFunc(r.all, isEmptied) {
		r.Batches = slices.DeleteFunc(slices.Clone(r.all), isEmptied)
	}
}

// checkForm applies the rules that need no log.
func checkForm(r *response) []model.Violation {
	corrupt := model.CheckValidBatchesWith(r.FetchObservation, func(b *model.Batch) error {
		if r.spec.isolation == model.ReadCommitted {
			return nil // U11 compares these records with the decoded ones
		}
		if _, err := b.Records(); !errors.Is(err, kgo.ErrMaxDecompress) {
			return err
		}
		return nil
	})
	return slices.Concat(corrupt, model.CheckNoListAtReadUncommitted(r.FetchObservation), model.CheckValidMarkers(r.FetchObservation), model.CheckUniqueEntries(r.FetchObservation))
}

func isEmptied(b model.Batch) bool { return b.Count == 0 && !b.Control() }

// checkCommitted checks one read_committed response against a chunk.
func (a *auditor) checkCommitted(ctx context.Context, log *model.Log, spec fetchSpec, heldBackAt int64) (*response, error) {
	r, err := a.fetchChecked(ctx, spec, heldBackAt)
	if err != nil {
		return nil, err
	}
	a.result.Responses++
	a.lso = r.LastStableOffset
	stable := r.stable()
	evidence := fmt.Sprintf("Fetch at %d", spec.offset)
	if !r.isEmpty() && r.end > stable {
		stable = r.end
		evidence = fmt.Sprintf("%s returned offsets up to %d and", evidence, r.end-1)
	}
	if err := a.claimStable(ctx, stable, r.LastStableOffset, evidence, &spec); err != nil {
		return nil, err
	}
	if err := a.detectRebuilt(ctx, log, r); err != nil {
		return nil, err
	}
	if err := a.followCompaction(ctx, log, r); err != nil {
		return nil, err
	}
	if err := a.checkBatches(ctx, log, r); err != nil {
		return nil, err
	}
	return r, a.claimDelivery(ctx, log, r)
}

// followCompaction updates a chunk if a response differs from it because the cleaner
// ran in between. A batch that the cleaner removed keeps its place, with a count of 0.
func (a *auditor) followCompaction(ctx context.Context, log *model.Log, r *response) error {
	spanned := log.Batches[log.Search(r.FetchOffset):log.Search(r.end)]
	if r.isEmpty() || !slices.ContainsFunc(spanned, func(b model.Batch) bool { return b.Count > 0 && !r.contains(&b) }) {
		return nil
	}
	a.ahead.discard()
	now, err := a.fetchChecked(ctx, fetchSpec{model.ReadUncommitted, r.FetchOffset, r.spec.limits}, allowEmpty)
	if err != nil {
		return err
	}
	for i := range spanned {
		if b := &spanned[i]; b.Last < now.end {
			if current := now.find(b.Base); current != nil {
				*b = *current
			} else {
				b.Count = 0
			}
		}
	}
	return nil
}

// checkBatches applies U11. While the cleaner swaps segments, a broker briefly serves both the old and the new
// ones. So one response that differs from the chunk is not wrong.
func (a *auditor) checkBatches(ctx context.Context, log *model.Log, r *response) error {
	check := func(r *response) []model.Violation {
		r.dropEmptied() // as in the chunk
		return model.CheckImmutableRecords(r.FetchObservation, log)
	}
	for repeated := false; ; repeated = true {
		v, failed := a.newFailure(check(r))
		if !failed {
			return nil
		}
		if i := log.Search(v.Offset); i < len(log.Batches) {
			if err := a.requireUnchanged(ctx, &log.Batches[i]); err != nil {
				return err
			}
		}
		if repeated {
			return a.reportResponse(ctx, v, a.repeatViolation(ctx, r.spec, v, check))
		}
		if !contexts.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
		var err error
		if r, err = a.fetchChecked(ctx, r.spec, allowEmpty); err != nil {
			return err
		}
	}
}

// claimDelivery records whether a response delivers each batch of the chunk that it
// spans, under each of the filters that clients use. A batch that the response omits
// is dropped.
func (a *auditor) claimDelivery(ctx context.Context, log *model.Log, r *response) error {
	if r.isEmpty() {
		return nil
	}
	bySet := r.filter(model.Delivered)
	byQueue := r.filter(model.DeliveredByQueue)
	k := 0
	for i := log.Search(r.FetchOffset); i < len(log.Batches) && log.Batches[i].Base < min(r.end, a.result.Until); i++ {
		b := &log.Batches[i]
		outcome := log.Outcome(i)
		for k < len(r.Batches) && r.Batches[k].Last < b.Base {
			k++
		}
		present := k < len(r.Batches) && r.Batches[k].Base <= b.Last
		switch {
		case outcome == model.Control, b.Count == 0, outcome == model.NonTransactional && present && bySet[k] && byQueue[k]:
			continue
		case outcome == model.NonTransactional:
			err := a.refuteDrop(ctx, newClaim(b, r, present), "the batch is not transactional and is delivered")
			// A transient jump can span thousands of batches, and each would cost two requests.
			if err != nil || !a.result.violates(model.RuleJavaClientResult) {
				return err
			}
			continue
		}
		for filter, delivered := range []bool{present && bySet[k], present && byQueue[k]} {
			key := claimKey{log.Transaction(i).First, delivered}
			if _, known := a.claims[key]; known || outcome != model.Open && delivered == (outcome == model.Committed) {
				continue
			}
			c := newClaim(b, r, present)
			if present && bySet[k] != byQueue[k] {
				c.evidence += "; this affects only clients that filter like " + []string{"the Java client", "kgo and librdkafka"}[filter]
			}
			a.claims[key] = c
		}
	}
	return nil
}

func newClaim(b *model.Batch, r *response, present bool) claim {
	evidence := fmt.Sprintf("Fetch at %d (max bytes %d, per partition %d) ", r.FetchOffset, r.spec.limits.maxBytes, r.spec.limits.partitionMaxBytes)
	if present {
		listed := slices.DeleteFunc(slices.Clone(r.AbortedTxns), func(e model.AbortedTxn) bool { return e.ProducerID != b.ProducerID })
		evidence += fmt.Sprintf("returned batch %d..%d and listed these aborted transactions of pid %d: %s", b.Base, b.Last, b.ProducerID, model.FormatAbortedTxns(listed))
	} else {
		evidence += fmt.Sprintf("returned offsets up to %d without batch %d..%d", r.end-1, b.Base, b.Last)
	}
	return claim{header(b), evidence, r.spec}
}

// header returns a batch without the reference to its response.
func header(b *model.Batch) model.Batch {
	h := *b
	h.Raw = nil
	return h
}

const (
	leakedRecords = "read_committed consumers deliver records of an aborted transaction"
	lostRecords   = "read_committed consumers skip committed records"
)

// refute reports a claim that the log contradicts.
func (a *auditor) refute(ctx context.Context, c claim, v model.Violation, again repetition) error {
	if err := a.requireUnchanged(ctx, &c.batch); err != nil {
		return err
	}
	v.Offset = c.batch.Base
	v.Observed = c.evidence
	return a.reportResponse(ctx, v, again)
}

// refuteDelivery reports a delivered batch that has an abort marker.
func (a *auditor) refuteDelivery(ctx context.Context, c claim, marker int64) error {
	expected := fmt.Sprintf("the batch is covered by abortedTransactions, because pid %d aborted at offset %d", c.batch.ProducerID, marker)
	return a.refute(ctx, c, model.Violation{Invariant: model.RuleCompleteList, Consequence: leakedRecords, Expected: expected}, a.repeatLeak(ctx, c))
}

// refuteDrop reports a dropped batch that is committed or not transactional.
func (a *auditor) refuteDrop(ctx context.Context, c claim, expected string) error {
	return a.refute(ctx, c, model.Violation{Invariant: model.RuleJavaClientResult, Consequence: lostRecords, Expected: expected}, a.repeatDrop(ctx, c))
}

// settle verifies the claims about the transactions of a chunk, and carries the open
// ones over to the next chunk.
func (a *auditor) settle(ctx context.Context, log *model.Log) error {
	if v, ok := a.newFailure(model.CheckMarkerEpoch(log)); ok {
		marker, _ := log.Find(v.Offset)
		first := &log.Batches[log.Transaction(marker).Batches[0]]
		if err := a.requireUnchanged(ctx, first); err != nil {
			return err
		}
		v.Offset = first.Base
		if err := a.report(ctx, v); err != nil {
			return err
		}
	}
	var open []model.Batch
	for i := range log.Transactions {
		txn := &log.Transactions[i]
		if txn.First >= a.result.Until {
			break
		}
		first := header(&log.Batches[txn.Batches[0]])
		premature, err := a.checkStable(ctx, txn, first, log.End)
		switch {
		case err != nil:
			return err
		case txn.Outcome == model.Open && !premature:
			open = append(open, first)
			continue
		}
		if err := a.checkOutcome(ctx, txn); err != nil {
			return err
		}
		delete(a.claims, claimKey{txn.First, true})
		delete(a.claims, claimKey{txn.First, false})
	}
	if len(open) > maxOpenTxns {
		return fmt.Errorf("more than %d transactions are open at once", maxOpenTxns)
	}
	a.open = open
	return nil
}

// checkOutcome compares the claims about a transaction with its marker.
func (a *auditor) checkOutcome(ctx context.Context, txn *model.Transaction) error {
	c, wrong := a.claims[claimKey{txn.First, txn.Outcome == model.Aborted}]
	switch {
	case !wrong, txn.Outcome == model.Open:
		return nil
	case txn.Outcome == model.Aborted && a.excuseUnmarked(ctx, c.batch.Base):
		return nil
	case txn.Outcome == model.Aborted:
		return a.refuteDelivery(ctx, c, txn.Marker)
	}
	return a.refuteDrop(ctx, c, fmt.Sprintf("the batch is delivered, because pid %d committed at offset %d", txn.ProducerID, txn.Marker))
}
