package partition

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

// recreate makes the leader reject the old topic ID, and Metadata return the new one.
func (f *fixture) recreate() Events {
	f.t.Helper()
	f.fail(kerr.UnknownTopicID)
	return f.eventsOf(func() { require.Equal(f.t, topicid.Recreated, f.p.ObserveTopicID(newID)) })
}

func TestRecreatedTopicStartsOver(t *testing.T) {
	for name, test := range map[string]struct {
		restart kgoopt.Offset
		lookup  bool
	}{"at the log start": {kgoopt.Offset{At: kgoopt.AtStart}, true}, "at an exact offset": {exactly(2), false}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{Restart: test.restart}, exactly(0))
			require.Equal(t, topicid.First, f.p.ObserveTopicID(oldID))
			f.fetch(data(0, 49))
			f.take(30)
			require.Equal(t, test.lookup, f.recreate().LookupDue)
			s := f.p.Snapshot()
			require.Equal(t, []int32{NoLeader, -1, -1}, []int32{s.Leader, s.LeaderEpoch, s.Position.NextEpoch})
			require.Equal(t, []int64{-1, -1, -1}, []int64{s.Position.LogStartOffset, s.Position.LastStableOffset, s.Position.HighWatermark})
			require.Zero(t, s.Position.StableSince)
			require.False(t, f.p.SetLeader(testLeader, 0), "epochs start over")
			if test.lookup {
				require.EqualValues(t, -1, f.position())
				f.list(2, 9, 9)
			}
			require.True(t, slices.ContainsFunc(f.events, func(ev Events) bool { return ev.Reset != nil && *ev.Reset == ResetEvent{From: 30, To: 2} }))
			require.Equal(t, newID, f.request().TopicID)
			f.requireError(nil)
			f.fetch(data(2, 8))
			require.EqualValues(t, 2, f.take(7)[0].Offset)
			require.True(t, f.p.Snapshot().Position.CaughtUp())
		})
	}
}

func TestRecreatedTopicIsNotRestarted(t *testing.T) {
	t.Run("with NoResetOffset", func(t *testing.T) {
		f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{NoReset: true}}, exactly(0))
		f.p.ObserveTopicID(oldID)
		f.fetch(data(0, 4))
		f.recreate()
		f.requireError(txncommit.ErrRecreated)
		require.Equal(t, cursor.Stopped, f.p.Health().State)
	})
	t.Run("in a group, which must assign it again", func(t *testing.T) {
		f := newMember(t, Config{})
		f.p.ObserveTopicID(oldID)
		f.recreate()
		require.EqualValues(t, 10, f.position())
		f.p.Close()
		require.Equal(t, topicid.Same, f.p.ObserveTopicID(newID))
	})
}

// The consumer starts at the end, which is 20 under the first ID. The reset policy is the log start.
func TestFirstTopicIDMayBeStale(t *testing.T) {
	for name, test := range map[string]struct {
		then         func(*fixture)
		newEnd, want int64
	}{
		"the same log":         {func(*fixture) {}, 20, 20},
		"which has grown":      {func(*fixture) {}, 25, 20},
		"a shorter log":        {func(*fixture) {}, 19, 0},
		"after a Fetch":        {func(f *fixture) { f.omit(20, 20) }, 25, 0},
		"after a seek":         {func(f *fixture) { f.p.Seek(at(20)) }, 25, 0},
		"long after the start": {func(*fixture) { time.Sleep(StaleFirstIDWindow) }, 25, 0},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{Restart: kgoopt.Offset{At: kgoopt.AtStart}}, kgoopt.Offset{At: kgoopt.AtEnd})
			f.p.ObserveTopicID(oldID)
			f.list(0, 20, 20)
			test.then(f)
			f.recreate()
			f.p.SetLeader(testLeader, 0)
			for f.p.Health().State == cursor.AwaitReset {
				f.list(0, test.newEnd, test.newEnd)
			}
			require.Equal(t, test.want, f.position())
		})
	}
}

func TestFirstFetchConfirmsAListedStartAtOnce(t *testing.T) {
	for start, awaited := range map[int64]bool{kgoopt.AtEnd: true, kgoopt.AtStart: false, 20: false} {
		f := newFixture(t, Config{}, kgoopt.Offset{At: start, Epoch: -1})
		if start < 0 {
			f.list(20, 20, 20)
		}
		require.Equal(t, !awaited, f.plan().Idle(), start)
		f.omit(20, 20)
		require.True(t, f.plan().Idle(), start)
	}
}

func (f *fixture) plan() *fetchsched.Plan {
	plan := fetchsched.NewPlan(time.Now(), fetchsched.AllPartitions, false)
	f.p.Offer(f.p.Health().Source, time.Now(), &plan)
	return &plan
}

func TestFetchByNameWaitsWhileTheIDIsSuspect(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.version = MaxVersionWithoutIDs
	f.p.ObserveTopicID(oldID)
	f.omit(0, 0)
	require.False(t, f.eventsOf(func() { f.p.ObserveTopicID(oldID) }).Reroute)
	require.True(t, f.eventsOf(func() { f.p.VerifyTopicID(newID, time.Now()) }).SuspectID)
	require.False(t, f.eventsOf(func() { f.p.ObserveTopicID(newID) }).Reroute)
	require.False(t, f.fetchable())
	require.False(t, f.p.Snapshot().Position.CaughtUp())
	require.True(t, f.eventsOf(func() { f.p.ObserveTopicID(oldID) }).Reroute)
	require.True(t, f.fetchable())
}

func TestConfirmsTopicID(t *testing.T) {
	byID := func(f *fixture) { f.omit(0, 0) }
	byName := func(f *fixture) { f.version = MaxVersionWithoutIDs; f.omit(0, 0) }
	for name, test := range map[string]struct {
		then                       func(*fixture)
		id                         topicid.ID
		age                        time.Duration
		confirmed, withOtherCommit bool
	}{
		"a Fetch by ID":        {byID, oldID, 0, true, true},
		"too long ago":         {byID, oldID, time.Second, false, false},
		"another ID":           {byID, newID, 0, false, false},
		"a Fetch by name":      {byName, oldID, 0, false, true},
		"an unknown ID":        {func(f *fixture) { f.fail(kerr.UnknownTopicID) }, oldID, 0, false, false},
		"an inconsistent one":  {func(f *fixture) { f.fail(kerr.InconsistentTopicID) }, oldID, 0, false, false},
		"an unknown partition": {func(f *fixture) { f.fail(kerr.UnknownTopicOrPartition) }, oldID, 0, false, false},
		"an unrelated error":   {func(f *fixture) { f.fail(kerr.KafkaStorageError) }, oldID, 0, true, true},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.p.ObserveTopicID(oldID)
			test.then(f)
			time.Sleep(test.age)
			since := time.Now().Add(-time.Second)
			require.Equal(t, test.confirmed, f.p.ConfirmsTopicID(test.id, since, false))
			require.Equal(t, test.withOtherCommit, f.p.ConfirmsTopicID(test.id, since, true))
			require.Equal(t, test.age > 0 || f.version == MaxVersionWithoutIDs, f.p.EndOffsetsQuery(since, since).VerifyID)
		})
	}
}

func TestEndOffsetsByNameAreAsOldAsTheID(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		f.version = MaxVersionWithoutIDs
		confirmed := time.Now()
		f.p.ObserveTopicID(oldID)
		time.Sleep(time.Second)
		f.omit(0, 0)
		q := f.p.EndOffsetsQuery(confirmed, confirmed)
		require.Equal(t, []time.Time{time.Now(), confirmed}, []time.Time{q.UpdatedAt, q.SeenAt})
		f.fail(kerr.KafkaStorageError)
		require.True(t, f.p.EndOffsetsQuery(confirmed, confirmed).VerifyID)
		require.False(t, f.p.EndOffsetsQuery(confirmed, confirmed.Add(-1)).VerifyID, "the failures cause Metadata requests")
	})
}
