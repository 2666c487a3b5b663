package clients

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// needTelling is the need of a client that says where it stands. Whether it
// does shows only when it reads.
var needTelling = harness.RequiresConsumer.DescribedAs("a client that tells its position")

// telling is how long a reader may take to hear of an end: some ask every 5 s.
const telling = 6 * time.Second

// lagAndEnd holds what readers say of themselves against the log: when they
// have read to an open transaction, when that has ended and they have not read
// on, and when they have.
func lagAndEnd(t *harness.T) {
	p := t.NewPartition()
	keep, drop, open := t.NewProducer(), t.NewProducer(), t.NewProducer()
	keep.Write(p, 2)
	keep.Commit()
	drop.Write(p, 3)
	drop.Abort()
	open.Write(p, 1)
	t.WriteNonTransactional(p, 1)
	w := t.ExpectedRecords(p, model.ReadCommitted)
	t.Precondition(w.End < w.Log.End && len(w.Log.Transactions) == 3, "the log of %s is %s", p, w.Log)

	rs := t.OpenReaders(w.Assignment())
	defer rs.Close()
	rs.Each(t, func(r *harness.Reader) {
		r.ReadAll(w)
		wantState(t, r, w.End, w.End)
	})
	t.CheckReaders(w, rs)
	if len(rs) > 0 && !slices.ContainsFunc(rs, tells) {
		t.Skip(harness.ReasonNoClient, "")
	}
	open.Commit()
	after := t.ExpectedRecords(p, model.ReadCommitted)
	rs.Each(t, func(r *harness.Reader) {
		wantConsistent(t, r, w.End, after.End)
		r.ReadAll(after)
		wantState(t, r, after.End, after.End)
	})
	t.CheckReaders(after, rs)
}

// tells reports whether the client says where it stands.
func tells(r *harness.Reader) bool {
	return r.State.Position >= 0 || r.State.End >= 0 || r.State.Lag >= 0
}

// wantState asserts what a reader that has read to the end says of itself, as
// far as it says anything. It may take a while to say so, during which it is
// read from.
func wantState(t *harness.T, r *harness.Reader, position, end int64) {
	told := func() bool {
		return agrees(r.State.Position, position) && agrees(r.State.End, end) && agrees(r.State.Lag, end-position)
	}
	for deadline := time.Now().Add(t.Scale(telling)); r.Failure == "" && !told() && time.Now().Before(deadline); {
		r.Poll(harness.LingerTime)
	}
	if !tells(r) {
		t.NoteOnce("client " + r.Consumer.Name() + " does not tell its position, end offset or lag")
	}
	want := harness.ConsumerState{Position: position, End: end, Lag: end - position}
	t.ExpectConsumer(r.Consumer, told(), r.Partition, r.State.Position, stateString(want), stateString(r.State))
}

// wantConsistent asserts what a reader says of itself that could read on and
// was not asked to. It may not have heard of the new end.
func wantConsistent(t *harness.T, r *harness.Reader, position, end int64) {
	t.WaitUntil(t.Scale(harness.LingerTime), "the end offset", func() bool {
		_ = harness.CallConsumer(func() error { r.State = r.Session.State(); return nil }) // the next call tells
		return r.State.End < 0 || r.State.End == end
	})
	s := r.State
	ok := agrees(s.Position, position) && (s.End < 0 || position <= s.End && s.End <= end) &&
		(s.Lag < 0 || s.End < 0 || s.Lag == s.End-position)
	t.ExpectConsumer(r.Consumer, ok, r.Partition, s.Position,
		fmt.Sprintf("position %d, end from there up to %d, and the lag between them", position, end), stateString(s))
}

// agrees compares something that a reader may not tell.
func agrees(told, want int64) bool { return told < 0 || told == want }

func stateString(s harness.ConsumerState) string {
	return fmt.Sprintf("position %d, end %d, lag %d", s.Position, s.End, s.Lag)
}

// Sizes of what the watchdog watches.
const (
	markersInARow = 40
	livePieces    = 6
)

// progressWatchdog lets readers pass a long stretch that holds nothing for
// them, and then follow transactions as they end.
func progressWatchdog(t *harness.T) {
	p := t.NewPartition()
	t.WriteNonTransactional(p, 1)
	w := t.NewProducer()
	for range markersInARow {
		w.Write(p, 1)
		w.Abort()
	}
	t.WriteNonTransactional(p, 1)
	begin := t.ExpectedRecords(p, model.ReadCommitted)
	rs := t.OpenReaders(begin.Assignment())
	defer rs.Close()
	keepUp(t, begin, rs)
	end := begin
	for i := range livePieces {
		w.Write(p, 2)
		w.Finish(i%2 == 0)
		end = t.ExpectedRecords(p, model.ReadCommitted)
		keepUp(t, end, rs)
	}
	judgeProgress(t, end, rs)
	markers := len(t.ReadLog(p).Markers(w.ID))
	t.Precondition(markers > 0 && t.HighWatermark(p) > 2*markersInARow, "the log of %s has %d markers", p, markers)
}

// judgeProgress judges what readers handed out on the way, all but those that
// did not get to the end, which was judged. What only a fetch that waits is
// answered wrongly shows nowhere else.
func judgeProgress(t *harness.T, w harness.ExpectedRecords, rs harness.Readers) {
	rs = slices.DeleteFunc(slices.Clone(rs), func(r *harness.Reader) bool { return r.Failure != "" })
	rs.Each(t, func(r *harness.Reader) { r.ReadAll(w) })
	t.CheckReaders(w, rs)
}

// keepUp reads on with all readers until each is at the end: by the position
// that it tells, else by what it handed out.
func keepUp(t *harness.T, w harness.ExpectedRecords, rs harness.Readers) {
	well := map[*harness.Reader]bool{}
	for _, r := range rs {
		well[r] = r.Failure == ""
	}
	rs.Each(t, func(r *harness.Reader) {
		r.PollUntil(harness.StallTimeout, func() bool {
			return r.NextOffset() > w.LastOffset() && (r.State.Position < 0 || r.State.Position >= w.End)
		})
	})
	j := harness.ConsumerCheck{T: t, Expected: w, Readers: rs}
	for _, r := range rs {
		if well[r] && r.Failure != "" {
			j.CheckStopped(r)
			j.CheckAnomalies(r)
		}
	}
}
