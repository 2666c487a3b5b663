package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// A leader or log change invalidates a refresh in flight. A seek or eviction does not.
func TestStaleEndOffsetsAreDropped(t *testing.T) {
	for name, test := range map[string]struct {
		interleave func(*fixture)
		want       int64
	}{
		"no change":    {func(*fixture) {}, 90},
		"a seek":       {func(f *fixture) { f.p.Seek(at(7)) }, 90},
		"an eviction":  {func(f *fixture) { f.p.Evict() }, 90},
		"a new leader": {func(f *fixture) { f.p.SetLeader(2, 4) }, 50},
		"a new epoch":  {func(f *fixture) { f.p.SetLeader(testLeader, 4) }, 50},
		"a reset":      {func(f *fixture) { f.fail(kerr.OffsetOutOfRange); f.list(55, 60, 60) }, -1},
		"a recreated topic": {func(f *fixture) {
			f.p.ObserveTopicID(topicid.ID{1})
			f.fail(kerr.UnknownTopicID)
			f.p.ObserveTopicID(topicid.ID{2})
		}, -1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.fetch(data(0, 49))
			q := f.p.EndOffsetsQuery(time.Now(), time.Now())
			test.interleave(f)
			sentAt := time.Now().Add(time.Second)
			f.p.ApplyEndOffsets(q, sentAt, 90, 95)
			require.Equal(t, test.want, f.p.Snapshot().Position.LastStableOffset)
			updatedAt := f.p.Snapshot().Position.UpdatedAt
			require.Equal(t, test.want == 90, sentAt.Equal(updatedAt), "UpdatedAt is the request time")
			f.p.ApplyEndOffsets(q, sentAt.Add(-time.Hour), 90, 95)
			require.Equal(t, updatedAt, f.p.Snapshot().Position.UpdatedAt, "an older response keeps UpdatedAt")
		})
	}
}

// An incremental response omits a partition whose high watermark is unchanged,
// but its LSO may still have moved.
func TestOmittedPartitionIsFreshOnlyIfLSOIsUnchanged(t *testing.T) {
	for name, test := range map[string]struct {
		readUncommitted bool
		offset, lso, hw int64
		fresh           bool
	}{
		"blocked at the last stable offset": {false, 50, 50, 70, true},
		"read to the end":                   {true, 70, 70, 70, true},
		"read past an open transaction":     {true, 70, 50, 70, false},
		"above the last stable offset":      {false, 60, 50, 70, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{ReadUncommitted: test.readUncommitted}, exactly(test.offset))
			f.omit(test.lso, test.hw)
			require.Equal(t, test.fresh, !f.p.Snapshot().Position.UpdatedAt.IsZero())
		})
	}
}

// An incremental response omits a partition only if it has no error.
func TestUnchangedPartitionClearsFetchFailure(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fail(kerr.KafkaStorageError)
	require.True(t, f.p.Health().Fetch.Active())
	f.omit(0, 0)
	require.False(t, f.p.Health().Failing)
}

func TestHealthOmitsFailuresThatAreNotRetried(t *testing.T) {
	f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{NoReset: true}}, exactly(0))
	f.fail(kerr.KafkaStorageError)
	f.fail(kerr.OffsetOutOfRange)
	f.list(5, 9, 9)
	h := f.p.Health()
	require.Equal(t, []bool{true, true, false, true}, []bool{h.Owned, h.Failing, h.Fetch.Active(), h.Stop.Active()})
	f.p.Revoke(false)
	require.False(t, f.p.Health().Owned)
}

func TestEndOffsetsGoBackOnlyWithANewEpoch(t *testing.T) {
	type offsets struct{ start, lso, highWatermark int64 }
	for name, test := range map[string]struct {
		epoch          int32
		response, want offsets
	}{
		"higher":                 {3, offsets{6, 21, 31}, offsets{6, 21, 31}},
		"lower":                  {3, offsets{4, 19, 29}, offsets{5, 20, 30}},
		"lower in a new epoch":   {4, offsets{0, 0, 0}, offsets{0, 0, 0}},
		"unknown in a new epoch": {4, offsets{-1, -1, -1}, offsets{5, 20, 30}},
	} {
		f := newFixture(t, Config{}, exactly(20))
		respond := func(o offsets) {
			f.respond(records(o.lso), func(pr *Response) { pr.Part.LogStartOffset = o.start; pr.Part.HighWatermark = o.highWatermark })
		}
		respond(offsets{5, 20, 30})
		f.p.SetLeader(testLeader, test.epoch)
		respond(test.response)
		pos := f.p.Snapshot().Position
		require.Equal(t, test.want, offsets{pos.LogStartOffset, pos.LastStableOffset, pos.HighWatermark}, name)
	}
}

func TestHeldSinceIsWhenTheLSOBeganToBeBlocked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(10))
		began := time.Now()
		second := func(n int) time.Time {
			return map[bool]time.Time{true: began.Add(time.Duration(n) * time.Second)}[n >= 0]
		}
		for i, step := range []struct {
			lso, highWatermark         int64
			stableSince, heldBackSince int
			heldBack                   int64
		}{{-1, 4, -1, -1, 0}, {0, 4, 1, 1, 4}, {5, 5, 2, -1, 0}, {5, 8, 2, 3, 3}, {5, 9, 2, 3, 4}, {10, 12, 5, 5, 2}, {11, 12, 6, 6, 1}} {
			ev := f.eventsOf(func() {
				f.p.ApplyEndOffsets(f.p.EndOffsetsQuery(began, began), time.Now(), step.lso, step.highWatermark)
			})
			require.Equal(t, step.lso == 10, ev.Moved, "it has caught up")
			s := f.p.Snapshot()
			require.Equal(t, []time.Time{second(step.stableSince), second(step.heldBackSince)}, []time.Time{s.Position.StableSince, s.HeldBackSince}, i)
			require.Equal(t, step.heldBack, s.Position.HeldBack(), i)
			time.Sleep(time.Second)
		}
		f.fail(kerr.OffsetOutOfRange)
		f.list(50, 50, 50)
		require.Zero(t, f.p.Snapshot().HeldBackSince)
	})
}
