package fetchsched

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// These tests cover the rules that keep a fetcher from spinning, or from waiting while a partition is due.

// newStalledFetcher returns a fetcher whose MarkerRead is due.
func newStalledFetcher(others ...Partition) *fetcher {
	f := newFetcher(append([]Partition{stalled}, others...)...)
	f.respond(withoutMarker)
	f.fill(slowAfter)
	return f
}

func TestLiveCheckBeyondTheBudget(t *testing.T) {
	for name, test := range map[string]struct {
		polls     uint64
		oversized int64
		want      bool
	}{
		"after a poll":                  {polls: 1, want: true},
		"none without a poll":           {},
		"none for a batch without room": {polls: 1, oversized: 60 * miB},
	} {
		f := newFetcher(live)
		f.respond(Result{Progressed: true, Oversized: test.oversized})
		f.pass(minLiveOnlyInterval)
		f.Polls = test.polls
		f.schedule.Observe(f.Snapshot)
		_, due := f.schedule.AdmitLive()
		require.Equal(t, test.want, due, name)
	}
}

func TestEmptyLiveCheckDelaysNoBacklog(t *testing.T) {
	f := newFetcher(backlog, live)
	f.respond(Result{Progressed: true, Displaced: true}, Result{Displaced: true})
	require.Equal(t, []int{0, 1}, f.step().selected, "after an empty response")

	f.respond(Result{Progressed: true, Displaced: true})
	f.partitions = []Partition{backlog}
	require.Zero(t, f.step(), "an empty plan")
	require.True(t, f.step().sent)
}

func TestEmptyLivePollDelaysNoStalledPartition(t *testing.T) {
	f := newFetcher(stalled)
	f.fill(slowAfter)
	require.Zero(t, f.step())
	require.True(t, f.step().sent)
}

func TestMarkerReadWithoutPartitionsNeitherWaitsNorRepeats(t *testing.T) {
	for name, p := range map[string]Partition{
		"no longer stalled": backlog,
		"full":              {Backlog: true, Stalled: true, Full: true},
		"in backoff":        {Backlog: true, Stalled: true, BackoffUntil: newFetcher().Now.Add(time.Hour)},
		"due for a probe":   {Backlog: true, Stalled: true, Probe: true},
	} {
		f := newStalledFetcher()
		f.parked = true
		f.partitions[0] = p
		require.Zero(t, f.step(), name)
		require.True(t, f.step().sent, name)
		require.Equal(t, LivePoll, f.schedule.plan.Scope(), name)
	}
}

func TestEmptyMarkerReadDelaysNoOtherPartition(t *testing.T) {
	f := newStalledFetcher(live)
	f.respond(Result{})
	require.Equal(t, []int{1}, f.step().selected)
}

func TestChangeEndsThePaceOfAFullPartition(t *testing.T) {
	f := newFetcher(full, live)
	f.respond(Result{}, Result{})
	f.interrupt(1)
	f.pass(f.step().wait.For)
	require.True(t, f.step().sent)
}

func TestIdlePartitionsAndSearchesDoNotStallEachOther(t *testing.T) {
	f := newFetcher(searching, live)
	f.respond(Result{Bytes: miB, Progressed: true, Buffered: true})
	d := f.step()
	require.Equal(t, []int{1}, d.selected)
	f.finish(d, 0, Result{})
	require.Equal(t, []int{0}, f.step().selected, "no backoff follows the empty response")

	f.partitions = []Partition{live}
	require.Zero(t, f.step())
	require.True(t, f.step().sent, "the turn ends with the last search")
}

func TestSearchWithoutProgressEndsItsTurn(t *testing.T) {
	f := newFetcher(backlog)
	f.respond(Result{Bytes: miB, Progressed: true, Searched: miB})
	f.partitions = []Partition{searching, backlog}
	f.respond(Result{})
	require.Equal(t, []int{1}, f.next().selected)
}

func TestSearchAllowsAWholeBatch(t *testing.T) {
	f := newFetcher(backlog)
	f.finish(f.next(), ms, Result{Bytes: miB, Progressed: true, Searched: miB})
	f.partitions = []Partition{searching}
	f.partitions[0].BatchBytes = 2 * searching.Search.Bytes
	require.Greater(t, f.next().searchBytes[0], f.partitions[0].BatchBytes)
}

func TestFailedSearchIsRetriedAtTheOrdinaryLimit(t *testing.T) {
	f := newFetcher(searching)
	f.respond(Result{Outcome: Failed})
	require.Equal(t, []int64{0}, f.next().searchBytes)
}

func TestPaceOfAFullPartitionDelaysNoLiveCheck(t *testing.T) {
	f := newFetcher(full, live)
	f.respond(Result{}, Result{})
	f.Polls = LiveCheckPolls
	require.Equal(t, minLiveCheckInterval, f.step().wait.For)
}

func TestBacklogsStillShareAResponseAfterTheTurnOfASearch(t *testing.T) {
	f := newFetcher(searching, backlog, backlog)
	f.PrefetchBytes = miB
	f.fill(slowAfter)
	f.Buffer = Buffer{}
	f.respond(Result{Progressed: true, Buffered: true})
	require.Equal(t, SharedResponse, f.next().PartitionBytes.Why)
}

func TestMarkerReadWaitsForAThrottle(t *testing.T) {
	f := newStalledFetcher()
	f.finish(f.step(), ms, Result{Progressed: true, Throttle: time.Hour})
	require.Equal(t, Wait{time.Hour, Throttled, UntilTime}, f.step().wait)
}
