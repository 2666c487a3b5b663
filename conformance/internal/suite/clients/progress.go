package clients

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// requiresPosition requires a consumer that reports its position. The scenario can
// verify that only after the consumer has started reading.
var requiresPosition = harness.RequiresConsumer.DescribedAs("a client that reports its position")

// stateTimeout is how long a consumer may take to report a new end offset. Some
// clients refresh it every 5 s.
const stateTimeout = 6 * time.Second

// lagAndEnd runs C-04. It checks each consumer's position, end offset and lag
// three times: at an open transaction, after the commit but before the next
// poll, and after catching up.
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

	lso := t.LSO(p)
	rs := t.OpenReaders(w.Assignment())
	defer rs.Close()
	rs.Each(t, func(r *harness.Reader) {
		r.ReadAll(w)
		wantState(t, r, w.Log, lso)
	})
	t.CheckReaders(w, rs)
	if len(rs) > 0 && !slices.ContainsFunc(rs, reportsState) {
		t.Skip(harness.ReasonNoClient, "")
	}
	open.Commit()
	after := t.ExpectedRecords(p, model.ReadCommitted)
	rs.Each(t, func(r *harness.Reader) {
		wantConsistent(t, r, w.Log, lso, after.End)
		r.ReadAll(after)
		wantState(t, r, after.Log, after.End)
	})
	t.CheckReaders(after, rs)
}

// reportsState reports whether the consumer exposes its position, end offset or lag.
func reportsState(r *harness.Reader) bool {
	return r.State.Position >= 0 || r.State.End >= 0 || r.State.Lag >= 0
}

// wantState asserts the position, end offset and lag of a consumer that has
// caught up, ignoring unreported values. It polls until the values match or the
// wait times out.
func wantState(t *harness.T, r *harness.Reader, l *model.Log, end int64) {
	matches := func() bool {
		position := positionAt(r, l, end)
		return equalOrUnreported(r.State.Position, position) && equalOrUnreported(r.State.End, end) && equalOrUnreported(r.State.Lag, end-position)
	}
	t.WaitUntil(t.Scale(stateTimeout), "the state of "+r.Consumer.Name(), func() bool {
		if r.Failure == "" && !matches() {
			r.Poll(harness.LingerTime)
		}
		return r.Failure != "" || matches()
	})
	if !reportsState(r) {
		t.NoteOnce("client " + r.Consumer.Name() + " does not report its position, end offset or lag")
	}
	want := harness.State{Position: end, End: end}
	t.ExpectConsumer(r.Consumer, matches(), r.Partition, r.State.Position, stateString(want), stateString(r.State))
}

// wantConsistent asserts the state of a consumer that has not been polled since
// the LSO advanced. Its end offset may be stale.
func wantConsistent(t *harness.T, r *harness.Reader, l *model.Log, previousEnd, end int64) {
	t.WaitUntil(t.Scale(harness.LingerTime), "the end offset", func() bool {
		_ = harness.CallConsumer(func() error { r.State = r.Session.State(); return nil }) // the next call reports any failure
		return r.State.End < 0 || r.State.End == end
	})
	s := r.State
	position := positionAt(r, l, previousEnd)
	endOK := s.End < 0 || position <= s.End && s.End <= end
	lagOK := s.Lag < 0 || s.End < 0 || s.Lag == s.End-position
	ok := equalOrUnreported(s.Position, position) && endOK && lagOK
	t.ExpectConsumer(r.Consumer, ok, r.Partition, s.Position,
		fmt.Sprintf("position %d, end offset between the position and %d, and lag equal to their difference", position, end), stateString(s))
}

// positionAt returns the correct position of a consumer that has read up to end. It may be on
// either side of a fence, which it never receives.
func positionAt(r *harness.Reader, l *model.Log, end int64) int64 {
	if at := r.State.Position; 0 <= at && at < l.End && !l.Serves(min(at, end), max(at, end)) {
		return at
	}
	return end
}

// equalOrUnreported reports whether a value equals want or is unreported (negative).
func equalOrUnreported(got, want int64) bool { return got < 0 || got == want }

func stateString(s harness.State) string {
	return fmt.Sprintf("position %d, end %d, lag %d", s.Position, s.End, s.Lag)
}

// Parameters of C-06.
const (
	markersInARow = 40
	liveTxns      = 6
)

// progressWatchdog runs C-06. The consumers must skip a long series of aborted
// transactions and then keep up with new transactions.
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
	for i := range liveTxns {
		w.Write(p, 2)
		w.Finish(i%2 == 0)
		end = t.ExpectedRecords(p, model.ReadCommitted)
		keepUp(t, end, rs)
	}
	checkTailedRecords(t, end, rs)
	markers := len(t.ReadLog(p).Markers(w.ID))
	t.Precondition(markers > 0 && t.HighWatermark(p) > 2*markersInARow, "the log of %s has %d markers", p, markers)
}

// checkTailedRecords checks the records that the consumers returned while tailing the
// log. It skips failed consumers, which keepUp has already reported. No other
// check detects a fault that affects only long-polling fetches.
func checkTailedRecords(t *harness.T, w harness.ExpectedRecords, rs harness.Readers) {
	rs = slices.DeleteFunc(slices.Clone(rs), func(r *harness.Reader) bool { return r.Failure != "" })
	rs.Each(t, func(r *harness.Reader) { r.ReadAll(w) })
	t.CheckReaders(w, rs)
}

// keepUp polls every consumer until it has returned the last expected record and
// its position, if reported, has reached the end offset.
func keepUp(t *harness.T, w harness.ExpectedRecords, rs harness.Readers) {
	healthy := map[*harness.Reader]bool{}
	for _, r := range rs {
		healthy[r] = r.Failure == ""
	}
	rs.Each(t, func(r *harness.Reader) {
		r.PollUntil(harness.StallTimeout, func() bool {
			return r.NextOffset() > w.LastOffset() && (r.State.Position < 0 || r.State.Position >= w.End)
		})
	})
	j := harness.ConsumerCheck{T: t, Expected: w, Readers: rs}
	for _, r := range rs {
		if healthy[r] && r.Failure != "" {
			j.CheckStopped(r)
			j.CheckAnomalies(r)
		}
	}
}
