package conformance

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

func pendingInvisible(t *T) {
	o := t.pendingAfter(plainOffset)
	loose := o.g.Offset(o.p, false)
	var stable GroupOffset
	if t.SupportsRequireStable() {
		stable = o.g.Offset(o.p, true)
	} else {
		t.Notef("the cluster cannot be asked for stable offsets only: it has no OffsetFetch v%d", RequireStableVersion)
	}
	t.Precondition(o.before.Is(plainOffset), "the group's offset was read back as %s", o.before)
	t.Precondition(o.WithinTxnTimeout(), "the transaction's timeout of %v was over", o.TxnTimeout)
	o.wantInvisible(Must, loose)
	if t.SupportsRequireStable() {
		o.wantUnstable(stable)
	}
	o.EndTxn(false)
}

func firstPending(t *T) {
	o := t.pendingAfter(NoOffset)
	loose, stable := o.g.Offset(o.p, false), o.g.Offset(o.p, true)
	o.wantInvisible(Should, loose)
	o.wantUnstable(stable)
	o.finish(false)
}

func otherStable(t *T) {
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

func pendingTimesOut(t *T) {
	o := t.pendingBriefly(t.Scale(ShortTxnTimeout))
	if o == nil {
		return
	}
	var got GroupOffset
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
	t.ExpectAs(Must, got.Is(plainOffset), o.p, -1, fmt.Sprintf("OffsetFetch after the timeout of a transaction with %d: offset %d", o.value, plainOffset), got.String())
}

// pendingBriefly makes an offset pending in a transaction with a timeout, or a
// longer one where a machine is too slow to see it so before the timeout is
// over; nil if the cluster does not show it, which leaves the script without
// its witness.
func (t *T) pendingBriefly(timeout time.Duration) *pending {
	for ; ; timeout *= 4 {
		o := t.pendingSoon(plainOffset, t.NewProducerWithID(t.NewTransactionalID(), timeout))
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

func offsetsByEnd(t *T) {
	for _, commit := range []bool{true, false} {
		o := t.pendingAfter(plainOffset)
		t.Precondition(o.before.Is(plainOffset), "the group's offset was read back as %s", o.before)
		o.finish(commit)
	}
}

// firstOffset is the first one of the groups of O-09.
const firstOffset int64 = 7

func firstOffsets(t *T) {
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
		o := t.pendingSoon(NoOffset, w)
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
	o.before = GroupOffset{Offset: o.value}
	o.value++
	o.CommitOffset(o.g, o.p, o.value)
	o.finish(true)
}

// Offsets of O-06.
const (
	orderPending int64 = 50
	orderPlain   int64 = 60
)

func plainAfterPending(t *T) {
	g, p, w := t.NewGroup(), t.NewPartition(), t.NewProducer()
	w.CommitOffset(g, p, orderPending)
	g.Commit(p, orderPlain)
	open := w.WithinTxnTimeout()
	w.EndTxn(true)
	got := g.settledOffset(p)
	t.Precondition(open, "the transaction's timeout of %v was over before its end", w.TxnTimeout)
	if !t.ExpectAs(Must, got.Is(orderPending) || got.Is(orderPlain), p, -1,
		fmt.Sprintf("OffsetFetch after %d was pending, %d committed outside, and the transaction committed: one of them", orderPending, orderPlain), got.String()) {
		return
	}
	for range 3 {
		for _, stable := range []bool{true, false} {
			again, class := g.Offset(p, stable), Must
			if again.Code != 0 {
				class = Should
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

func staleMembers(t *T) {
	p, g, w := t.NewPartition(), t.NewGroup(), t.NewProducer()
	const instance = "a"
	m := g.JoinStatic(instance, p)
	defer func() { m.Leave() }()
	right := w.TryCommitOffset(g, p, pendingOffset, m)
	if !right.OK() {
		right.Stop(t, "TxnOffsetCommit of a member of "+g.Name)
	}
	t.Precondition(true, "")
	refused := func(what string, by *Member) {
		t.WantRejected(p, "TxnOffsetCommit of "+what, w.TryCommitOffset(g, p, pendingOffset+1, by), staleMember)
	}
	refused("another generation", &Member{g, m.ID, m.Generation + 1, m.InstanceID})
	refused("a member that the group does not have", &Member{g, "nobody", m.Generation, nil})
	old := m
	m = g.JoinStatic(instance, p)
	if old.ID == m.ID {
		t.Notef("a static member that joins anew keeps its member ID")
	} else {
		refused("a member that was replaced", old)
	}
	w.EndTxn(false)
}
