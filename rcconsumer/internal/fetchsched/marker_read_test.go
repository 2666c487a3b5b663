package fetchsched

import (
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	stalled      = Partition{Backlog: true, Stalled: true, Overdue: true}
	stalledAtLSO = Partition{Live: true, LookAhead: true, Stalled: true}

	withoutMarker = Result{Bytes: miB, Progressed: true}
	withMarker    = Result{Bytes: miB, Progressed: true, Buffered: true}
)

func TestMarkerReadsWhileTheBufferIsFull(t *testing.T) {
	// step is the partitions of a request and its result, or a wait if it has none.
	type step struct {
		selected []int
		result   Result
	}
	read, check, wait := step{selected: []int{0}, result: withoutMarker}, step{selected: []int{1}}, step{}
	for name, test := range map[string]struct {
		partitions    []Partition
		prefetchBytes int64
		fast          bool
		steps         []step
	}{
		"they leave out backlogs":      {partitions: []Partition{stalled, backlog}, steps: []step{read, read, read}},
		"live partitions take turns":   {partitions: []Partition{stalled, live}, steps: []step{read, check, read, check}},
		"also with a look-ahead":       {partitions: []Partition{stalledAtLSO, live}, steps: []step{read, check, read, check}},
		"a fast application gets none": {partitions: []Partition{stalled, backlog}, fast: true, steps: []step{wait}},
		"an empty response ends them":  {partitions: []Partition{stalled}, steps: []step{read, {selected: []int{0}}, wait}},
		"one marker does not end them": {
			partitions: []Partition{stalled},
			steps:      []step{{selected: []int{0}, result: withMarker}, read},
		},
		"they add one response to PrefetchBytes": {
			partitions: []Partition{stalled}, prefetchBytes: 2 * miB,
			steps: []step{read, {selected: []int{0}, result: withMarker}, wait},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFetcher(test.partitions...)
			f.PrefetchBytes = test.prefetchBytes
			f.respond(withoutMarker)
			f.fill(slowAfter - ms)
			if !test.fast {
				f.pass(ms)
			}
			for i, want := range test.steps {
				d := f.step()
				require.Equal(t, want.selected, d.selected, "step %d", i)
				if !d.sent {
					require.Positive(t, d.wait.For, "step %d", i)
					continue
				}
				require.LessOrEqual(t, d.MaxBytes.Value, int64(maxMarkerReadBytes))
				require.Equal(t, d.selected[0] == 0, f.schedule.plan.Dedicated(), "step %d", i)
				f.finish(d, ms, want.result)
			}
		})
	}
}

func TestOnlyOneMarkerReadIsBufferedBeyondTheBudget(t *testing.T) {
	f := newFetcher(stalled, backlog)
	for range 2 {
		f.Buffer = Buffer{}
		f.respond(withoutMarker)
		f.fill(slowAfter)
		admission, due := f.schedule.AdmitLive()
		require.True(t, due)
		require.Equal(t, Admission{Scope: MarkerRead, Bytes: miB}, admission)

		f.respond(withMarker)
		_, due = f.schedule.AdmitLive()
		require.False(t, due)
	}
}

func TestDisplacedLiveRecordDoesNotWaitForTheBudget(t *testing.T) {
	for name, other := range map[string]Partition{"a backlog": backlog, "a stalled partition": stalled} {
		f := newFetcher(other, live)
		f.respond(Result{Bytes: miB, Progressed: true, Displaced: true})
		admission, due := f.schedule.AdmitLive()
		require.True(t, due, name)
		require.Equal(t, LiveCheck, admission.Scope, name)
	}
}

func TestMinBytesFollowsTheConsumersOwnLimits(t *testing.T) {
	const least = 1_000_000
	for name, test := range map[string]struct {
		partition Partition
		set       func(*fetcher)
		want      int64
	}{
		"no lower limit":        {backlog, func(*fetcher) {}, least},
		"kgo's options alone":   {backlog, func(f *fetcher) { f.PartitionBytes = 1000 }, least},
		"a wait for a marker":   {stalled, func(*fetcher) {}, 1},
		"a small BufferBytes":   {backlog, func(f *fetcher) { f.BufferBytes = miB }, 1},
		"a nearly full budget":  {backlog, func(f *fetcher) { f.free = 1000 }, 1},
		"an eviction":           {backlog, func(f *fetcher) { f.Buffer.PartitionShare = 1000 }, 1},
		"a quota":               {backlog, func(f *fetcher) { f.ReadAhead.QuotaBytes = 1000 }, 1},
		"a caught-up partition": {live, func(f *fetcher) { f.BufferBytes = miB }, miB / 2},
	} {
		f := newFetcher(test.partition)
		f.MinBytes = least
		test.set(f)
		require.Equal(t, test.want, f.next().MinBytes, name)
	}
}

func TestStalledPartitionsTakeTurnsWhileThePollsGetNothing(t *testing.T) {
	waiting := Partition{Backlog: true, Stalled: true, Waits: true}
	f := newFetcher(backlog, waiting, waiting, waiting)
	f.finish(f.next(), 30*ms, Result{Progressed: true, Bytes: miB, StalledBytes: miB})
	for range 3 {
		d := f.next()
		require.Equal(t, []int{1, 2}, d.selected)
		f.finish(d, 10*ms, Result{Progressed: true})
	}

	d := f.next()
	require.Len(t, d.selected, 4, "the focus has taken as long as the ordinary request")
	f.finish(d, 30*ms, Result{Progressed: true, Bytes: miB, StalledBytes: miB})
	f.respond(Result{Progressed: true, Buffered: true, Bytes: miB})
	require.Len(t, f.next().selected, 4, "a marker has ended it")
}
