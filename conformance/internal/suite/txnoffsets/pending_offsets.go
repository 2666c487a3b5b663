package txnoffsets

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

func pendingInvisible(t *harness.T) {
	o := pendingAfter(t, plainOffset)
	loose := o.g.Offset(o.p, false)
	var stable wire.GroupOffset
	if t.SupportsRequireStable() {
		stable = o.g.Offset(o.p, true)
	} else {
		t.Notef("the cluster cannot be asked for stable offsets only: it has no OffsetFetch v%d", harness.RequireStableVersion)
	}
	t.Precondition(o.before.Is(plainOffset), "the group's offset was read back as %s", o.before)
	t.Precondition(o.WithinTxnTimeout(), "the transaction's timeout of %v was over", o.TxnTimeout)
	o.wantInvisible(harness.Must, loose)
	if t.SupportsRequireStable() {
		o.wantUnstable(stable)
	}
	o.EndTxn(false)
}

func firstPending(t *harness.T) {
	o := pendingAfter(t, wire.NoOffset)
	loose, stable := o.g.Offset(o.p, false), o.g.Offset(o.p, true)
	o.wantInvisible(harness.Should, loose)
	o.wantUnstable(stable)
	o.finish(false)
}

func otherStable(t *harness.T) {
	ps, g, w := t.NewPartitions(2), t.NewGroup(), t.NewProducer()
	g.Commit(ps[0], plainOffset)
	g.Commit(ps[1], plainOffset+1)
	w.CommitOffset(g, ps[0], pendingOffset)
	got := g.Offsets(true, ps...)
	t.Precondition(got[0].Unstable(), "the partition with the pending offset: %s", got[0])
	t.Expect(got[1].Is(plainOffset+1), ps[1], -1,
		fmt.Sprintf("OffsetFetch for stable offsets while one of another partition is pending: offset %d", plainOffset+1), got[1].String())
	w.EndTxn(false)
}

func pendingTimesOut(t *harness.T) {
	o := pendingBriefly(t, t.Scale(harness.ShortTxnTimeout))
	if o == nil {
		return
	}
	var got wire.GroupOffset
	late := t.WaitTxnTimeout(o.Producer, o.TxnStart, func() bool {
		got = o.g.Offset(o.p, true)
		return !got.Unstable()
	})
	age := time.Since(o.TxnStart)
	if !t.Expect(late == "", o.p, -1, "a stable offset by "+late,
		fmt.Sprintf("%s after %v", got, age.Round(time.Millisecond))) {
		return
	}
	t.Precondition(age >= o.TxnTimeout, "the offset was stable %v after the transaction began, at a timeout of %v", age, o.TxnTimeout)
	t.Notef("the offset was stable %v after the transaction began, at a timeout of %v", age.Round(100*time.Millisecond), o.TxnTimeout)
	t.ExpectAs(harness.Must, got.Is(plainOffset), o.p, -1, fmt.Sprintf("OffsetFetch after the timeout of a transaction with %d: offset %d", o.value, plainOffset), got.String())
}

// pendingBriefly makes an offset pending in a transaction with a timeout, or a
// longer one where a machine is too slow to see it so before the timeout is
// over; nil if the cluster does not show it, which leaves the script without
// its witness.
func pendingBriefly(t *harness.T, timeout time.Duration) *pending {
	for ; ; timeout *= 4 {
		o := pendingSoon(t, plainOffset, t.NewProducerWithID(t.NewTransactionalID(), timeout))
		if r := o.TryCommitOffset(o.g, o.p, o.value, nil); !r.OK() {
			o.RequireTimedOut("TxnOffsetCommit", r)
			continue
		}
		seen := o.g.Offset(o.p, true)
		if seen.Unstable() {
			t.Precondition(true, "")
			return o
		}
		if time.Since(o.TxnStart) < o.TxnTimeout {
			t.Precondition(false, "the offset was not pending before the timeout: %s", seen)
			return nil
		}
	}
}

func offsetsByEnd(t *harness.T) {
	for _, commit := range []bool{true, false} {
		o := pendingAfter(t, plainOffset)
		t.Precondition(o.before.Is(plainOffset), "the group's offset was read back as %s", o.before)
		o.finish(commit)
	}
}

// firstOffset is the first one of the groups of O-09.
const firstOffset int64 = 7

func firstOffsets(t *harness.T) {
	p, w, other := t.NewPartition(), t.NewProducer(), t.NewProducer()
	for i, beside := range []func(){
		func() {},
		func() { w.Write(p, 1) }, // as loops that copy records do it
		func() { // while somebody else's transaction is open in the same partition
			other.Write(p, 1)
			w.Write(p, 1)
		},
		func() { // which ends in between
			w.Write(p, 1)
			other.EndTxn(true)
		},
	} {
		o := pendingSoon(t, wire.NoOffset, w)
		o.value = firstOffset
		beside()
		o.CommitOffset(o.g, o.p, o.value)
		if !o.finish(true) {
			return
		}
		if i == 0 {
			o.next() // whatever comes of it, the other groups are worth a look
		}
	}
}

// next has the producer go on in its group, as loops do: another transaction
// with the offset after the one that the group has.
func (o *pending) next() {
	o.before = wire.GroupOffset{Offset: o.value}
	o.value++
	o.CommitOffset(o.g, o.p, o.value)
	o.finish(true)
}

// Offsets of O-06.
const (
	orderPending int64 = 50
	orderPlain   int64 = 60
)

func plainAfterPending(t *harness.T) {
	g, p, w := t.NewGroup(), t.NewPartition(), t.NewProducer()
	w.CommitOffset(g, p, orderPending)
	g.Commit(p, orderPlain)
	open := w.WithinTxnTimeout()
	w.EndTxn(true)
	got := settledOffset(g, p)
	t.Precondition(open, "the transaction's timeout of %v was over before its end", w.TxnTimeout)
	if !t.ExpectAs(harness.Must, got.Is(orderPending) || got.Is(orderPlain), p, -1,
		fmt.Sprintf("OffsetFetch after %d was pending, %d committed outside, and the transaction committed: one of them", orderPending, orderPlain), got.String()) {
		return
	}
	for range 3 {
		for _, stable := range []bool{true, false} {
			again, class := g.Offset(p, stable), harness.Must
			if again.Code != 0 {
				class = harness.Should
			}
			t.ExpectAs(class, again == got, p, -1, fmt.Sprintf("OffsetFetch, asked again: %s", got), again.String())
		}
	}
	t.Notef("of an offset committed outside a transaction while one was pending, and that one, %s stays after the commit", which(got.Offset))
}

func which(offset int64) string {
	if offset == orderPlain {
		return "the one from outside"
	}
	return "the one of the transaction"
}

// staleMember are the errors with which a cluster may refuse the offsets of who
// is not in the group.
var staleMember = []*kerr.Error{kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.FencedInstanceID}

func staleMembers(t *harness.T) {
	p, g, w := t.NewPartition(), t.NewGroup(), t.NewProducer()
	const instance = "a"
	m := g.JoinStatic(instance, p)
	defer func() { m.Leave() }()
	right := w.TryCommitOffset(g, p, pendingOffset, m)
	if !right.OK() {
		right.Stop(t, "TxnOffsetCommit of a member of "+g.Name)
	}
	t.Precondition(true, "")
	refused := func(what string, by *harness.Member) {
		t.WantRejected(p, "TxnOffsetCommit of "+what, w.TryCommitOffset(g, p, pendingOffset+1, by), staleMember)
	}
	refused("another generation", &harness.Member{Group: g, ID: m.ID, Generation: m.Generation + 1, InstanceID: m.InstanceID})
	refused("a member that the group does not have", &harness.Member{Group: g, ID: "nobody", Generation: m.Generation, InstanceID: nil})
	old := m
	m = g.JoinStatic(instance, p)
	if old.ID == m.ID {
		t.Notef("a static member that joins anew keeps its member ID")
	} else {
		refused("a member that was replaced", old)
	}
	w.EndTxn(false)
}

// pending is an offset of a group in an open transaction.
type pending struct {
	*harness.Producer
	g      *harness.Group
	p      model.Partition
	before wire.GroupOffset // what the group had, as it was read back
	value  int64
}

// Offsets of groups: committed outside a transaction, and in one.
const (
	plainOffset   int64 = 42
	pendingOffset int64 = 77
)

// pendingAfter makes a group with an offset, NoOffset for none, and then
// another one in an open transaction.
func pendingAfter(t *harness.T, plain int64) *pending {
	o := pendingSoon(t, plain, t.NewProducer())
	o.CommitOffset(o.g, o.p, o.value)
	return o
}

// pendingSoon is pendingAfter up to the point where the transaction begins.
func pendingSoon(t *harness.T, plain int64, w *harness.Producer) *pending {
	o := &pending{Producer: w, g: t.NewGroup(), p: t.NewPartition(), before: wire.GroupOffset{Offset: wire.NoOffset}, value: pendingOffset}
	if plain != wire.NoOffset {
		o.g.Commit(o.p, plain)
		o.before = o.g.Offset(o.p, false)
	}
	return o
}

// wantInvisible asserts an answer that was not to wait for a stable offset:
// what the group had before.
func (o *pending) wantInvisible(class harness.Class, got wire.GroupOffset) {
	expected := fmt.Sprintf("OffsetFetch while %d is pending: %s", o.value, o.before)
	switch {
	case got.Is(o.value):
		o.T.ReportAs(harness.Must, o.p, -1, expected, got.String())
	case got.Code != 0: // it gives nothing away, and keeps nobody from asking for stable offsets
		o.T.ExpectAs(harness.Should, false, o.p, -1, expected, got.String())
	default:
		o.T.ExpectAs(class, got == o.before, o.p, -1, expected, got.String())
	}
}

// wantUnstable asserts an answer to who wants stable offsets only. Errors of
// another kind keep a consumer from going on, and no more.
func (o *pending) wantUnstable(got wire.GroupOffset) {
	expected := fmt.Sprintf("OffsetFetch for stable offsets while %d is pending: UNSTABLE_OFFSET_COMMIT, offset -1", o.value)
	class := harness.Should
	if got.Code == 0 {
		class = o.T.Case.Class
	}
	o.T.ExpectAs(class, got.Unstable() && got.Offset == wire.NoOffset, o.p, -1, expected, got.String())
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
	return wantOffset(o.g, o.p, o.before.Offset, want, fmt.Sprintf("%s of a transaction with %d", end, o.value))
}

// wantOffset asserts the offset that a group comes to have after the end of a
// transaction. Until the end has taken effect, the group may have the one that
// it had before, and who asks for stable offsets is told that it is pending.
func wantOffset(g *harness.Group, p model.Partition, before, want int64, after string) bool {
	t := g.T
	var got wire.GroupOffset
	wrong := false
	t.WaitUntil(t.Scale(harness.SettleTimeout), "an offset of "+g.Name, func() bool {
		got = g.Offset(p, true)
		wrong = got.Code == 0 && got.Offset != before && got.Offset != want
		return wrong || got.Is(want)
	})
	expected := fmt.Sprintf("OffsetFetch after %s: %s", after, wire.GroupOffset{Offset: want})
	if wrong || got.Is(want) || got.Code == 0 && t.SupportsRequireStable() {
		return t.Expect(got.Is(want), p, -1, expected, got.String())
	}
	t.ReportAs(t.LivenessClass(), p, -1, fmt.Sprintf("%s, within %v", expected, t.Scale(harness.SettleTimeout)), got.String())
	return false
}

// settledOffset waits until no offset of a partition is pending, and returns
// the group's.
func settledOffset(g *harness.Group, p model.Partition) wire.GroupOffset {
	t := g.T
	var got wire.GroupOffset
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), "a stable offset of "+g.Name, func() bool {
		got = g.Offset(p, true)
		return !got.Unstable()
	}) {
		t.ReportAs(t.LivenessClass(), p, -1, fmt.Sprintf("a stable offset within %v of the end of the transaction", t.Scale(harness.SettleTimeout)), got.String())
		t.Stop(harness.Inconclusive, "the offsets of "+g.Name+" stay unstable")
	}
	return got
}
