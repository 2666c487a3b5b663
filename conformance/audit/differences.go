package audit

// This file confirms and reports the differences in markers, contents and LSOs.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/contexts"
)

const differentRecords = "consumers get different records, depending on the replica that serves them"

var errDiverged = errors.New("stopped where the logs diverge")

// reportAbsentMarker applies AU1 to a transaction whose marker only another replica has.
func (c *comparison) reportAbsentMarker(ctx context.Context, l *replicaLog, txn txnData, other *replicaLog, marker *model.Batch) error {
	if own, err := l.reread(ctx, marker.Base); err != nil || own != nil {
		return err
	}
	evidence := markerEvidence{LostMarker, fmt.Sprintf("not the %s batch that broker %d has at offset %d", marker.Kind, other.replica, marker.Base)}
	var f Finding
	var confirmed bool
	err := l.request(func() (err error) {
		f, confirmed, err = l.confirmMissingMarker(ctx, txn, evidence)
		return err
	})
	if !confirmed {
		return err
	}
	return c.result.add(f)
}

// reportDivergence applies AU2 to the replicas i and k, which hold different data at an offset. It
// always returns an error, because their later batches cannot be paired.
func (c *comparison) reportDivergence(ctx context.Context, offset int64, copies []*model.Batch, i, k int) error {
	if slices.ContainsFunc(copies[k+1:], func(b *model.Batch) bool { return b != nil && b.CRC == copies[k].CRC }) {
		i, k = k, i // a third replica agrees with k
	}
	var observed []string
	for _, replica := range []int{k, i} {
		b, err := c.logs[replica].reread(ctx, copies[replica].Base)
		if err != nil {
			return err
		}
		if b == nil || b.CRC != copies[replica].CRC {
			return errLogChanged
		}
		observed = append(observed, fmt.Sprintf("broker %d has %s %d..%d of pid %d with CRC %08x", c.logs[replica].replica, b.Kind, b.Base, b.Last, b.ProducerID, b.CRC))
	}
	var suspects []int32 // a majority may have copied a wrong leader
	for replica, b := range copies {
		if b != nil {
			suspects = append(suspects, c.logs[replica].replica)
		}
	}
	slices.Sort(suspects)
	if err := c.result.add(Finding{
		Rule: "AU2", Broker: c.logs[k].replica, Offset: offset, Consequence: differentRecords, See: seeDifferent, Suspects: suspects,
		Expected: "replicas hold the same record or marker at an offset", Observed: strings.Join(observed, "; "),
	}); err != nil {
		return err
	}
	return &replicaError{c.logs[k], errDiverged}
}

// compareLSOs applies AU3. It also updates the log start offsets.
func (c *comparison) compareLSOs(ctx context.Context) error {
	ends := make([]*response, len(c.logs))
	ahead := -1
	for i, l := range c.logs {
		r, err := l.endOffsets(ctx)
		if err != nil {
			return err
		}
		ends[i] = r
		// Retention moves the LSO into an open transaction, on each replica at its own time.
		if !l.lsoTooHigh && r.stable() > r.LogStartOffset && (ahead < 0 || r.stable() > ends[ahead].stable()) {
			ahead = i
		}
	}
	for i, l := range c.logs {
		if ahead >= 0 && ends[i].stable() < min(ends[ahead].stable(), c.until+1) {
			if err := c.awaitLSO(ctx, l, c.logs[ahead], ends[ahead].stable()); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitLSO reports a replica whose LSO stays below another's, although it has all offsets that may hold the markers.
func (c *comparison) awaitLSO(ctx context.Context, l, ahead *replicaLog, want int64) error {
	high, err := l.highWatermark(ctx)
	if err != nil {
		return err
	}
	for began := time.Now(); ; {
		r, err := l.endOffsets(ctx)
		switch {
		case err != nil, r.stable() >= min(want, high):
			return err
		case r.HighWatermark >= high && time.Since(began) > stuckLSOTimeout:
			return c.reportStuckLSO(ctx, l, r, ahead, want)
		case r.HighWatermark < high && time.Since(began) > l.options.Timeout:
			return &replicaError{l, fmt.Errorf("its high watermark stays below %d", high)}
		}
		if !contexts.Sleep(ctx, retryBackoff) {
			return ctx.Err()
		}
	}
}

func (c *comparison) reportStuckLSO(ctx context.Context, l *replicaLog, r *response, ahead *replicaLog, want int64) error {
	lso := r.stable()
	f := Finding{
		Rule: "AU3", Broker: l.replica, Offset: lso, See: seeDifferent,
		Consequence: "read_committed consumers stall when this replica serves them",
		Expected:    fmt.Sprintf("LSO >= %d, as on broker %d", want, ahead.replica),
		Observed:    fmt.Sprintf("LSO %d after %s, with high watermark %d", lso, stuckLSOTimeout, r.HighWatermark),
	}
	own, ownErr := l.reread(ctx, lso)
	other, otherErr := ahead.reread(ctx, lso)
	if own != nil && own.Transactional() && !own.Control() && otherErr == nil && ahead.logStart <= lso && (other == nil || other.Count == 0) {
		f.Observed += fmt.Sprintf("; broker %d has compacted the batch of pid %d at that offset away", ahead.replica, own.ProducerID)
		f.KnownFault = LostMarker
		f.See = seeLostMarker
	}
	return cmp.Or(c.result.add(f), ownErr, otherErr)
}
