package audit

import (
	"context"
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// maxRunProbes limits the requests that search one replica for [OmittedTransactions].
const maxRunProbes = 10_000

// probeRuns searches the runs that have ended. After an error, it continues with the same run.
func (a *auditor) probeRuns(ctx context.Context) error {
	for len(a.runs.due) > 0 {
		run := a.runs.due[0]
		if a.runProbes >= maxRunProbes {
			a.result.unprobed(run[0].first)
		} else if err := a.probeRun(ctx, run); err != nil {
			return err
		}
		a.runs.due = a.runs.due[1:]
	}
	a.runs.due = nil
	return nil
}

// probeRun fetches the one transaction of a run that is hidden if any is.
//
// Kafka lists transactions up to the next entry of its offset index. If that lies beyond the run,
// the list is complete, and has the run's last abort. Of the transactions whose list lacks that
// abort, the latest is the likeliest to share an append with the run's end. A bisection finds it,
// whatever the topic's index.interval.bytes.
func (a *auditor) probeRun(ctx context.Context, run []exposedTxn) error {
	last := run[len(run)-1]
	for len(run) > 0 {
		i := len(run) / 2
		txn := run[i]
		if txn.marker <= a.logStart {
			run = run[i+1:]
			continue
		}
		r, err := a.fetchChecked(ctx, a.firstBatchOf(txn), txn.marker)
		if err != nil {
			return err
		}
		a.runProbes++
		a.result.Responses++
		// After an unclean election, a later leader may have written another transaction at these offsets.
		if b := r.delivered(txn); b != nil && b.LeaderEpoch <= txn.leaderEpoch {
			err := a.refuteDelivery(ctx, newClaim(b, r, true), txn.marker)
			// After a transient finding, the run may still hide another transaction.
			if err != nil || a.result.violates(model.RuleCompleteList) {
				return err
			}
		}
		if r.isEmpty() || r.lists(last) {
			run = run[:i]
		} else {
			run = run[i+1:]
		}
	}
	return nil
}

func (s *source) firstBatchOf(txn exposedTxn) fetchSpec {
	return fetchSpec{model.ReadCommitted, max(txn.first, s.logStart), oneBatch}
}

// delivered returns the first batch of a transaction that clients would deliver, or nil.
func (r *response) delivered(txn exposedTxn) *model.Batch {
	for i, delivered := range r.filter(model.Delivered) {
		if b := &r.Batches[i]; delivered && b.Transactional() && b.ProducerID == txn.producerID && txn.first <= b.Base && b.Base < txn.marker {
			return b
		}
	}
	return nil
}

func (r *response) lists(txn exposedTxn) bool {
	return slices.Contains(r.AbortedTxns, model.AbortedTxn{ProducerID: txn.producerID, FirstOffset: txn.first})
}

// showsOmission reports whether a leaked transaction has the signs of [OmittedTransactions]:
// a short response omits it again, and one that passes the run's end does not. A failed
// request is no evidence.
func (a *auditor) showsOmission(ctx context.Context, txn exposedTxn) bool {
	spec := a.firstBatchOf(txn)
	if r, err := a.fetch(ctx, spec, allowEmpty); err != nil || r.delivered(txn) == nil {
		return false
	}
	endsRun := func(b model.Batch) bool { return b.Transactional() && !b.Control() && b.ProducerID != txn.producerID }
	for _, size := range []int32{chunkLimits.partitionMaxBytes, maxAppendBytes} {
		spec.limits.partitionMaxBytes = size
		r, err := a.fetch(ctx, spec, allowEmpty)
		if err != nil {
			return false
		}
		if slices.ContainsFunc(r.Batches, endsRun) || r.end == r.LastStableOffset && r.end < r.HighWatermark {
			return r.delivered(txn) == nil
		}
	}
	return false
}
