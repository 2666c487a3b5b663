package conformance

import (
	"fmt"

	"example.com/readcommitted/conformance/internal/model"
)

// pending is an offset of a group in an open transaction.
type pending struct {
	*Producer
	g      *Group
	p      model.Partition
	before GroupOffset // what the group had, as it was read back
	value  int64
}

// Offsets of groups: committed outside a transaction, and in one.
const (
	plainOffset   int64 = 42
	pendingOffset int64 = 77
)

// pendingAfter makes a group with an offset, NoOffset for none, and then
// another one in an open transaction.
func (t *T) pendingAfter(plain int64) *pending {
	o := t.pendingSoon(plain, t.NewProducer())
	o.CommitOffset(o.g, o.p, o.value)
	return o
}

// pendingSoon is pendingAfter up to the point where the transaction begins.
func (t *T) pendingSoon(plain int64, w *Producer) *pending {
	o := &pending{Producer: w, g: t.NewGroup(), p: t.NewPartition(), before: GroupOffset{Offset: NoOffset}, value: pendingOffset}
	if plain != NoOffset {
		o.g.Commit(o.p, plain)
		o.before = o.g.Offset(o.p, false)
	}
	return o
}

// wantInvisible asserts an answer that was not to wait for a stable offset:
// what the group had before.
func (o *pending) wantInvisible(class Class, got GroupOffset) {
	expected := fmt.Sprintf("OffsetFetch while %d is pending: %s", o.value, o.before)
	switch {
	case got.Is(o.value):
		o.T.ReportAs(Must, o.p, -1, expected, got.String())
	case got.Code != 0: // it gives nothing away, and keeps nobody from asking for stable offsets
		o.T.ExpectAs(Should, false, o.p, -1, expected, got.String())
	default:
		o.T.ExpectAs(class, got == o.before, o.p, -1, expected, got.String())
	}
}

// wantUnstable asserts an answer to who wants stable offsets only. Errors of
// another kind keep a consumer from going on, and no more.
func (o *pending) wantUnstable(got GroupOffset) {
	expected := fmt.Sprintf("OffsetFetch for stable offsets while %d is pending: UNSTABLE_OFFSET_COMMIT, offset -1", o.value)
	class := Should
	if got.Code == 0 {
		class = o.T.Case.Class
	}
	o.T.ExpectAs(class, got.Unstable() && got.Offset == NoOffset, o.p, -1, expected, got.String())
}

// finish ends the transaction, and asserts the offset that the group comes to
// have.
func (o *pending) finish(commit bool) bool {
	want, end := o.before.Offset, "an abort"
	if commit {
		want, end = o.value, "a commit"
	}
	open := o.WithinTxnTimeout()
	o.EndTxn(commit)
	o.T.Precondition(open, "the transaction's timeout of %v was over before its end", o.TxnTimeout)
	return o.g.wantOffset(o.p, o.before.Offset, want, fmt.Sprintf("%s of a transaction with %d", end, o.value))
}

// wantOffset asserts the offset that a group comes to have after the end of a
// transaction. Until the end has taken effect, the group may have the one that
// it had before, and who asks for stable offsets is told that it is pending.
func (g *Group) wantOffset(p model.Partition, before, want int64, after string) bool {
	t := g.T
	var got GroupOffset
	wrong := false
	t.WaitUntil(t.Scale(SettleTimeout), "an offset of "+g.Name, func() bool {
		got = g.Offset(p, true)
		wrong = got.Code == 0 && got.Offset != before && got.Offset != want
		return wrong || got.Is(want)
	})
	expected := fmt.Sprintf("OffsetFetch after %s: %s", after, GroupOffset{Offset: want})
	if wrong || got.Is(want) || got.Code == 0 && t.SupportsRequireStable() {
		return t.Expect(got.Is(want), p, -1, expected, got.String())
	}
	t.ReportAs(t.LivenessClass(), p, -1, fmt.Sprintf("%s, within %v", expected, t.Scale(SettleTimeout)), got.String())
	return false
}

// LivenessClass is how much it weighs that something does not come in time.
func (t *T) LivenessClass() Class {
	if t.Case.Class.Required() {
		return Live
	}
	return Should
}

// settledOffset waits until no offset of a partition is pending, and returns
// the group's.
func (g *Group) settledOffset(p model.Partition) GroupOffset {
	t := g.T
	var got GroupOffset
	if !t.WaitUntil(t.Scale(SettleTimeout), "a stable offset of "+g.Name, func() bool {
		got = g.Offset(p, true)
		return !got.Unstable()
	}) {
		t.ReportAs(t.LivenessClass(), p, -1, fmt.Sprintf("a stable offset within %v of the end of the transaction", t.Scale(SettleTimeout)), got.String())
		t.Stop(Inconclusive, "the offsets of "+g.Name+" stay unstable")
	}
	return got
}
