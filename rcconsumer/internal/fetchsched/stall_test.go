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

func TestPaceOfAFullPartitionDelaysNoLiveCheck(t *testing.T) {
	f := newFetcher(full, live)
	f.respond(Result{}, Result{})
	f.Polls = LiveCheckPolls
	require.Equal(t, minLiveCheckInterval, f.step().wait.For)
}

func TestMarkerReadWaitsForAThrottle(t *testing.T) {
	f := newStalledFetcher()
	f.finish(f.step(), ms, Result{Progressed: true, Throttle: time.Hour})
	require.Equal(t, Wait{time.Hour, Throttled, UntilTime}, f.step().wait)
}

// An empty plan sends no request, whose time would limit the next plan.
func TestEmptyLiveCheckBeyondTheBudgetIsNotRepeatedAtEachPoll(t *testing.T) {
	f := newFetcher(backlog)
	f.respond(Result{Progressed: true})
	plans := 0
	for range 4 * minLiveOnlyInterval / ms {
		f.pass(ms)
		f.Polls++
		f.schedule.Observe(f.Snapshot)
		if admission, due := f.schedule.AdmitLive(); due {
			plan := f.schedule.NewPlan(admission.Scope, false)
			require.Empty(t, f.offer(&plan).selected)
			f.schedule.Planned(plan)
			plans++
		}
	}
	require.Equal(t, 4, plans)
}
