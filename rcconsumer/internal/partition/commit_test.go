package partition

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

const noCommit = -1

// newMember returns a partition of a group whose commit is 10.
func newMember(t *testing.T, cfg Config) *fixture {
	cfg.InGroup = true
	cfg.ResetPolicy = kgoopt.Offset{At: kgoopt.AtEnd}
	f := newFixture(t, cfg, kgoopt.Offset{At: kgoopt.AwaitGroup})
	require.True(t, f.p.Initialize(exactly(10), GroupCommit{At: at(10)}, false))
	return f
}

func (f *fixture) selected(s Selection) int64 {
	if c, ok := f.p.SelectCommit(s); ok {
		return c.At.Offset
	}
	return noCommit
}

func TestSelectCommit(t *testing.T) {
	type want struct{ returned, processed, markedOrTrailing, trailing, idleTransaction int64 }
	const no = noCommit
	fetch := func(f *fixture) { f.fetch(data(10, 11), aborted(12, 14), data(15, 16)) }
	for name, test := range map[string]struct {
		recordsOnly bool
		then        func(*fixture)
		want        want
	}{
		"buffered records":     {false, fetch, want{no, no, no, no, no}},
		"a poll":               {false, func(f *fixture) { fetch(f); f.take(1) }, want{11, no, no, no, no}},
		"two polls":            {false, func(f *fixture) { fetch(f); f.take(1); f.take(1) }, want{15, 11, no, no, no}},
		"without the markers":  {true, func(f *fixture) { fetch(f); f.take(1); f.take(1) }, want{12, 11, no, no, no}},
		"a mark":               {false, func(f *fixture) { fetch(f); f.p.MarkRecord(f.take(4)[0]) }, want{17, no, 11, no, no}},
		"one before a marker":  {false, func(f *fixture) { fetch(f); f.p.MarkRecord(f.take(4)[1]) }, want{17, no, 15, no, no}},
		"only aborted data":    {false, func(f *fixture) { f.fetch(aborted(10, 14)) }, want{15, 15, 15, 15, 15}},
		"which must not count": {true, func(f *fixture) { f.fetch(aborted(10, 14)) }, want{no, no, no, no, no}},
		"a seek back":          {false, func(f *fixture) { f.p.Seek(at(3)) }, want{3, 3, 3, no, no}},
		"a reset over readable records": {false, func(f *fixture) {
			f.fail(kerr.OffsetOutOfRange)
			f.list(50, 100, 100)
		}, want{100, no, no, no, no}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newMember(t, Config{CommitRecordsOnly: test.recordsOnly})
			test.then(f)
			require.Equal(t, test.want, want{
				f.selected(SelectReturned), f.selected(SelectProcessed), f.selected(SelectMarkedOrTrailing),
				f.selected(SelectTrailing), f.selected(SelectIdleTransaction),
			})
			require.EqualValues(t, 10, f.selected(SelectCommitted))
		})
	}
}

func TestCommitForRecordPassesTheMarkersAfterIt(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(data(10, 11), aborted(12, 14), data(15, 16))
	for i, r := range f.take(3) {
		c, err := f.p.CommitForRecord(r)
		require.NoError(t, err)
		require.Equal(t, []int64{11, 15, 16}[i], c.At.Offset)
	}
	require.EqualValues(t, 12, f.p.CommitFor(at(12)).At.Offset, "an explicit offset stays")
}

func TestStartAtTheEndIsCommittedOnce(t *testing.T) {
	f := newFixture(t, Config{InGroup: true, CommitsStart: true}, kgoopt.Offset{At: kgoopt.AwaitGroup})
	f.p.Initialize(kgoopt.Offset{At: kgoopt.AtEnd}, GroupCommit{At: committrack.NoOffset}, false)
	f.list(0, 20, 25)
	require.True(t, f.events[len(f.events)-1].CommitStart)
	c, ok := f.p.SelectCommit(SelectStart)
	require.True(t, ok)
	require.EqualValues(t, 20, c.At.Offset)
	f.p.RecordCommit(c, c.At, nil)
	require.EqualValues(t, noCommit, f.selected(SelectStart))
}

func TestIdleTransactionCommitsTheStartButNoReturnedRecord(t *testing.T) {
	f := newFixture(t, Config{InGroup: true, CommitsStart: true}, kgoopt.Offset{At: kgoopt.AwaitGroup})
	f.p.Initialize(kgoopt.Offset{At: kgoopt.AtEnd}, GroupCommit{At: committrack.NoOffset}, false)
	f.list(0, 20, 20)
	f.fetch(data(20, 22))
	f.take(2)
	require.EqualValues(t, 20, f.selected(SelectIdleTransaction))
	require.EqualValues(t, 22, f.selected(SelectTransaction))
}

func TestMetadataIsKeptOnlyByACommitThatPassesNoRecord(t *testing.T) {
	f := newFixture(t, Config{InGroup: true}, kgoopt.Offset{At: kgoopt.AwaitGroup})
	f.p.Initialize(exactly(10), NewGroupCommit(at(10), new("theirs")), false)
	f.fetch(aborted(10, 14), data(15, 16))
	f.take(1)
	for offset, want := range map[int64]*string{9: nil, 10: new("theirs"), 15: new("theirs"), 16: nil} {
		require.Equal(t, want, f.p.MetadataToKeep(offset), offset)
	}

	f = newFixture(t, Config{InGroup: true}, kgoopt.Offset{At: kgoopt.AwaitGroup})
	f.p.Initialize(exactly(0), GroupCommit{At: committrack.NoOffset}, false)
	f.fetch(aborted(0, 4))
	require.Nil(t, f.p.MetadataToKeep(5), "the group has no commit")
}

func TestOwnerLearnsOfUncommittedRecordsAtARevocation(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(data(10, 11))
	f.take(1)
	f.p.Revoke(false)
	c, _ := f.p.SelectCommit(SelectReturned)
	require.Equal(t, SendCommit, f.p.CheckCommit(c, false))
	f.p.Close()
	require.Equal(t, RejectCommit, f.p.CheckCommit(c, false))
	require.Equal(t, []bool{true}, f.revoking)
}

func TestGroupsCommitCoversNoLaterMetadataAtItsOffset(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(data(10, 11))
	r := f.take(1)[0]
	r.Context = kgo.PreCommitFnContext(t.Context(), func(*kmsg.OffsetCommitRequest) error { return nil })
	for range 2 {
		f.p.MarkRecord(r)
		marked, _ := f.p.SelectCommit(SelectMarked)
		before, _ := f.p.SelectCommit(SelectCommitted)
		f.p.RecordCommit(marked, marked.At, nil)
		after, _ := f.p.SelectCommit(SelectCommitted)
		require.False(t, before.Covers(marked))
		require.True(t, after.Covers(marked))
	}
}

func TestCommitIsOptionalIfItAcknowledgesNothing(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(aborted(10, 14), data(15, 16))
	for _, optional := range []bool{true, false} {
		for _, s := range []Selection{SelectReturned, SelectTransaction} {
			c, _ := f.p.SelectCommit(s)
			require.Equal(t, []bool{optional, true, false}, []bool{c.Optional, c.Derived, c.Exact})
		}
		c := f.p.CommitFor(at(f.position()))
		require.Equal(t, []bool{optional, false, true}, []bool{c.Optional, c.Derived, c.Exact})
		f.take(1)
	}
	require.False(t, f.p.CommitFor(at(10)).Optional, "the application repeats the group's offset")
}

func TestCommitRecordsOnlyPassesNothingElse(t *testing.T) {
	f := newMember(t, Config{CommitRecordsOnly: true})
	f.fetch(data(10, 10), aborted(11, 14), data(15, 15))
	c, _ := f.p.CommitForRecord(f.take(2)[0])
	require.EqualValues(t, 11, c.At.Offset)

	f = newMember(t, Config{CommitRecordsOnly: true})
	f.fail(kerr.OffsetOutOfRange)
	f.list(50, 50, 50)
	require.EqualValues(t, noCommit, f.selected(SelectReturned))
}

func TestSelectResetNeedsAReset(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(aborted(10, 14))
	require.EqualValues(t, noCommit, f.selected(SelectReset))
	f.fail(kerr.OffsetOutOfRange)
	f.list(50, 50, 50)
	require.EqualValues(t, 50, f.selected(SelectReset))
}

func TestFirstCommitOverAbortedDataNeedsCommitStart(t *testing.T) {
	for commitsStart, want := range map[bool]int64{false: noCommit, true: 5} {
		f := newAssignment(t, Config{CommitsStart: commitsStart})
		f.p.Initialize(exactly(0), GroupCommit{At: committrack.NoOffset}, false)
		f.fetch(aborted(0, 4), data(5, 6))
		require.Equal(t, want, f.selected(SelectTrailing))
		f.take(1)
		require.EqualValues(t, noCommit, f.selected(SelectTrailing))
	}
}

func TestOnlyAMovingStartWithoutACommitIsCommitted(t *testing.T) {
	for name, test := range map[string]struct{ start, committed int64 }{"the log start": {kgoopt.AtStart, -1}, "a commit": {kgoopt.AtEnd, 0}} {
		f := newAssignment(t, Config{CommitsStart: true})
		f.p.Initialize(kgoopt.Offset{At: test.start}, GroupCommit{At: at(test.committed)}, false)
		require.Equal(t, Events{Moved: true, FetchNow: true}, f.eventsOf(func() { f.list(5, 9, 9) }), name)
		require.EqualValues(t, noCommit, f.selected(SelectStart), name)
	}
}

func TestOffset0IsACommit(t *testing.T) {
	f := newAssignment(t, Config{})
	f.p.Initialize(exactly(0), NewGroupCommit(at(0), new("theirs")), false)
	require.Zero(t, f.selected(SelectCommitted))
	require.Equal(t, new("theirs"), f.p.MetadataToKeep(0))
}

func TestMarkOffsetNeedsACommitOrProgress(t *testing.T) {
	f := newAssignment(t, Config{})
	f.p.Initialize(exactly(0), GroupCommit{At: committrack.NoOffset}, false)
	f.fetch(data(0, 1))
	for _, want := range []int64{noCommit, 7} {
		require.True(t, f.p.MarkOffset(at(7)))
		require.Equal(t, want, f.selected(SelectMarked))
		f.take(1)
	}
}

func annotated(t *testing.T, r *kgo.Record) *kgo.Record {
	withContext := *r
	withContext.Context = kgo.PreCommitFnContext(t.Context(), func(*kmsg.OffsetCommitRequest) error { return nil })
	return &withContext
}

func TestMarkSetsMetadataUntil(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*fixture, *kgo.Record)
		want bool
	}{
		"nothing follows":         {func(*fixture, *kgo.Record) {}, true},
		"a mark without it":       {func(f *fixture, r *kgo.Record) { f.p.MarkRecord(r) }, false},
		"one of a foreign copy":   {func(f *fixture, r *kgo.Record) { f.p.MarkRecord(&kgo.Record{Topic: "t", Offset: r.Offset}) }, true},
		"one beyond the position": {func(f *fixture, r *kgo.Record) { f.p.MarkRecord(&kgo.Record{Topic: r.Topic, Offset: 11}) }, true},
		"a seek":                  {func(f *fixture, _ *kgo.Record) { f.p.Seek(at(3)) }, false},
	} {
		f := newMember(t, Config{})
		f.fetch(data(10, 11))
		r := f.take(1)[0]
		f.p.MarkRecord(annotated(t, r))
		test.then(f, r)
		require.Equal(t, test.want, f.commit(SelectMarked).Annotate != nil, name)
		require.EqualValues(t, noCommit, f.selected(SelectMarked), name)
	}
}

func TestCheckCommit(t *testing.T) {
	seek := func(f *fixture, _ *Commit) { f.p.Seek(at(3)) }
	overtake := func(f *fixture, _ *Commit) { f.take(1); f.commit(SelectReturned) }
	for name, test := range map[string]struct {
		then func(*fixture, *Commit)
		auto bool
		want CommitAction
	}{
		"an auto-commit":             {func(*fixture, *Commit) {}, true, SendCommit},
		"one before a seek":          {seek, true, SkipCommit},
		"a manual one before it":     {seek, false, SendCommit},
		"a higher offset came first": {overtake, false, SkipCommit},
		"an explicit offset":         {func(f *fixture, c *Commit) { overtake(f, c); c.Exact = true }, false, SendCommit},
		"a repeat":                   {func(f *fixture, _ *Commit) { f.commit(SelectMarked) }, false, SendCommit},
		"newer metadata came first": {func(f *fixture, _ *Commit) {
			f.p.MarkRecord(annotated(t, &kgo.Record{Topic: f.p.group.recordTopic, Offset: 10}))
			f.commit(SelectMarked)
		}, false, SkipCommit},
	} {
		f := newMember(t, Config{})
		f.fetch(data(10, 11))
		f.p.MarkRecord(annotated(t, f.take(1)[0]))
		c, _ := f.p.SelectCommit(SelectMarked)
		test.then(f, &c)
		require.Equal(t, test.want, f.p.CheckCommit(c, test.auto), name)
	}
}

func TestCommitAfterABackwardReset(t *testing.T) {
	resetTo := func(f *fixture, end int64) {
		f.fail(kerr.OffsetOutOfRange)
		f.list(0, end, end)
		_, _ = f.poll(1) // takes the *kgo.ErrDataLoss, if there is one
	}
	read := func(f *fixture, first, last int64) { f.fetch(data(first, last)); f.take(int(last - first + 1)) }
	for name, test := range map[string]struct {
		inSession bool
		then      func(*fixture)
		want      int64
	}{
		"below the commit":      {false, func(f *fixture) { read(f, 10, 19); resetTo(f, 5) }, 5},
		"above it":              {false, func(f *fixture) { read(f, 10, 19); resetTo(f, 15) }, noCommit},
		"twice":                 {false, func(f *fixture) { resetTo(f, 2); read(f, 2, 8); resetTo(f, 5) }, 2},
		"after a seek back":     {false, func(f *fixture) { f.p.Seek(at(2)); read(f, 2, 8); resetTo(f, 5) }, 2},
		"the same in a session": {true, func(f *fixture) { f.p.Seek(at(2)); read(f, 2, 8); resetTo(f, 5) }, 5},
		"before a seek":         {false, func(f *fixture) { resetTo(f, 5); f.p.Seek(at(2)) }, noCommit},
		"before a later commit": {false, func(f *fixture) { resetTo(f, 5); f.p.RecordCommit(f.p.CommitFor(at(7)), at(7), nil) }, noCommit},
		"below a commit in flight": {false, func(f *fixture) {
			read(f, 10, 19)
			inFlight := f.p.CommitFor(at(20))
			resetTo(f, 15)
			require.True(t, f.eventsOf(func() { f.p.RecordCommit(inFlight, at(20), nil) }).CommitStart)
		}, 15},
	} {
		t.Run(name, func(t *testing.T) {
			f := newMember(t, Config{CommitsStart: true, InSession: test.inSession})
			test.then(f)
			require.Equal(t, test.want, f.selected(SelectStart))
		})
	}
	t.Run("after an adjusted start", func(t *testing.T) {
		f := newFixture(t, Config{InGroup: true, CommitsStart: true, ResetPolicy: kgoopt.Offset{At: kgoopt.AtEnd}}, kgoopt.Offset{At: kgoopt.AwaitGroup})
		f.p.Initialize(exactly(2), GroupCommit{At: at(10)}, false)
		read(f, 2, 8)
		resetTo(f, 5)
		require.EqualValues(t, 2, f.selected(SelectStart))
	})
	t.Run("over the commit of a deleted topic", func(t *testing.T) {
		f := newFixture(t, Config{InGroup: true, CommitsStart: true}, kgoopt.Offset{At: kgoopt.AwaitGroup})
		f.p.Initialize(kgoopt.Offset{At: kgoopt.AtStart}, GroupCommit{At: committrack.NoOffset, Needed: true}, true)
		f.list(0, 0, 0)
		require.Zero(t, f.selected(SelectStart))
	})
}

func TestNewMetadataIsCommittedUnlessItWouldRewind(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(data(10, 12))
	polled := f.take(2)
	f.commit(SelectReturned)
	f.p.MarkRecord(annotated(t, polled[0]))
	require.EqualValues(t, noCommit, f.selected(SelectMarked))
	f.p.MarkRecord(annotated(t, polled[1]))
	require.EqualValues(t, 12, f.selected(SelectMarked))
}
