package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

func TestPausedPartitionIsFetchedOnlyBriefly(t *testing.T) {
	fillBudget := func(f *fixture) {
		lease, _ := f.p.env.Budget.Reserve(make(chan struct{}, 1), 1<<19, 0)
		lease.Fill(1 << 19)
	}
	backlog := func(f *fixture) { f.respond(records(1e6, data(10, 11))) }
	for name, test := range map[string]struct {
		given func(*fixture)
		want  bool
	}{
		"live":                         {func(*fixture) {}, true},
		"with little memory":           {fillBudget, true},
		"and after an eviction":        {func(f *fixture) { fillBudget(f); f.p.env.Limits.SetShare(1000) }, false},
		"a backlog":                    {backlog, true},
		"a backlog with little memory": {func(f *fixture) { backlog(f); fillBudget(f) }, false},
	} {
		subtest(t, name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.given(f)
			f.pause()
			time.Sleep(briefPause - 1)
			f.pause() // does not prolong it
			require.Equal(t, test.want, f.fetchable())
			time.Sleep(time.Nanosecond)
			require.False(t, f.fetchable())
			require.False(t, f.p.FetchState().Missed)
			f.resume()
			require.True(t, f.p.FetchState().Missed)
			require.True(t, f.fetchable())
			require.False(t, f.p.FetchState().Missed)
		})
	}
}

func TestPauseBeforeTheStartPreventsTheFirstFetch(t *testing.T) {
	for _, polled := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.p.Pause(time.Now(), polled)
			f.p.env.Pauses.SetTopics([]string{"t"}, true)
			require.Equal(t, polled, f.fetchable())
		})
	}
}

func TestPartitionStaysPausedWithItsTopic(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 4))
	f.take(1)
	f.pause()
	require.False(t, f.p.Resume())
	require.False(t, f.p.Pollable())
	require.Nil(t, f.p.TakeOne())
	require.Zero(t, f.p.Health().WaitingSince)
	f.requireError(nil)
	require.True(t, f.resume())
	require.NotZero(t, f.p.Health().WaitingSince)
}

func TestOnlyItsBrokerFetchesAPartition(t *testing.T) {
	f := caughtUp(t, Config{})
	plan := fetchsched.NewPlan(time.Now(), fetchsched.AllPartitions, false)
	_, result := f.p.Offer(testFollower, time.Now(), &plan)
	require.Equal(t, Skipped, result)
	f.p.Close()
	f.p.SetLeader(2, 4)
	require.EqualValues(t, testLeader, f.p.Snapshot().Leader)
	f.p.Route()
	require.Equal(t, FetchState{Broker: NoLeader}, f.p.FetchState())
}

func TestRouteReportsDueLookups(t *testing.T) {
	f := caughtUp(t, Config{})
	require.False(t, f.eventsOf(f.p.Route).LookupDue)
	f.p.SetLeader(testLeader, 4)
	require.True(t, f.eventsOf(f.p.Route).LookupDue)
	f = newFixture(t, Config{}, kgoopt.Offset{At: kgoopt.AtEnd})
	require.True(t, f.eventsOf(f.p.Route).LookupDue)
}

func TestReturnOnProgressAwaitsTheFirstEndOffset(t *testing.T) {
	f := newFixture(t, Config{ReturnOnProgress: true}, exactly(0))
	require.False(t, f.plan().Idle())
	require.True(t, f.eventsOf(func() { f.omit(0, 0) }).Moved)
	require.True(t, f.plan().Idle())
	require.False(t, f.eventsOf(func() { f.omit(0, 0) }).Moved)
}

func TestBufferAdmitsTwoResponsesOrItsLimit(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	size := int64(len(data(0, 0).Bytes()))
	f.p.env.Limits.SetShare(3 * size)
	for offset := range int64(3) {
		require.False(t, f.p.Health().Full)
		f.fetch(data(offset, offset))
	}
	require.True(t, f.p.Health().Full)
	require.False(t, f.fetchable())
	f.p.env.Limits.SetShare(1 << 20)
	require.Zero(t, f.p.env.Limits.Share())
	require.True(t, f.fetchable())

	f.take(3)
	require.Equal(t, 3*size/4, f.request().Earned)
	f.pause()
	f.resume()
	require.Zero(t, f.request().Earned)
}

func TestLimitsAreAtLeastOneByte(t *testing.T) {
	var limits SharedLimits
	limits.Set(Limits{})
	require.Equal(t, Limits{Response: 1, Partition: 1}, limits.Get())
}
