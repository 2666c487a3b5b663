package committrack

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testseed"
)

func offset(o int64) kgo.EpochOffset { return kgo.EpochOffset{Epoch: -1, Offset: o} }

// trackerAt returns a tracker that starts at an offset.
func trackerAt(at int64) *Tracker {
	tr := New(NoOffset)
	tr.Start(offset(at))
	return &tr
}

func TestExtendStopsAtNextRecord(t *testing.T) {
	tr := trackerAt(0)
	tr.AddReturned(0, 2, 4, -1)
	tr.AddReturned(5, 6, 4, 4) // 3 and 4 are markers
	next := kgo.EpochOffset{Epoch: 5, Offset: 9}
	for _, test := range []struct {
		name string
		at   int64
		want kgo.EpochOffset
	}{
		{"a record follows", 1, offset(1)},
		{"markers follow, then a record", 3, kgo.EpochOffset{Epoch: 4, Offset: 5}},
		{"between markers", 4, kgo.EpochOffset{Epoch: 4, Offset: 5}},
		{"at the last record", 6, offset(6)},
		{"after the last record", 7, next},
		{"ahead of the position", 12, offset(12)},
	} {
		require.Equal(t, test.want, tr.Extend(offset(test.at), next), test.name)
	}
}

func TestMarks(t *testing.T) {
	tr := trackerAt(10)
	tr.SetMark(offset(12), 10)
	require.False(t, tr.marked, "a record that was not returned cannot be marked")
	require.False(t, tr.CanMark(10))
	tr.AddReturned(10, 19, 1, -1)
	require.True(t, tr.CanMark(20), "the position has advanced")
	tr.SetMark(offset(15), 20)
	tr.SetMark(offset(13), 20)
	require.EqualValues(t, 15, tr.mark.Offset, "a mark must not move backward")
	tr.SetMark(offset(21), 20)
	require.EqualValues(t, 15, tr.mark.Offset, "a mark must not exceed the position")
	tr.Move(offset(5), true)
	tr.SetMark(offset(20), 5)
	require.EqualValues(t, 5, tr.mark.Offset, "a seek invalidates marks of earlier records")
	require.True(t, tr.NeedsCommit(tr.mark), "the seek target needs a commit")
}

func TestCommitRewindsOnlyAfterMove(t *testing.T) {
	tr := trackerAt(0)
	require.False(t, tr.NeedsCommit(offset(0)), "the start offset needs no commit")
	tr.AddReturned(0, 9, 1, -1)
	require.True(t, tr.NeedsCommit(offset(10)))
	tr.RecordCommit(offset(10), 0)
	require.False(t, tr.NeedsCommit(offset(10)))
	require.False(t, tr.NeedsCommit(offset(9)))
	tr.Move(offset(4), true)
	require.True(t, tr.NeedsCommit(offset(4)))
	tr.RecordCommit(offset(10), 0)
	require.True(t, tr.NeedsCommit(offset(4)), "a commit from before the seek must not cancel the rewind")
	tr.RecordCommit(offset(4), 1)
	require.False(t, tr.NeedsCommit(offset(3)))
}

func TestAllCommitted(t *testing.T) {
	tr := trackerAt(5)
	require.False(t, tr.AllCommitted(), "the group has no committed offset")
	tr.RecordCommit(offset(5), 0)
	require.True(t, tr.AllCommitted())
	tr.AddReturned(5, 7, 1, -1)
	require.False(t, tr.AllCommitted())
	tr.RecordCommit(offset(7), 0)
	require.False(t, tr.AllCommitted())
	tr.RecordCommit(offset(8), 0)
	require.True(t, tr.AllCommitted())
	tr.Move(offset(6), true)
	require.True(t, tr.AllCommitted(), "no record was returned since the seek")
	tr.AddReturned(6, 6, 1, -1)
	require.False(t, tr.AllCommitted(), "the commit predates the seek")
	tr.AddReturned(7, 7, 1, -1)
	tr.Confirm(offset(8))
	require.True(t, tr.AllCommitted(), "the application recommitted the same offset")
}

// model is a reference implementation of Tracker that stores every returned
// offset.
type model struct{ returned []int64 }

func (m *model) extend(at, next int64) int64 {
	if len(m.returned) == 0 || at > m.returned[len(m.returned)-1] {
		return max(at, next)
	}
	i, _ := slices.BinarySearch(m.returned, at)
	return m.returned[i]
}

func TestExtendMatchesModel(t *testing.T) {
	seed := testseed.Add(t, 1)
	r := rand.New(rand.NewPCG(seed, 1))
	for round := range 2000 {
		start := r.Int64N(5)
		tr, m := trackerAt(start), &model{}
		next := start
		for range r.IntN(40) {
			switch first := next + r.Int64N(3); r.IntN(3) {
			case 0, 1: // a batch, usually after a gap
				last := first + r.Int64N(4)
				tr.AddReturned(first, last, 1, 1)
				for o := first; o <= last; o++ {
					m.returned = append(m.returned, o)
				}
				next = last + 1
			default: // markers or aborted data
				next = first
			}
		}
		from := start
		if len(m.returned) > 0 && r.IntN(2) == 0 {
			from = m.returned[r.IntN(len(m.returned))] + 1
			tr.SetMark(offset(from), next)
		}
		for at := from; at < next+3; at++ {
			require.Equal(t, m.extend(at, next), tr.Extend(offset(at), offset(next)).Offset, "seed %d round %d offset %d, returned %v", seed, round, at, m.returned)
		}
	}
}

func TestRangesAreBoundedWithoutCommits(t *testing.T) {
	tr := trackerAt(0)
	for o := int64(0); o < 100_000; o += 2 { // a marker after every record
		tr.AddReturned(o, o, 1, 1)
	}
	require.LessOrEqual(t, len(tr.ranges), maxRanges)
	require.EqualValues(t, 99_998, tr.Extend(offset(99_997), offset(100_000)).Offset, "recent ranges are exact")
	require.LessOrEqual(t, tr.Extend(offset(1), offset(100_000)).Offset, int64(2), "merged ranges must not skip a record")
}

func TestForwardResetKeepsRecordsInProcessing(t *testing.T) {
	tr := trackerAt(0)
	tr.BeginProcessing(offset(0))
	tr.AddReturned(0, 9, 1, -1)
	tr.Reset(10, offset(20))
	require.True(t, tr.processing)
	tr.RecordCommit(offset(5), 0) // selected before the reset
	require.False(t, tr.NeedsCommit(tr.beforePoll), "a forward reset must not rewind the commit")
	tr.EndProcessing()
	require.True(t, tr.NeedsCommit(offset(20)))

	tr.BeginProcessing(offset(20))
	tr.AddReturned(20, 29, 1, -1)
	tr.Reset(30, offset(25))
	require.False(t, tr.processing, "a backward reset ends processing")
	tr.RecordCommit(offset(30), 1) // selected before the reset
	require.True(t, tr.NeedsCommit(offset(25)))
}

func TestRollbackKeepsACommitThatAResetHasOvertaken(t *testing.T) {
	for truncatedAt, want := range map[int64]int64{8: 5, 3: 3} {
		tr := trackerAt(0)
		tr.BeginProcessing(offset(0))
		tr.AddReturned(0, 9, 0, -1)
		moves := tr.Moves()
		tr.Reset(10, offset(truncatedAt))
		tr.RecordCommit(offset(5), moves)
		to, _ := tr.Rollback()
		require.Equal(t, want, to.Offset)
	}
}

// poll returns offsets first to last, from position first.
func (t *Tracker) poll(first, last int64) {
	t.EndProcessing()
	t.BeginProcessing(offset(first))
	t.AddReturned(first, last, -1, -1)
}

func (t *Tracker) commit(at int64) { t.RecordCommit(offset(at), t.Moves()) }

func (t *Tracker) seek(to int64) { t.Move(offset(to), true) }

func (t *Tracker) markAt(at int64) { t.SetMark(offset(at), 100) }

const none = -1

func orNone(at kgo.EpochOffset, ok bool) int64 {
	if !ok {
		return none
	}
	return at.Offset
}

// The group's commit is 10, and a poll has returned offsets 10 to 19.
func TestMarkProcessingAndRollback(t *testing.T) {
	type want struct{ mark, beforePoll, rollback int64 }
	for name, test := range map[string]struct {
		then func(*Tracker)
		want want
	}{
		"a second poll":                   {func(tr *Tracker) { tr.poll(20, 29) }, want{none, 20, 10}},
		"an empty one":                    {(*Tracker).EndProcessing, want{none, none, 10}},
		"a mark at the commit":            {func(tr *Tracker) { tr.markAt(10) }, want{10, 10, 10}},
		"one below it":                    {func(tr *Tracker) { tr.markAt(9) }, want{none, 10, 10}},
		"one at the limit":                {func(tr *Tracker) { tr.SetMark(offset(20), 20) }, want{20, 10, 10}},
		"a commit of some records":        {func(tr *Tracker) { tr.markAt(12); tr.commit(15) }, want{15, 15, 15}},
		"one below the mark and the poll": {func(tr *Tracker) { tr.poll(20, 29); tr.markAt(17); tr.commit(15) }, want{17, 20, 15}},
		"one of all":                      {func(tr *Tracker) { tr.commit(20) }, want{none, 20, none}},
		"an abort":                        {func(tr *Tracker) { tr.Rollback() }, want{none, none, none}},
		"a transaction without offsets":   {(*Tracker).Settle, want{none, 10, 10}},
		"one that the commit covers":      {func(tr *Tracker) { tr.SetCommitted(offset(20)); tr.Settle() }, want{none, 10, none}},

		"a seek":                        {func(tr *Tracker) { tr.commit(20); tr.seek(5) }, want{5, none, 20}},
		"a mark below a backward seek":  {func(tr *Tracker) { tr.markAt(12); tr.seek(20); tr.markAt(12) }, want{12, none, 10}},
		"and below the earlier mark":    {func(tr *Tracker) { tr.markAt(12); tr.seek(18); tr.seek(17); tr.markAt(11) }, want{17, none, 10}},
		"and below a later one":         {func(tr *Tracker) { tr.seek(18); tr.markAt(14); tr.markAt(12) }, want{14, none, 10}},
		"and below a later commit":      {func(tr *Tracker) { tr.seek(15); tr.commit(18); tr.markAt(16) }, want{18, none, none}},
		"a mark after a seek below one": {func(tr *Tracker) { tr.markAt(18); tr.seek(12); tr.markAt(13) }, want{13, none, 10}},
		"a mark below a forward seek":   {func(tr *Tracker) { tr.seek(21); tr.markAt(15) }, want{21, none, 10}},
		"a commit from before a seek":   {func(tr *Tracker) { tr.seek(30); tr.RecordCommit(offset(20), 0) }, want{30, none, 10}},

		"a forward reset":    {func(tr *Tracker) { tr.markAt(12); tr.Reset(20, offset(50)) }, want{12, 10, 50}},
		"one in place":       {func(tr *Tracker) { tr.markAt(20); tr.Reset(20, offset(20)) }, want{20, 10, 20}},
		"a backward one":     {func(tr *Tracker) { tr.markAt(12); tr.Reset(20, offset(15)) }, want{12, none, 10}},
		"one below the mark": {func(tr *Tracker) { tr.markAt(12); tr.Reset(20, offset(5)) }, want{none, none, 5}},
		"one without a mark": {func(tr *Tracker) { tr.commit(20); tr.Reset(20, offset(5)) }, want{none, none, none}},
	} {
		tr := trackerAt(10)
		tr.SetCommitted(offset(10))
		tr.poll(10, 19)
		test.then(tr)
		require.Equal(t, test.want.rollback != none, tr.Uncommitted(), name)
		require.Equal(t, test.want.rollback == none, tr.Settled(), name)
		require.Equal(t, test.want, want{orNone(tr.Mark()), orNone(tr.BeforePoll()), orNone(tr.Rollback())}, name)
		require.True(t, tr.Settled(), name)
		if test.want.rollback != none {
			require.Equal(t, offset(test.want.rollback), tr.Returned(), name)
		}
	}
}

func TestMovingStartNeedsACommitUntil(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*Tracker)
		want int64
	}{
		"an abort": {func(tr *Tracker) { tr.poll(0, 4); tr.Rollback() }, 0},
		"a commit": {func(tr *Tracker) { tr.commit(0) }, none},
		"a seek":   {func(tr *Tracker) { tr.seek(3) }, none},
	} {
		tr := trackerAt(0)
		tr.SetMovingStart()
		test.then(tr)
		require.Equal(t, test.want, orNone(tr.UncommittedStart()), name)
	}
}

func TestCommitsPassDeletedRecordsButNoSkippedOnes(t *testing.T) {
	tr := trackerAt(0)
	tr.poll(0, 4)
	tr.Reset(5, offset(50))
	require.True(t, tr.UncommittedReset())
	require.False(t, tr.AllCommitted())
	extend := func(at int64) int64 { return tr.Extend(offset(at), offset(60)).Offset }
	require.Equal(t, []int64{3, 60}, []int64{extend(3), extend(5)})
	tr.Skip(30)
	require.Equal(t, []int64{30, 49, 60}, []int64{extend(5), extend(49), extend(50)})
	require.True(t, tr.Skipped())
	tr.poll(50, 50)
	require.False(t, tr.Skipped())
	tr.commit(50)
	require.False(t, tr.UncommittedReset())
}

func TestCommittedRangesAreForgotten(t *testing.T) {
	for name, acknowledge := range map[string]func(*Tracker, int64){"a commit": (*Tracker).commit, "a mark": (*Tracker).markAt} {
		tr := trackerAt(0)
		tr.poll(0, 1)
		tr.poll(2, 4)
		tr.poll(8, 9)
		acknowledge(tr, 4)
		require.Len(t, tr.ranges, 2, name)
		acknowledge(tr, 5)
		require.Len(t, tr.ranges, 1, name)
		require.Equal(t, offset(4), tr.Extend(offset(4), offset(10)), name)
		require.Equal(t, offset(8), tr.Extend(offset(5), offset(10)), name)
	}
}

// The group's commit is 0, and offsets 0 to 2 are markers.
func TestCommitsThatAcknowledgeNothing(t *testing.T) {
	tr := trackerAt(0)
	require.False(t, tr.PassedNoRecord(offset(0), false))
	require.True(t, tr.PassedNoRecord(offset(3), false))
	require.True(t, tr.IsImplicitStart(offset(0)))
	require.False(t, tr.IsImplicitStart(offset(3)))
	tr.SetCommitted(offset(0))
	require.Equal(t, []bool{false, true, true}, []bool{tr.PassedNoRecord(offset(3), false), tr.AllCommitted(), tr.CanMark(0)})
	tr.poll(3, 4)
	for at, want := range map[int64]bool{-1: false, 0: true, 3: true, 4: false} {
		require.Equal(t, want, tr.AcknowledgesNothing(offset(at), offset(5)), at)
		require.Equal(t, at < 0, tr.WouldRewind(offset(at)), at)
	}
	tr.commit(5)
	tr.seek(0)
	require.Equal(t, []bool{true, false, false}, []bool{tr.NeedsCommit(offset(0)), tr.WouldRewind(offset(0)), tr.IsImplicitStart(offset(0))})
	require.False(t, tr.AcknowledgesNothing(offset(5), offset(5)), "a seek needs a commit")
}

func TestMarkAtTheStartNeedsAFirstCommit(t *testing.T) {
	tr := trackerAt(5)
	require.False(t, tr.NeedsCommit(offset(5)))
	tr.SetMark(offset(5), 5)
	require.True(t, tr.NeedsCommit(offset(5)))
}
