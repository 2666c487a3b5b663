package harness

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/cluster"
)

// How late a coordinator may abort a transaction whose timeout is over: Apache
// Kafka looks every 10 s, unless it is told otherwise, and the markers take their
// time; see [T.WaitTxnTimeout].
const (
	ShortTxnTimeout = time.Second
	abortSlack      = 20 * time.Second
)

// tooLong are the errors that say that a cluster does not allow a timeout.
var tooLong = []*kerr.Error{kerr.InvalidTransactionTimeout}

// allowed cuts the timeout to what the cluster was found to allow.
func (w *Producer) allowed() {
	if longest := time.Duration(w.T.run.longest.Load()); longest > 0 && w.TxnTimeout > longest {
		w.TxnTimeout, w.cut = longest, true
	}
}

// shorten cuts a timeout that was refused to what the coordinator says that it
// allows, or else to the next one to try, and reports whether there is one.
func (w *Producer) shorten() bool {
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
	w.cut = true
	return w.TxnTimeout < before
}

// outlived is the witness of what a script missed where the cluster does not
// allow transactions to last as long as it counts on: that none did.
func (t *T) outlived() {
	t.mu.Lock()
	found, now, name := len(t.result.Findings) > 0, time.Now(), ""
	for _, at := range t.partitionStates {
		for _, pin := range at.openTxns {
			if pin.cut && pin.expires.Before(now) && (pin.ended.IsZero() || pin.expires.Before(pin.ended)) {
				name = pin.name
			}
		}
	}
	t.mu.Unlock()
	if found && name != "" {
		t.Precondition(false, "a transaction of %s was open for longer than the cluster may allow, which is %v", name, time.Duration(t.run.longest.Load()))
	}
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

// abortIntervalConfig is how often a coordinator of Apache Kafka looks for transactions
// that timed out, and usually its value, which abortSlack has room for.
const (
	abortIntervalConfig = "transaction.abort.timed.out.transaction.cleanup.interval.ms"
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
	millis, told, withheld := t.BrokerConfig(w.Coordinator(), abortIntervalConfig)
	if withheld {
		t.Inconclusivef("the cluster has not ended a transaction %v after its timeout of %v, and how often it looks for such (%s) is told to those with DescribeConfigs on the cluster",
			slack, w.TxnTimeout, abortIntervalConfig)
	}
	more := time.Duration(millis)*time.Millisecond - usualLook
	switch end := time.Now().Add(more); {
	case !told:
		return fmt.Sprintf("%v after the timeout of %v (the cluster does not tell its %s)", slack, w.TxnTimeout, abortIntervalConfig)
	case more <= 0:
		return fmt.Sprintf("%v after the timeout of %v", slack, w.TxnTimeout)
	case t.endsBefore(end.Add(usualLook)):
		t.Inconclusivef("the cluster looks for transactions that timed out every %v (%s), which the scenario has no time for", usualLook+more, abortIntervalConfig)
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
