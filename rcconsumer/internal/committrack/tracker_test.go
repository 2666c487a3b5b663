package committrack

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testseed"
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
