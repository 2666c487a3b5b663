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
	o := newPendingCommit(t, plainOffset)
	unguarded := o.g.Offset(o.p, false)
	var stable wire.GroupOffset
	if t.SupportsRequireStable() {
		stable = o.g.Offset(o.p, true)
	} else {
		t.Notef("stable offsets cannot be requested: the cluster does not support OffsetFetch v%d", harness.RequireStableVersion)
	}
	t.Precondition(o.before.Is(plainOffset), "the group's offset was read back as %s", o.before)
	t.Precondition(o.WithinTxnTimeout(), "the transaction timeout of %v expired", o.TxnTimeout)
	o.wantInvisible(harness.Must, unguarded)
	if t.SupportsRequireStable() {
		o.wantUnstable(stable)
	}
	o.EndTxn(false)
}

func firstPending(t *harness.T) {
	o := newPendingCommit(t, wire.NoOffset)
	unguarded, stable := o.g.Offset(o.p, false), o.g.Offset(o.p, true)
	o.wantInvisible(harness.Should, unguarded)
	o.wantUnstable(stable)
	o.finish(false)
}

func otherStable(t *harness.T) {
	ps := t.NewPartitions(2)
	g := t.NewGroup()
	w := t.NewProducer()
	g.Commit(ps[0], plainOffset)
	g.Commit(ps[1], plainOffset+1)
	w.CommitOffset(g, ps[0], pendingOffset)
	got := g.Offsets(true, ps...)
	t.Precondition(got[0].Unstable(), "OffsetFetch returned %s for the partition with the pending offset", got[0])
	t.Expect(got[1].Is(plainOffset+1), ps[1], -1,
		fmt.Sprintf("OffsetFetch for stable offsets while another partition's offset is pending: offset %d", plainOffset+1), got[1].String())
	w.EndTxn(false)
}

func pendingTimesOut(t *harness.T) {
	o := pendingWithTimeout(t, t.Scale(harness.ShortTxnTimeout))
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
	t.Precondition(age >= o.TxnTimeout, "the offset became stable %v after the transaction began (timeout %v)", age, o.TxnTimeout)
	t.Notef("the offset became stable %v after the transaction began (timeout %v)", age.Round(100*time.Millisecond), o.TxnTimeout)
	t.ExpectAs(harness.Must, got.Is(plainOffset), o.p, -1, fmt.Sprintf("OffsetFetch after a transaction with offset %d timed out: offset %d", o.value, plainOffset), got.String())
}

// pendingWithTimeout creates a pending offset in a transaction with the given
// timeout. If the timeout expires before the offset is observed, it retries with
// a longer one. If the cluster does not report the offset as pending, it fails
// the precondition and returns nil.
func pendingWithTimeout(t *harness.T, timeout time.Duration) *pendingCommit {
	for ; ; timeout *= 4 {
		o := preparePendingCommit(t, plainOffset, t.NewProducerWithID(t.NewTransactionalID(), timeout))
		if r := o.TryCommitOffset(o.g, o.p, o.value, nil); !r.OK() {
			o.RequireTimedOut("TxnOffsetCommit", r)
			continue
		}
		seen := o.g.Offset(o.p, true)
		if seen.Unstable() {
			t.PreconditionMet()
			return o
		}
		if time.Since(o.TxnStart) < o.TxnTimeout {
			t.Precondition(false, "the offset was not pending before the timeout: %s", seen)
			return nil
		}
	}
}

func offsetsAfterEndTxn(t *harness.T) {
	for _, commit := range []bool{true, false} {
		o := newPendingCommit(t, plainOffset)
		t.Precondition(o.before.Is(plainOffset), "the group's offset was read back as %s", o.before)
		o.finish(commit)
	}
}

// firstOffset is the first offset that each group in O-09 commits.
const firstOffset int64 = 7

func firstOffsets(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	other := t.NewProducer()
	for i, setup := range []func(){
		func() {},
		func() { w.Write(p, 1) }, // with a record, as in a read-process-write loop
		func() { // another producer's transaction is open in the same partition
			other.Write(p, 1)
			w.Write(p, 1)
		},
		func() { // the other transaction ends during this one
			w.Write(p, 1)
			other.EndTxn(true)
		},
	} {
		o := preparePendingCommit(t, wire.NoOffset, w)
		o.value = firstOffset
		setup()
		o.CommitOffset(o.g, o.p, o.value)
		if !o.finish(true) {
			return
		}
		if i == 0 {
			o.next() // check the remaining groups even if this fails
		}
	}
}

// next commits the following offset for the same group in a new transaction.
func (o *pendingCommit) next() {
	o.before = wire.GroupOffset{Offset: o.value}
	o.value++
	o.CommitOffset(o.g, o.p, o.value)
	o.finish(true)
}

// Offsets committed by O-06.
const (
	orderPending int64 = 50
	orderPlain   int64 = 60
)

func plainAfterPending(t *harness.T) {
	g := t.NewGroup()
	p := t.NewPartition()
	w := t.NewProducer()
	w.CommitOffset(g, p, orderPending)
	g.Commit(p, orderPlain)
	open := w.WithinTxnTimeout()
	w.EndTxn(true)
	got := waitStableOffset(g, p)
	t.Precondition(open, "the transaction timeout of %v expired before EndTxn", w.TxnTimeout)
	if !t.ExpectAs(harness.Must, got.Is(orderPending) || got.Is(orderPlain), p, -1,
		fmt.Sprintf("OffsetFetch after TxnOffsetCommit of %d, OffsetCommit of %d and EndTxn(commit): either offset", orderPending, orderPlain), got.String()) {
		return
	}
	for range 3 {
		for _, stable := range []bool{true, false} {
			again := g.Offset(p, stable)
			class := harness.Must
			if again.Code != 0 {
				class = harness.Should
			}
			t.ExpectAs(class, again == got, p, -1, fmt.Sprintf("repeated OffsetFetch: %s", got), again.String())
		}
	}
	t.Notef("after TxnOffsetCommit, OffsetCommit and EndTxn(commit), the group keeps %s", describeOffset(got.Offset))
}

func describeOffset(offset int64) string {
	if offset == orderPlain {
		return "the non-transactional offset"
	}
	return "the transactional offset"
}

// staleMemberErrors lists the errors that a cluster may return for TxnOffsetCommit
// from a stale or unknown member.
var staleMemberErrors = []*kerr.Error{kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.FencedInstanceID}

func staleMembers(t *harness.T) {
	p := t.NewPartition()
	g := t.NewGroup()
	w := t.NewProducer()
	const instance = "a"
	m := g.JoinStatic(instance, p)
	defer func() { m.Leave() }()
	valid := w.TryCommitOffset(g, p, pendingOffset, m)
	if !valid.OK() {
		valid.Stop(t, "TxnOffsetCommit from a member of "+g.Name)
	}
	t.PreconditionMet()
	wantRejected := func(what string, by *harness.Member) {
		t.WantRejected(p, "TxnOffsetCommit from "+what, w.TryCommitOffset(g, p, pendingOffset+1, by), staleMemberErrors)
	}
	wantRejected("another generation", &harness.Member{Group: g, ID: m.ID, Generation: m.Generation + 1, InstanceID: m.InstanceID})
	wantRejected("an unknown member", &harness.Member{Group: g, ID: "nobody", Generation: m.Generation, InstanceID: nil})
	old := m
	m = g.JoinStatic(instance, p)
	if old.ID == m.ID {
		t.Notef("a static member keeps its member ID when it rejoins")
	} else {
		wantRejected("a replaced member", old)
	}
	w.EndTxn(false)
}

// pendingCommit is a group offset sent in a transaction that is still open.
type pendingCommit struct {
	*harness.Producer
	g      *harness.Group
	p      model.Partition
	before wire.GroupOffset // the group's offset before the transaction
	value  int64
}

// The non-transactional and transactional offsets that the scenarios commit.
const (
	plainOffset   int64 = 42
	pendingOffset int64 = 77
)

// newPendingCommit creates a group with the given committed offset (NoOffset for
// none), then sends pendingOffset in a transaction that it leaves open.
func newPendingCommit(t *harness.T, plain int64) *pendingCommit {
	o := preparePendingCommit(t, plain, t.NewProducer())
	o.CommitOffset(o.g, o.p, o.value)
	return o
}

// preparePendingCommit is like newPendingCommit but does not start the transaction.
func preparePendingCommit(t *harness.T, plain int64, w *harness.Producer) *pendingCommit {
	o := &pendingCommit{Producer: w, g: t.NewGroup(), p: t.NewPartition(), before: wire.GroupOffset{Offset: wire.NoOffset}, value: pendingOffset}
	if plain != wire.NoOffset {
		o.g.Commit(o.p, plain)
		o.before = o.g.Offset(o.p, false)
	}
	return o
}

// wantInvisible asserts that an OffsetFetch without RequireStable returned the
// group's previous offset.
func (o *pendingCommit) wantInvisible(class harness.Class, got wire.GroupOffset) {
	expected := fmt.Sprintf("OffsetFetch while %d is pending: %s", o.value, o.before)
	switch {
	case got.Is(o.value):
		o.T.ReportAs(harness.Must, o.p, -1, expected, got.String())
	case got.Code != 0: // an error neither leaks the pending offset nor prevents a RequireStable fetch
		o.T.ExpectAs(harness.Should, false, o.p, -1, expected, got.String())
	default:
		o.T.ExpectAs(class, got == o.before, o.p, -1, expected, got.String())
	}
}

// wantUnstable asserts that an OffsetFetch with RequireStable returned
// UNSTABLE_OFFSET_COMMIT. Any other error only blocks the consumer, so it is a
// SHOULD violation.
func (o *pendingCommit) wantUnstable(got wire.GroupOffset) {
	expected := fmt.Sprintf("OffsetFetch for stable offsets while %d is pending: UNSTABLE_OFFSET_COMMIT, offset -1", o.value)
	class := harness.Should
	if got.Code == 0 {
		class = o.T.Case.Class
	}
	o.T.ExpectAs(class, got.Unstable() && got.Offset == wire.NoOffset, o.p, -1, expected, got.String())
}

// finish ends the transaction and checks the group's resulting offset.
func (o *pendingCommit) finish(commit bool) bool {
	want, end := o.before.Offset, "an abort"
	if commit {
		want = o.value
		end = "a commit"
	}
	open := o.WithinTxnTimeout()
	o.EndTxn(commit)
	o.T.Precondition(open, "the transaction timeout of %v expired before EndTxn", o.TxnTimeout)
	return wantOffset(o.g, o.p, o.before.Offset, want, fmt.Sprintf("%s of a transaction with offset %d", end, o.value))
}

// wantOffset asserts that the group's offset becomes want after a transaction
// ends. Until EndTxn takes effect, OffsetFetch may return the previous offset or
// UNSTABLE_OFFSET_COMMIT.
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
	settled := wrong || got.Is(want)
	if settled || got.Code == 0 && t.SupportsRequireStable() {
		return t.Expect(got.Is(want), p, -1, expected, got.String())
	}
	t.ReportAs(t.LivenessClass(), p, -1, fmt.Sprintf("%s, within %v", expected, t.Scale(harness.SettleTimeout)), got.String())
	return false
}

// waitStableOffset waits until the group has no pending offset for p, then returns
// its committed offset.
func waitStableOffset(g *harness.Group, p model.Partition) wire.GroupOffset {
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
