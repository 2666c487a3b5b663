package harness

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/model"
)

// ShortTxnTimeout is the timeout of transactions that are meant to expire.
// abortSlack is how much later the coordinator may abort them: Apache Kafka
// checks every 10 s by default and must then write the markers. See
// [T.WaitTxnTimeout].
const (
	ShortTxnTimeout = time.Second
	abortSlack      = 20 * time.Second
)

// invalidTimeoutErrors lists the errors that reject a transaction timeout.
var invalidTimeoutErrors = []*kerr.Error{kerr.InvalidTransactionTimeout}

// capTxnTimeout caps TxnTimeout at the cluster's maximum, if known.
func (w *Producer) capTxnTimeout() {
	if longest := time.Duration(w.T.run.maxTxnTimeout.Load()); longest > 0 && w.TxnTimeout > longest {
		w.TxnTimeout = longest
		w.timeoutReduced = true
	}
}

// reduceTxnTimeout reduces a rejected TxnTimeout to transaction.max.timeout.ms, or else
// to the next fallback value. It reports whether the timeout decreased.
func (w *Producer) reduceTxnTimeout() bool {
	before := w.TxnTimeout
	allowed, ok, _ := w.T.BrokerConfig(w.Coordinator(), "transaction.max.timeout.ms")
	switch limit := time.Duration(allowed) * time.Millisecond; {
	case ok && limit > 0 && limit < before:
		w.TxnTimeout = limit
	case before > DefaultTxnTimeout:
		w.TxnTimeout = DefaultTxnTimeout
	case before > cluster.FallbackTxnTimeout:
		w.TxnTimeout = cluster.FallbackTxnTimeout
	default:
		w.TxnTimeout = max(before/2, cluster.MinTxnTimeout)
	}
	w.timeoutReduced = true
	return w.TxnTimeout < before
}

// checkReducedTimeouts records an unmet precondition if there are findings and a transaction
// may have expired because its timeout had to be reduced.
func (t *T) checkReducedTimeouts() {
	t.mu.Lock()
	found := len(t.result.Findings) > 0
	now := time.Now()
	name := ""
	for _, state := range t.partitionStates {
		for _, txn := range state.openTxns {
			if txn.timeoutReduced && txn.expires.Before(now) && !txn.endingAt(txn.expires) {
				name = txn.transactionalID
			}
		}
	}
	t.mu.Unlock()
	if found && name != "" {
		t.Precondition(false, "a transaction of %s may have exceeded the cluster's maximum timeout of %v", name, time.Duration(t.run.maxTxnTimeout.Load()))
	}
}

// WriteUnlessTimedOut writes one record to each partition and reports whether it finished
// before the transaction timed out.
func (w *Producer) WriteUnlessTimedOut(ps ...model.Partition) bool {
	for _, p := range ps {
		if w.TxnVersion < TV2 {
			if r := w.TryAddPartitions(p); !r.OK() {
				return w.RequireTimedOut("AddPartitionsToTxn", r)
			}
		}
		if r := w.TryWrite(p, 1); !r.OK() {
			return w.RequireTimedOut("Produce to "+p.String(), r)
		}
	}
	return true
}

// RequireTimedOut stops the scenario unless a transaction timeout explains the
// rejection r. It always returns false.
func (w *Producer) RequireTimedOut(what string, r Response) bool {
	if time.Since(w.TxnStart) < w.TxnTimeout || !r.HasError(FencedEndTxnErrors) && !r.HasError(FencedProduceErrors) {
		r.Stop(w.T, what)
	}
	w.T.MarkOverdue()
	w.T.Notef("the transaction timeout of %v expired before the writes completed", w.TxnTimeout)
	return false
}

// The broker config for how often Apache Kafka checks for timed-out
// transactions, and its default, which abortSlack covers.
const (
	abortIntervalConfig  = "transaction.abort.timed.out.transaction.cleanup.interval.ms"
	defaultAbortInterval = 10 * time.Second
)

// WaitTxnTimeout polls aborted until the coordinator should have aborted the
// producer's timed-out transaction. It returns "" on success, or else a
// description of how long it waited. It stops the scenario if the cleanup
// interval exceeds the time left or ACLs prevent reading the interval.
func (t *T) WaitTxnTimeout(w *Producer, began time.Time, aborted func() bool) (late string) {
	slack := t.Scale(abortSlack)
	if t.WaitUntil(time.Until(began.Add(w.TxnTimeout+slack)), "the transaction to time out", aborted) {
		return ""
	}
	millis, known, denied := t.BrokerConfig(w.Coordinator(), abortIntervalConfig)
	if denied {
		t.Inconclusivef("the cluster has not aborted a transaction %v after its timeout of %v, and reading %s requires DescribeConfigs on the cluster",
			slack, w.TxnTimeout, abortIntervalConfig)
	}
	more := time.Duration(millis)*time.Millisecond - defaultAbortInterval
	switch end := time.Now().Add(more); {
	case !known:
		return fmt.Sprintf("%v after the timeout of %v (the cluster does not report %s)", slack, w.TxnTimeout, abortIntervalConfig)
	case more <= 0:
		return fmt.Sprintf("%v after the timeout of %v", slack, w.TxnTimeout)
	case t.endsBefore(end.Add(defaultAbortInterval)):
		t.Inconclusivef("the cluster checks for timed-out transactions every %v (%s), which exceeds the scenario's time limit", defaultAbortInterval+more, abortIntervalConfig)
	}
	if t.WaitUntil(more, "the transaction to time out", aborted) {
		return ""
	}
	return fmt.Sprintf("%v after the timeout of %v, with a cleanup interval of %v", slack+more, w.TxnTimeout, defaultAbortInterval+more)
}

// endsBefore reports whether the scenario's deadline precedes the given time.
func (t *T) endsBefore(moment time.Time) bool {
	end, ok := t.ctx.Deadline()
	return ok && end.Before(moment)
}

// WaitTimeoutAbort waits until the coordinator has aborted the producer's
// timed-out transaction and all its partitions have markers. It stops the
// scenario if that takes too long.
func (t *T) WaitTimeoutAbort(w *Producer) {
	partitions := w.TxnPartitions()
	if late := t.WaitTxnTimeout(w, w.TxnStart, func() bool { return t.CountMarkers(partitions[0], w.ID) > 0 }); late != "" {
		t.Inconclusivef("the cluster had not ended the transaction %s", late)
	}
	age := time.Since(w.TxnStart)
	t.Precondition(age >= w.TxnTimeout, "the marker appeared %v after the transaction began, with a timeout of %v", age, w.TxnTimeout)
	t.MarkTxnEnding(w.TransactionalID)
	for _, p := range partitions {
		t.WaitMarker(p, w.ID, 1)
	}
}

// LastWritten returns the base offset of the producer's latest transactional batch in p.
func (w *Producer) LastWritten(p model.Partition) int64 {
	w.T.mu.Lock()
	defer w.T.mu.Unlock()
	return w.T.stateLocked(p).written[w.ID]
}
