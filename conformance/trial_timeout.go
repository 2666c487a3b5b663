package conformance

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// silent opens a transaction in the partitions of a new topic, one record in
// each, whose producer will be silent. Where a machine is so slow that the
// timeout is over before all of it is written, it starts anew with a longer one.
func (t *T) silent(partitions int32, timeout time.Duration) ([]model.Partition, *Producer) {
	for {
		ps, w := t.NewPartitions(partitions), t.NewProducerWithID(t.NewTransactionalID(), timeout)
		if w.fills(ps) {
			return ps, w
		}
		timeout *= 4
	}
}

// fills writes a record to each partition, and reports whether that came before
// the timeout.
func (w *Producer) fills(ps []model.Partition) bool {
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

// RequireTimedOut is false, unless it ends the script: the refusal must be one that a
// timeout explains.
func (w *Producer) RequireTimedOut(what string, r Response) bool {
	if time.Since(w.TxnStart) < w.TxnTimeout || !r.HasError(FencedEndTxnErrors) && !r.HasError(FencedProduceErrors) {
		r.Stop(w.T, what)
	}
	w.T.Notef("a timeout of %v was over before the transaction was written", w.TxnTimeout)
	return false
}

// AbortIntervalConfig is how often a coordinator of Apache Kafka looks for transactions
// that timed out, and usually its value, which abortSlack has room for.
const (
	AbortIntervalConfig = "transaction.abort.timed.out.transaction.cleanup.interval.ms"
	usualLook           = 10 * time.Second
)

// WaitTxnTimeout waits for a sign that the cluster has ended a producer's
// transaction by itself, until so long after its timeout as a coordinator may
// take. late says when that was over, "" if the sign came before. Where the
// interval of the coordinator's looks leaves a scenario no time, it ends.
func (t *T) WaitTxnTimeout(w *Producer, began time.Time, sign func() bool) (late string) {
	slack := t.Scale(abortSlack)
	if t.WaitUntil(time.Until(began.Add(w.TxnTimeout+slack)), "the end of a transaction's timeout", sign) {
		return ""
	}
	millis, told, withheld := t.BrokerConfig(w.Coordinator(), AbortIntervalConfig)
	if withheld {
		t.Inconclusivef("the cluster has not ended a transaction %v after its timeout of %v, and how often it looks for such (%s) is told to those with DescribeConfigs on the cluster",
			slack, w.TxnTimeout, AbortIntervalConfig)
	}
	more := time.Duration(millis)*time.Millisecond - usualLook
	switch end := time.Now().Add(more); {
	case !told:
		return fmt.Sprintf("%v after the timeout of %v (the cluster does not tell its %s)", slack, w.TxnTimeout, AbortIntervalConfig)
	case more <= 0:
		return fmt.Sprintf("%v after the timeout of %v", slack, w.TxnTimeout)
	case t.endsBefore(end.Add(usualLook)):
		t.Inconclusivef("the cluster looks for transactions that timed out every %v (%s), which the scenario has no time for", usualLook+more, AbortIntervalConfig)
	}
	if t.WaitUntil(more, "the end of a transaction's timeout", sign) {
		return ""
	}
	return fmt.Sprintf("%v after the timeout of %v, at looks every %v", slack+more, w.TxnTimeout, usualLook+more)
}

// endsBefore reports whether the script's time is over before a moment.
func (t *T) endsBefore(moment time.Time) bool {
	end, ok := t.ctx.Deadline()
	return ok && end.Before(moment)
}

// WaitTimeoutAbort waits for the cluster to end a producer's transaction by itself, in
// the first partition that it wrote to. Then all partitions have their markers.
// If that does not come in time, the script ends.
func (t *T) WaitTimeoutAbort(w *Producer) {
	inside := w.TxnPartitions()
	if late := t.WaitTxnTimeout(w, w.TxnStart, func() bool { return t.CountMarkers(inside[0], w.ID) > 0 }); late != "" {
		t.Inconclusivef("the cluster had not ended the transaction %s", late)
	}
	age := time.Since(w.TxnStart)
	t.Precondition(age >= w.TxnTimeout, "the marker came %v after the transaction began, at a timeout of %v", age, w.TxnTimeout)
	t.MarkTxnEnding(w.TransactionalID)
	for _, p := range inside {
		t.WaitMarker(p, w.ID, 1)
	}
}
