package partition

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

func TestPosition(t *testing.T) {
	for name, test := range map[string]struct {
		then                  func(*fixture)
		position, fetchOffset int64
	}{
		"buffered records":            {func(f *fixture) { f.fetch(data(0, 4)) }, 0, 5},
		"a part of a batch":           {func(f *fixture) { f.fetch(data(0, 4)); f.take(2) }, 2, 5},
		"aborted data before records": {func(f *fixture) { f.fetch(aborted(0, 2), data(3, 4)) }, 3, 5},
		"aborted data after them":     {func(f *fixture) { f.fetch(data(0, 1), aborted(2, 4)); f.take(1) }, 1, 5},
		"which are then returned":     {func(f *fixture) { f.fetch(data(0, 1), aborted(2, 4)); f.take(2) }, 5, 5},
		"in a later response":         {func(f *fixture) { f.fetch(data(0, 1)); f.take(2); f.fetch(aborted(2, 4)) }, 5, 5},
		"a gap":                       {func(f *fixture) { f.fetch(data(0, 1), data(8, 9)); f.take(2) }, 8, 10},
		"an error":                    {func(f *fixture) { f.fetch(data(0, 1)); f.take(1); f.fail(kerr.TopicAuthorizationFailed) }, 1, 2},
		"an empty response":           {func(f *fixture) { f.omit(9, 9) }, 0, 0},
		"an eviction":                 {func(f *fixture) { f.fetch(data(0, 4)); f.take(2); f.p.Evict() }, 2, 2},
		"dropped chunks":              {func(f *fixture) { f.fetch(data(0, 4)); f.take(2); f.p.DropDecoded(); f.take(1) }, 3, 5},
		"a seek":                      {func(f *fixture) { f.fetch(data(0, 4)); f.p.Seek(at(3)) }, 3, 3},
		"a revocation":                {func(f *fixture) { f.fetch(data(0, 4)); f.take(2); f.p.Revoke(false) }, 2, 5},
		"an aborted transaction":      {func(f *fixture) { f.fetch(data(0, 4)); f.take(2); f.p.EndTransaction(false) }, 0, 0},
		"a committed one":             {func(f *fixture) { f.fetch(data(0, 4)); f.take(2); f.p.EndTransaction(true) }, 2, 5},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{InGroup: true}, exactly(0))
			test.then(f)
			require.Equal(t, test.position, f.position())
			require.Equal(t, test.fetchOffset, f.p.Health().Offset)
		})
	}
}

func TestSeekDiscards(t *testing.T) {
	for name, given := range map[string]func(*fixture){
		"records": func(f *fixture) { f.fetch(data(0, 4)) },
		"errors":  func(f *fixture) { f.fail(kerr.TopicAuthorizationFailed) },
		"a stop":  func(f *fixture) { f.fail(kerr.OffsetOutOfRange); f.list(5, 9, 9) },
		"a reset": func(f *fixture) { f.fail(kerr.OffsetOutOfRange) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{NoReset: true}}, exactly(0))
			inFlight := f.request()
			given(f)
			f.p.Seek(at(7))
			f.respond(Response{Target: &inFlight, Part: batchtest.Log{data(0, 8)}.Partition(nil)})
			require.False(t, f.p.Pollable())
			require.False(t, f.p.Health().Stop.Active())
			require.True(t, f.p.FetchState().Missed, "it is due at once")
			require.EqualValues(t, 7, f.request().Offset)
		})
	}
}

func TestSeekToThePositionKeepsTheBuffer(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 4))
	f.take(2)
	f.p.Seek(kgo.EpochOffset{Epoch: 3, Offset: 2})
	require.EqualValues(t, 2, f.take(1)[0].Offset)
}

func TestResumeReportsBufferedRecords(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 4))
	require.True(t, f.p.Resume())
	f.take(5)
	require.False(t, f.p.Resume())
}

// Otherwise a waiting poll would stall.
func TestPollsAreNotifiedOfAnythingToTake(t *testing.T) {
	for name, transition := range map[string]func(*fixture){
		"records":      func(f *fixture) { f.fetch(data(5, 6)) },
		"an error":     func(f *fixture) { f.fail(kerr.TopicAuthorizationFailed) },
		"a stop":       func(f *fixture) { f.fail(kerr.OffsetOutOfRange); f.list(8, 9, 9) },
		"a truncation": func(f *fixture) { f.p.SetLeader(testLeader, 4); f.validate(EpochEnd{Epoch: 3, End: 2}) },
		"a recreation": func(f *fixture) { f.fail(kerr.UnknownTopicID); f.p.ObserveTopicID(topicid.ID{2}) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{NoReset: true}}, exactly(0))
			f.p.ObserveTopicID(topicid.ID{1})
			f.fetch(data(0, 4))
			f.take(5)
			f.events = nil
			transition(f)
			require.True(t, f.p.Pollable())
			require.True(t, slices.ContainsFunc(f.events, func(ev Events) bool { return ev.Ready }))
		})
	}
}

func TestTakingTheLastRecordOfAResponseReportsFreeMemory(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	f.fetch(data(10, 11))
	for _, want := range []bool{false, true} {
		f.events = nil
		f.take(1)
		require.Equal(t, want, slices.ContainsFunc(f.events, func(ev Events) bool { return ev.Freed }))
	}
}

func TestTotalsCountAbortedRecordsAndMarkers(t *testing.T) {
	f := newFixture(t, Config{}, exactly(10))
	f.fetch(data(10, 11), aborted(12, 14), batchtest.Commit(15, 8), batchtest.Commit(16, 9))
	topics, _ := f.p.env.Totals.Snapshot()
	got := topics["t"]
	require.Equal(t, []int64{2, 2, 1}, []int64{got.AbortedRecords, got.CommitMarkers, got.AbortMarkers})
}

// The epoch is committed with the offset, and the next owner validates it.
func TestPositionHasTheEpochOfTheBatchBeforeIt(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*fixture)
		want kgo.EpochOffset
	}{
		"a buffered batch": {func(f *fixture) { f.fetch(data(10, 11).LeaderEpoch(4)) }, kgo.EpochOffset{Epoch: 3, Offset: 10}},
		"a gap":            {func(f *fixture) { f.fetch(data(11, 16).LeaderEpoch(4)) }, kgo.EpochOffset{Epoch: 3, Offset: 11}},
		"a marker":         {func(f *fixture) { f.fetch(batchtest.Commit(10, 7).LeaderEpoch(0), data(11, 12)) }, kgo.EpochOffset{Offset: 11}},
		"a seek":           {func(f *fixture) { f.p.Seek(kgo.EpochOffset{Epoch: 2, Offset: 4}) }, kgo.EpochOffset{Epoch: 2, Offset: 4}},
		"one without it":   {func(f *fixture) { f.p.Seek(kgo.EpochOffset{Offset: 4}) }, at(4)},
		"a reset":          {func(f *fixture) { f.fail(kerr.OffsetOutOfRange); f.list(50, 50, 50) }, at(50)},
	} {
		f := caughtUp(t, Config{})
		test.then(f)
		pos := f.p.Snapshot().Position
		require.Equal(t, test.want, kgo.EpochOffset{Epoch: pos.NextEpoch, Offset: pos.Next}, name)
		require.Equal(t, name == "a seek", f.lookups().Validation != nil, name)
	}
}

func TestSeekToThePositionDiscardsAnError(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 4))
	f.fail(kerr.TopicAuthorizationFailed)
	f.p.Seek(at(0))
	require.False(t, f.p.Pollable())
}

func TestPositionIsNotCaughtUpBeforeAReset(t *testing.T) {
	f := newFixture(t, Config{}, exactly(5))
	f.omit(0, 0)
	require.True(t, f.p.Snapshot().Position.ResetPending, "it is beyond the end")
	f = caughtUp(t, Config{})
	f.p.SetLeader(2, 4)
	f.validate(EpochEnd{Epoch: 3, End: 4})
	require.True(t, f.p.Snapshot().Position.ResetPending, "no poll has returned the error")
}

func TestStoppedPartitionIsNotCaughtUp(t *testing.T) {
	f := newFixture(t, Config{FailOnAnomaly: true}, exactly(0))
	f.fetch(data(0, 0).Txn(7), batchtest.Abort(1, 7))
	f.requireError(errAnomaly)
	require.True(t, f.p.Snapshot().Position.ResetPending)
}
