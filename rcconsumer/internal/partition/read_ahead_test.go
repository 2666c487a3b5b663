package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// With these limits, a response of 1,000 bytes is a sample, and 4,000 bytes are a backlog.
var aheadLimits = readahead.Limits{Connections: 1, Range: 8000, Request: 8000, Window: 1 << 20}

func sample(offset int64) batchtest.Batch { return data(offset, offset).Size(1000) }

// withBacklog returns a partition that has fetched the first of 100 records.
func withBacklog(t *testing.T) *fixture {
	f := newFixture(t, Config{}, exactly(0))
	f.p.ObserveTopicID(oldID)
	f.respond(records(100, sample(0)))
	return f
}

func (f *fixture) backlog() Backlog { return f.p.Backlog(aheadLimits, readahead.Extent{}, time.Now()) }

func (f *fixture) handOver() *Stream {
	return f.p.HandOver(testLeader, aheadLimits, readahead.Extent{}, time.Now())
}

// deliver passes a range that was received some time ago.
func (f *fixture) deliver(s *Stream, offset int64, age time.Duration, pr Response) (StreamState, bool) {
	lease := f.p.env.Budget.ReserveAhead(1)
	lease.Fill(0)
	defer lease.Release()
	pr.Target = &s.Target
	pr.ResponseInfo = f.responseInfo(lease)
	pr.Fetcher = nil
	pr.Received = time.Now().Add(-age)
	return s.Deliver(&pr, readahead.Measure(pr.Part.RecordBatches, offset), offset)
}

func TestOnlyALargeResponseOfABacklogIsASample(t *testing.T) {
	for name, test := range map[string]struct {
		pr          Response
		connections int
		want        bool
	}{
		"a sample":           {records(100, sample(0)), 1, true},
		"a small response":   {records(100, data(0, 0)), 1, false},
		"the whole log":      {records(1, sample(0)), 1, false},
		"without read-ahead": {records(100, sample(0)), 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			result := f.respond(test.pr, func(pr *Response) { pr.AheadLimits.Connections = test.connections })
			require.Equal(t, test.want, !result.Sample.Empty())
			require.Equal(t, result.Sample, f.backlog().Sample)
			require.Equal(t, test.want, f.handOver() != nil)
		})
	}
}

func TestBacklog(t *testing.T) {
	for name, test := range map[string]struct {
		then             func(*fixture)
		offsets          int64
		buffered, earned bool
	}{
		"a buffered sample":    {func(*fixture) {}, 99, true, false},
		"a consumed one":       {func(f *fixture) { f.take(1) }, 99, false, true},
		"a seek":               {func(f *fixture) { f.take(1); f.p.Seek(at(50)) }, 0, false, false},
		"and a new sample":     {func(f *fixture) { f.take(1); f.p.Seek(at(50)); f.respond(records(100, sample(50))) }, 49, true, false},
		"few records are left": {func(f *fixture) { f.p.Seek(at(96)); f.respond(records(100, sample(96))) }, 0, true, false},
		"none are":             {func(f *fixture) { f.take(1); f.respond(records(100, data(1, 98), sample(99))) }, 0, true, false},
		"a small response":     {func(f *fixture) { f.respond(records(100, data(1, 1))) }, 0, true, false},
		"after a look-ahead": {func(f *fixture) {
			f.take(1)
			f.respond(records(2, data(1, 1).Txn(7)), func(pr *Response) { pr.Part.HighWatermark = 100 })
			f.respond(records(100, batchtest.Commit(2, 7)))
			f.respond(records(100, batchtest.Commit(2, 7)))
			f.respond(records(100, sample(3)))
		}, 96, true, true},
		"a pause":            {(*fixture).pause, 0, true, false},
		"a failure":          {func(f *fixture) { f.fail(kerr.KafkaStorageError) }, 0, true, false},
		"a suspect topic ID": {func(f *fixture) { f.p.VerifyTopicID(newID, time.Now()) }, 0, true, false},
		"a useless range":    {func(f *fixture) { f.handOver().Return(0, time.Now().Add(time.Hour)) }, 0, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := withBacklog(t)
			test.then(f)
			b := f.backlog()
			require.InDelta(t, test.offsets*int64(len(sample(0).Bytes())), b.Bytes, 100)
			require.Equal(t, []bool{test.buffered, test.earned}, []bool{b.Buffered, b.Earned})
		})
	}
}

func TestFetcherLeavesOutAStreamUntilItIsReturned(t *testing.T) {
	f := withBacklog(t)
	require.Nil(t, f.p.HandOver(testFollower, aheadLimits, readahead.Extent{}, time.Now()))
	s := f.handOver()
	require.Nil(t, f.handOver())
	require.False(t, f.fetchable())
	require.False(t, f.p.FetchState().Missed)

	state, ok := f.deliver(s, 1, 0, records(200, sample(1), sample(2)))
	require.True(t, ok)
	size := int64(len(sample(0).Bytes()))
	require.Equal(t, StreamState{Valid: true, Offset: 3, End: 200, Queued: 3 * size, HasRoom: true}, state)
	require.Equal(t, 2, f.backlog().Sample.Batches)
	_, ok = f.deliver(s, 4, 0, records(200, sample(4)))
	require.False(t, ok, "it would skip offset 3")
	f.take(1)
	require.True(t, s.State(time.Now()).Earned)

	s.Return(7, time.Time{})
	require.Equal(t, 3*size+7, f.p.Snapshot().Stats.FetchedBytes)
	require.EqualValues(t, 3, f.request().Offset)
	f.handOver()
	s.Return(0, time.Time{})
	require.False(t, f.fetchable(), "an earlier stream cannot end a later one")
}

func TestStreamIsInvalidAfter(t *testing.T) {
	for name, change := range map[string]func(*State){
		"a seek":             func(p *State) { p.Seek(at(1)) },
		"a new leader":       func(p *State) { p.SetLeader(2, 3) },
		"a suspect topic ID": func(p *State) { p.VerifyTopicID(newID, time.Now()) },
	} {
		t.Run(name, func(t *testing.T) {
			f := withBacklog(t)
			s := f.handOver()
			change(f.p)
			state, ok := f.deliver(s, 1, 0, records(100, sample(1)))
			require.Equal(t, []bool{false, false}, []bool{state.Valid, ok})
			require.Zero(t, s.Evict(0))
			require.EqualValues(t, 1, f.p.Health().Offset)
		})
	}
}

func TestStreamEvictsOnlyAboveTheLimit(t *testing.T) {
	f := withBacklog(t)
	s := f.handOver()
	size := s.State(time.Now()).Queued
	require.Zero(t, s.Evict(size))
	require.Equal(t, size, s.Evict(size-1))
	require.Zero(t, f.request().Offset)
}

func TestCorruptRangeIsLeftToTheFetcher(t *testing.T) {
	f := withBacklog(t)
	state, ok := f.deliver(f.handOver(), 1, 0, records(100, sample(1), sample(2).Flip(70)))
	require.False(t, ok)
	require.EqualValues(t, 2, state.Offset)
	f.take(2)
	f.requireError(nil)
}

func TestStreamOutlastsASkim(t *testing.T) {
	f := withBacklog(t)
	f.leaveRoom(0)
	state, ok := f.deliver(f.handOver(), 1, 0, records(100, batchtest.Abort(1, 7), sample(2).Txn(7)))
	require.True(t, ok)
	require.EqualValues(t, 3, state.Offset)
}

func TestOldRangeThatReachesTheEndIsOutdated(t *testing.T) {
	for name, test := range map[string]struct {
		offset int64
		age    time.Duration
		want   bool
	}{"old": {99, MaxEndsAge + 1, true}, "recent": {99, MaxEndsAge, false}, "below the end": {98, time.Second, false}} {
		subtest(t, name, func(t *testing.T) {
			f := withBacklog(t)
			began := time.Now()
			time.Sleep(time.Minute)
			f.deliver(f.handOver(), 1, test.age, records(100, sample(test.offset)))
			f.take(2)
			require.Equal(t, test.want, f.outdated())
			require.True(t, f.p.ConfirmsTopicID(oldID, began, false))
		})
	}
}

func TestNeedsOnlyScan(t *testing.T) {
	for name, test := range map[string]struct {
		version int16
		change  func(*kmsg.FetchResponseTopicPartition)
		want    bool
	}{
		"records":           {minFetchVersion, func(*kmsg.FetchResponseTopicPartition) {}, true},
		"an old version":    {minFetchVersion - 1, func(*kmsg.FetchResponseTopicPartition) {}, false},
		"an error":          {13, func(p *kmsg.FetchResponseTopicPartition) { p.ErrorCode = 1 }, false},
		"a read replica":    {minRackVersion, func(p *kmsg.FetchResponseTopicPartition) { p.PreferredReadReplica = 0 }, false},
		"before KIP-392":    {minRackVersion - 1, func(p *kmsg.FetchResponseTopicPartition) { p.PreferredReadReplica = 0 }, true},
		"a diverging epoch": {13, func(p *kmsg.FetchResponseTopicPartition) { p.DivergingEpoch.EndOffset = 0 }, false},
	} {
		pr := records(1, data(0, 0))
		pr.ResponseInfo = &ResponseInfo{Version: test.version}
		test.change(pr.Part)
		require.Equal(t, test.want, pr.NeedsOnlyScan(), name)
	}
}
