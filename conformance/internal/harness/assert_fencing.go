package harness

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// ProducerIdentity is a producer ID and epoch. It distinguishes successive
// producers with the same transactional ID.
type ProducerIdentity struct {
	ID    int64
	Epoch int16
}

func (g ProducerIdentity) String() string { return fmt.Sprintf("pid %d/%d", g.ID, g.Epoch) }

// Identity returns the current producer ID and epoch.
func (w *Producer) Identity() ProducerIdentity { return ProducerIdentity{w.ID, w.Epoch} }

// Fence returns a new producer with the same transactional ID. This fences w and
// aborts its open transaction.
func (w *Producer) Fence() *Producer {
	return w.T.NewProducerWithID(w.TransactionalID, DefaultTxnTimeout)
}

// DataBatches returns the indexes of the data batches that g wrote.
func DataBatches(l *model.Log, g ProducerIdentity) []int {
	var out []int
	for i := range l.Batches {
		if b := &l.Batches[i]; !b.Control() && b.ProducerID == g.ID && b.Epoch == g.Epoch {
			out = append(out, i)
		}
	}
	return out
}

// WantRejected asserts that the cluster rejected an illegal request. An error
// code outside set is only a warning.
func (t *T) WantRejected(p model.Partition, what string, r Response, set []*kerr.Error) bool {
	r = t.resendIfDisconnected(what, r)
	switch {
	case r.Err != nil && !errors.Is(r.Err, wire.ErrDisconnected), r.Err == nil && wire.IsRetriable(r.Code), skipReasonOf(r.Code) != "":
		r.Stop(t, what)
	case r.OK():
		at := int64(-1)
		if _, wrote := r.Exchange.Request.(*kmsg.ProduceRequest); wrote {
			at = r.BaseOffset
		}
		return t.ExpectSafe(t.Case.Class, false, p, at, what+": rejected", "accepted")
	case !r.HasError(set):
		f := t.finding(p, -1, what+": one of "+formatErrorNames(set), r.String())
		f.Consequence = "the broker refused the request, but in a way that clients may handle wrongly"
		t.ReportFinding(Should, f)
	}
	return true
}

// WantAccepted asserts that a request did not fail with one of the given fencing
// errors. Any other error stops the scenario without a finding.
func (t *T) WantAccepted(p model.Partition, what string, r Response, fences []*kerr.Error) bool {
	if r.HasError(fences) {
		return t.Expect(false, p, -1, what+": accepted", r.String())
	}
	if !r.OK() {
		r.Stop(t, what)
	}
	return true
}

// WantLogEnd asserts that the high watermark is still want, ignoring duplicate
// markers.
func (t *T) WantLogEnd(p model.Partition, want int64, after string) bool {
	high := t.HighWatermark(p)
	return t.Expect(high == want || t.OnlyDuplicateMarkers(p, want, high), p, want, fmt.Sprintf("HW %d after %s", want, after), fmt.Sprintf("HW %d", high))
}

// WantTxnOutcome asserts the outcome of every batch that g wrote. If the log has
// no such batch, the assertion fails for a commit and is otherwise inconclusive,
// because a broker may hide aborted data.
func (t *T) WantTxnOutcome(l *model.Log, g ProducerIdentity, want model.TxnOutcome) {
	data := DataBatches(l, g)
	switch {
	case len(data) > 0:
	case want == model.Committed:
		t.ExpectAs(t.SafetyClass(), false, l.Partition, -1, "the records that "+g.String()+" committed", "none of them in "+l.String())
	default:
		t.Inconclusivef("the log of %s has no batches from %s: %s", l.Partition, g, l)
	}
	for _, i := range data {
		if !t.ExpectAs(t.SafetyClass(), l.Outcome(i) == want, l.Partition, l.Batches[i].Base, fmt.Sprintf("%s is %s", g, want), l.String()) {
			return
		}
	}
}

func formatErrorNames(set []*kerr.Error) string {
	out := ""
	for i, e := range set {
		if i > 0 {
			out += ", "
		}
		out += e.Message
	}
	return out
}
