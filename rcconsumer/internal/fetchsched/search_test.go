package fetchsched

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSearchesTakeTurns(t *testing.T) {
	// step is a request, and its result. The first has begun three searches beside a backlog.
	type step struct {
		selected []int
		took     time.Duration
		result   Result
	}
	var (
		undecided = Result{Bytes: miB, Progressed: true, Searched: miB}
		decided   = Result{Bytes: miB, Progressed: true, Searched: miB / 4, Decided: true, Buffered: true}
		throttled = Result{Throttle: 100 * ms}
		all       = []int{0, 1, 2, 3}
	)
	for name, test := range map[string]struct {
		first          Result
		room, maxBytes int64
		steps          []step
	}{
		"one alone until there are records": {undecided, 10 * miB, DefaultMaxBytes, []step{
			{[]int{0}, ms, undecided}, {[]int{0}, ms, decided}, {all, ms, decided},
		}},
		"a turn ends": {undecided, 10 * miB, DefaultMaxBytes, []step{
			{[]int{0}, searchTurn, undecided}, {[]int{3}, ms, undecided}, {[]int{0}, ms, undecided},
		}},
		"a throttle ends no turn": {undecided, 10 * miB, DefaultMaxBytes, []step{
			{[]int{0}, searchTurn, throttled}, {[]int{0}, ms, undecided}, {[]int{3}, ms, throttled}, {[]int{3}, ms, undecided},
		}},
		"room for two copies": {decided, 600_000, DefaultMaxBytes, []step{{[]int{0, 1}, ms, decided}, {all, ms, decided}}},
		"room for none":       {decided, 0, DefaultMaxBytes, []step{{[]int{0}, ms, decided}, {[]int{3}, ms, decided}, {[]int{0}, ms, decided}}},
		"full responses":      {decided, 10 * miB, miB, []step{{[]int{0, 1, 2}, ms, decided}, {[]int{3}, ms, decided}}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(backlog)
			f.MaxBytes = test.maxBytes
			f.Buffer.UndecidedRoom = test.room
			f.respond(test.first)
			f.partitions = []Partition{searching, searching, searching, backlog}
			for i, s := range test.steps {
				d := f.next()
				require.Equal(t, s.selected, d.selected, "step %d", i)
				require.Positive(t, d.MaxWait.Value, "a remote read needs the time")
				f.finish(d, s.took, s.result)
			}
		})
	}
}

func TestSearchGrowsAsFarAsTheLinkAllows(t *testing.T) {
	for name, test := range map[string]struct {
		took func(bytes int64) time.Duration
		want int64
	}{
		"a fast link":   {func(int64) time.Duration { return ms }, searching.Search.Bytes},
		"1 MB/s":        {func(bytes int64) time.Duration { return time.Duration(bytes) * time.Microsecond }, 150_000},
		"a slow broker": {func(int64) time.Duration { return time.Second }, searching.Search.Bytes},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(backlog)
			f.PartitionBytes = searching.Search.Limit
			bytes := f.PartitionBytes
			d := f.next()
			f.partitions = []Partition{searching}
			for range 4 {
				f.finish(d, test.took(bytes), Result{Bytes: bytes, Progressed: true, Searched: bytes})
				d = f.next()
				bytes = d.LimitOf(0, d.searchBytes[0])
			}
			require.InDelta(t, test.want, bytes, 1)
		})
	}
}

func TestSearchesAddLittleToAResponseOnAFastLink(t *testing.T) {
	f := newFetcher(backlog)
	f.PartitionBytes = searching.Search.Limit
	f.Buffer.UndecidedRoom = 100 * miB
	f.respond(Result{Bytes: miB, Progressed: true, Searched: 1})
	f.partitions = slices.Repeat([]Partition{searching}, 20)
	added := func(d decision) (bytes int64) {
		for _, limit := range d.searchBytes {
			bytes += limit - searching.Search.Limit
		}
		return bytes
	}
	d := f.next()
	require.EqualValues(t, minSearchBytes, added(d))

	f.finish(d, ms, Result{Throttle: time.Second})
	require.Zero(t, added(f.next()), "after a throttle")
}
