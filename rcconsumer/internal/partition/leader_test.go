package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/readreplica"
)

// The leader was broker 1 in epoch 3, and the partition has fetched a batch.
func TestSetLeader(t *testing.T) {
	type state struct {
		leader, epoch              int32
		stale, reroutes, validates bool
	}
	for name, test := range map[string]struct {
		leader, epoch int32
		want          state
	}{
		"no change":        {1, 3, state{1, 3, false, false, false}},
		"a new epoch":      {1, 4, state{1, 4, false, true, true}},
		"broker 0":         {0, 4, state{0, 4, false, true, true}},
		"the same epoch":   {2, 3, state{2, 3, false, true, false}},
		"an unknown epoch": {2, -1, state{2, 3, false, true, false}},
		"an older epoch":   {2, 2, state{1, 3, true, false, false}},
		"epoch 0":          {2, 0, state{1, 3, true, false, false}},
		"no leader":        {-2, 4, state{NoLeader, 3, false, true, false}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.fetch(data(0, 1))
			inFlight := records(4, data(2, 3))
			inFlight.Target = new(f.request())
			var got state
			got.reroutes = f.eventsOf(func() { got.stale = f.p.SetLeader(test.leader, test.epoch) }).Reroute
			got.leader = f.p.Snapshot().Leader
			got.epoch = f.p.Snapshot().LeaderEpoch
			got.validates = f.lookups().Validation != nil
			require.Equal(t, test.want, got)
			require.Equal(t, !got.reroutes, f.respond(inFlight).Progressed, "a change makes requests stale")
		})
	}
}

func TestOlderEpochIsAcceptedOnceMetadataInsists(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.respond(records(50))
	refuse := func(epoch int32) {
		for range maxStaleMetadata - 1 {
			require.True(t, f.p.SetLeader(2, epoch))
		}
	}
	refuse(2)
	require.False(t, f.p.SetLeader(testLeader, 3), "the count starts over")
	refuse(2)
	require.False(t, f.p.SetLeader(2, 2))
	refuse(1)
	require.EqualValues(t, 2, f.request().Epoch)
	f.respond(records(20))
	require.EqualValues(t, 20, f.p.Snapshot().Position.HighWatermark, "the end offsets of the lost epoch do not count")
}

func TestLeaderHint(t *testing.T) {
	for name, test := range map[string]struct {
		version             int16
		leader, epoch, want int32
	}{
		"a newer epoch":     {12, 0, 4, 0},
		"the same epoch":    {12, 0, 3, testLeader},
		"the same leader":   {12, testLeader, 4, testLeader},
		"no leader":         {12, -1, 4, testLeader},
		"an older response": {11, 0, 4, testLeader},
	} {
		for _, from := range []string{"leader", "follower"} {
			subtest(t, name+" from the "+from, func(t *testing.T) {
				f := newFixture(t, Config{}, exactly(0))
				if from == "follower" {
					f.redirect()
				}
				f.version = test.version
				pr := failure(kerr.NotLeaderForPartition)
				pr.Part.CurrentLeader.LeaderID = test.leader
				pr.Part.CurrentLeader.LeaderEpoch = test.epoch
				f.respond(pr)
				require.Equal(t, test.want, f.p.FetchState().Broker)
				require.Equal(t, test.want != testLeader, f.p.Snapshot().LeaderEpoch == 4)
			})
		}
	}
}

func TestPreferredReadReplica(t *testing.T) {
	for name, test := range map[string]struct {
		version       int16
		replica, want int32
		refused       bool
	}{
		"a follower":        {minRackVersion, testFollower, testFollower, false},
		"broker 0":          {minRackVersion, 0, 0, false},
		"none":              {minRackVersion, -1, testLeader, false},
		"an older response": {minRackVersion - 1, testFollower, testLeader, false},
		"the leader":        {minRackVersion, testLeader, testLeader, true},
		"an unknown broker": {minRackVersion, 7, testLeader, true},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.version = test.version
			pr := records(0)
			pr.Target = new(f.request())
			pr.Part.PreferredReadReplica = test.replica
			var result FetchResult
			ev := f.eventsOf(func() { result = f.respond(pr) })
			moved := test.want != testLeader
			require.Equal(t, test.want, f.p.Health().Source)
			require.Equal(t, []bool{moved, moved, moved}, []bool{ev.MoveReplica, result.Progressed, f.p.FetchState().Missed})
			require.Equal(t, []bool{test.refused, test.refused, test.refused}, []bool{ev.Err != nil, !ev.FailingSince.IsZero(), f.request().OmitRack})
		})
	}
}

func TestOnlyTheLeaderRedirectsAndNotAfterAFailure(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	toBroker0 := func(pr *Response) { pr.Part.PreferredReadReplica = 0 }
	f.redirect()
	f.respond(records(0), toBroker0)
	require.EqualValues(t, testFollower, f.p.Health().Source)
	f.fail(kerr.KafkaStorageError)
	f.respond(records(0), toBroker0)
	require.EqualValues(t, testLeader, f.p.Health().Source)
}

func TestFollowerErrors(t *testing.T) {
	for name, test := range map[string]struct {
		err           *kerr.Error
		keepRetryable bool
		want          error
	}{
		"out of range":       {kerr.OffsetOutOfRange, true, nil},
		"retriable":          {kerr.KafkaStorageError, false, nil},
		"retriable and kept": {kerr.KafkaStorageError, true, kerr.KafkaStorageError},
		"a fenced epoch":     {kerr.FencedLeaderEpoch, true, nil},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{KeepRetryable: test.keepRetryable}, exactly(0))
			f.redirect()
			ev := f.eventsOf(func() { f.fail(test.err) })
			require.ErrorIs(t, ev.Err, test.err)
			require.Equal(t, time.Now(), ev.FailingSince)
			require.Equal(t, FetchState{Broker: testLeader, Missed: true}, f.p.FetchState())
			require.True(t, f.request().OmitRack)
			f.requireError(test.want)
		})
	}
}

func TestFollowerGetsTimeToLearnTheEpoch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		f.redirect()
		for n := range maxFollowerEpochRetries {
			f.fail(kerr.UnknownLeaderEpoch)
			require.EqualValues(t, testFollower, f.p.Health().Source)
			require.Equal(t, fetchsched.RetryBackoff(n+1), f.backoff())
		}
		f.fail(kerr.UnknownLeaderEpoch)
		require.EqualValues(t, testLeader, f.p.Health().Source)
		require.Zero(t, f.backoff())
		f.fail(kerr.KafkaStorageError)
		require.Equal(t, fetchsched.RetryBackoff(1), f.backoff(), "the follower's failures do not count against the leader")
	})
}

func TestReturnFromAFollower(t *testing.T) {
	unusable := errors.New("unusable")
	is := func(id int32) func(int32) bool { return func(follower int32) bool { return follower == id } }
	diverging := func(pr *Response) { pr.Part.DivergingEpoch.Epoch = 2 }
	for name, test := range map[string]struct {
		then   func(*fixture)
		want   int32
		logged error
	}{
		"it is unusable":    {func(f *fixture) { f.p.FallBackToLeader(is(testFollower), unusable) }, testLeader, unusable},
		"without a reason":  {func(f *fixture) { f.p.FallBackToLeader(is(testFollower), nil) }, testLeader, nil},
		"another one is":    {func(f *fixture) { f.p.FallBackToLeader(is(0), unusable) }, testFollower, nil},
		"a new leader":      {func(f *fixture) { f.p.SetLeader(0, 4) }, 0, nil},
		"a corrupt batch":   {func(f *fixture) { f.fetch(data(0, 1).Flip(70)) }, testLeader, errBatch},
		"a partial batch":   {func(f *fixture) { f.fetch(data(0, 1).Cut(20)) }, testLeader, errNoProgress},
		"a diverging epoch": {func(f *fixture) { f.respond(records(0), diverging) }, testLeader, ErrDiverging},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.redirect()
			require.ErrorIs(t, f.eventsOf(func() { test.then(f) }).Err, test.logged)
			require.Equal(t, test.want, f.p.FetchState().Broker)
			f.requireError(nil)
		})
	}
}

func TestReadReplicaExpires(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*fixture)
		want time.Duration
	}{
		"without a turn": {func(*fixture) {}, readreplica.IdleTimeout},
		"after one":      {func(f *fixture) { f.fetch(data(0, 1)) }, 30 * time.Second},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.redirect()
			test.then(f)
			_, result := f.offer(time.Now().Add(test.want - 1))
			require.Equal(t, Selected, result)
			_, result = f.offer(time.Now().Add(test.want))
			require.Equal(t, ReplicaExpired, result)
			f.p.Route()
			require.Equal(t, FetchState{Broker: testLeader, Missed: true}, f.p.FetchState())
		})
	}
}

func TestFollowerIsBehindUntilItHasTheLeadersRecords(t *testing.T) {
	for name, catchUp := range map[string]Response{"records": records(9, data(0, 1)), "its end offset": records(9)} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.redirect()
			f.p.ApplyEndOffsets(f.p.EndOffsetsQuery(time.Now(), time.Now()), time.Now(), 9, 9)
			f.respond(records(0))
			require.Equal(t, time.Now(), f.p.Health().BehindSince)
			f.respond(catchUp)
			require.Zero(t, f.p.Health().BehindSince)
		})
	}
}
