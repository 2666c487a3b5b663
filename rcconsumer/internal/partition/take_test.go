package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
)

func TestTurnEnds(t *testing.T) {
	batchBytes := int32(len(data(0, 1).Bytes()))
	type want struct {
		records        int
		more, midChunk bool
	}
	for name, test := range map[string]struct {
		limits    Limits
		records   int
		finishing bool
		want      want
	}{
		"with the buffer":           {Limits{Partition: 1 << 20}, 9, false, want{5, false, false}},
		"at the poll's limit":       {Limits{Partition: 1 << 20}, 2, false, want{2, true, true}},
		"with the open chunk":       {Limits{Partition: 1 << 20}, 9, true, want{1, true, false}},
		"at the partition's bytes":  {Limits{Partition: batchBytes}, 9, false, want{3, true, false}},
		"unless the user set those": {Limits{Partition: batchBytes, PartitionSet: true}, 9, false, want{5, false, false}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.p.ObserveTopicID(oldID)
			for offset := int64(0); offset < 6; offset += 2 {
				f.fetch(data(offset, offset+1))
			}
			f.take(1)
			f.p.env.Limits.Set(test.limits)
			var out Taken
			limit := fetchbuf.Limit{Records: test.records, Bytes: 1 << 20}
			cost, _ := f.p.Take(Visit{Limit: &limit, Chunk: fetchbuf.Limit{Records: 1, Bytes: 1 << 20}, Finishing: test.finishing}, &out)
			require.Equal(t, test.want, want{len(out.Fetched.Records), out.More, out.MidChunk})
			require.Equal(t, test.records-test.want.records, limit.Records)
			require.Less(t, limit.Bytes, int64(1<<20))
			require.True(t, cost.Resumed)
			require.Positive(t, cost.ChunkBytes)
			require.EqualValues(t, int32(test.want.records/2)*batchBytes, cost.WireBytes)
			require.Equal(t, oldID, out.TopicID)
			require.True(t, out.Few)
			require.EqualValues(t, 5-test.want.records, f.p.Buffered())
		})
	}
}

func TestLargeResponseTakesUpATurnAndTheNextAddsToIt(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 0).Size(largeFetchBytes))
	f.respond(records(5, data(1, 1).Size(largeFetchBytes)), func(pr *Response) { pr.Part.HighWatermark = 7; pr.Part.LogStartOffset = 1 })
	var out Taken
	for turn := 1; turn <= 2; turn++ {
		f.p.Take(Visit{Limit: &fetchbuf.Limit{Records: 9, Bytes: 1 << 20}}, &out)
		require.Len(t, out.Fetched.Records, turn)
		require.Equal(t, turn == 2, out.Few)
	}
	require.Equal(t, []int64{1, 5, 7}, []int64{out.Fetched.LogStartOffset, out.Fetched.LastStableOffset, out.Fetched.HighWatermark})
}

func TestTakeOneFinishesTheOpenChunk(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(data(10, 11))
	require.Nil(t, f.p.TakeOne())
	f.take(1)
	require.True(t, f.eventsOf(func() { require.EqualValues(t, 11, f.p.TakeOne().Offset) }).Freed)
	require.EqualValues(t, 11, f.selected(SelectProcessed))
	require.Nil(t, f.p.TakeOne())
}

func TestReturnedMarkerNeedsNoAcknowledgement(t *testing.T) {
	f := newMember(t, Config{KeepControl: true})
	f.fetch(data(10, 10).Txn(7), batchtest.Commit(11, 7))
	f.p.MarkRecord(f.take(2)[0])
	require.EqualValues(t, 12, f.selected(SelectMarked))
	require.EqualValues(t, 1, f.p.Snapshot().Stats.DeliveredRecords)
}

func TestOldestTimestamp(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 1), data(2, 3).LogAppendTime(77))
	for _, want := range []int64{batchtest.Timestamp(0), batchtest.Timestamp(1), 77, 77} {
		require.Equal(t, want, f.p.Snapshot().OldestTimestamp)
		f.take(1)
	}
	require.False(t, f.p.Snapshot().HasRecords)
}

func TestStatsAndTotals(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	kept, dropped := data(0, 2), data(3, 4).Txn(9)
	log := batchtest.Log{kept, dropped, batchtest.Abort(5, 9), batchtest.Commit(6, 8)}
	f.fetch(log...)
	f.take(1)
	f.p.FlushTotals()
	f.take(2)
	f.p.Close()
	keptBytes := int64(len(kept.Bytes()))
	require.Equal(t, Stats{
		DeliveredBatches: 1, DeliveredRecords: 3, DeliveredBytes: keptBytes,
		AbortedBatches: 1, AbortedRecords: 2, AbortedBytes: int64(len(dropped.Bytes())), ControlBatches: 2, FetchedBytes: int64(len(log.Bytes())),
	}, f.p.Snapshot().Stats)

	totals := f.p.env.Totals
	want := TopicTotals{DeliveredRecords: 3, DeliveredBytes: keptBytes, AbortedRecords: 2, CommitMarkers: 1, AbortMarkers: 1}
	for _, name := range []string{"t", ""} {
		topics, _ := totals.Snapshot()
		require.Equal(t, map[string]TopicTotals{name: want}, topics)
		require.Equal(t, name == "", len(totals.Names()) == 0)
		totals.Forget(map[string]bool{"t": true})
	}
}

func TestEvictLiveNeedsALongPauseAndALiveResponse(t *testing.T) {
	for name, test := range map[string]struct {
		liveOnly bool
		pause    time.Duration
		want     int64
	}{
		"both": {true, briefPause, 0}, "a brief pause": {true, briefPause - 1, 2}, "none": {true, 0, 2}, "another response": {false, briefPause, 2},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.respond(records(2, data(0, 1)), func(pr *Response) { pr.Lease.LiveOnly = test.liveOnly })
			if test.pause > 0 {
				f.pause()
			}
			time.Sleep(test.pause)
			f.p.EvictLive(time.Now())
			f.p.EvictLive(time.Now())
			require.Equal(t, []int64{test.want, test.want}, []int64{f.p.Buffered(), f.p.Health().Offset})
			require.True(t, f.p.NeedsBuffer())
		})
	}
}

// The log lost offsets 5 to 9 while they were buffered, and the reset went to the given offset.
func TestEvictionKeepsAReportOfLostRecords(t *testing.T) {
	for resetTo, want := range map[int64]int64{1: 1, 4: 2} {
		f := newFixture(t, Config{ResetPolicy: exactly(resetTo)}, exactly(0))
		f.fetch(data(0, 9))
		f.take(2)
		f.fail(kerr.OffsetOutOfRange)
		f.list(0, 5, 5)
		f.p.Evict()
		require.Equal(t, want, f.request().Offset)
		_, err := f.poll(1)
		require.ErrorAs(t, err, new(*kgo.ErrDataLoss))
		require.Equal(t, want, f.position())
	}
}

func TestBatchAboveTheLimitOfATurnIsReturned(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 1))
	f.p.env.Limits.Set(Limits{Partition: 1})
	f.take(2)
}

func TestNoChunkOfTheLatestPollIsProcessed(t *testing.T) {
	f := newMember(t, Config{})
	f.fetch(data(10, 11))
	f.fetch(data(12, 13))
	f.take(4)
	require.EqualValues(t, noCommit, f.selected(SelectProcessed))
}

func TestTakeWithinBatchLeavesTheLastRecordAndHooksToTake(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 3))
	f.take(1)
	require.True(t, f.p.TakeWithinBatch(1, new(Taken)))
	require.False(t, f.p.TakeWithinBatch(2, new(Taken)), "the end of the batch frees the response")
	f.p.env.Hooks.wantsRecords = true
	require.False(t, f.p.TakeWithinBatch(1, new(Taken)))
}

func TestEvictedRecordsBeforeAResetDoNotMoveThePosition(t *testing.T) {
	f := newFixture(t, Config{ResetPolicy: exactly(4)}, exactly(0))
	f.fetch(data(0, 9))
	f.take(2)
	f.fail(kerr.OffsetOutOfRange)
	f.list(0, 5, 5)
	f.p.Evict()
	f.p.lock()
	f.p.advanceLocked()
	f.p.unlock()
	require.EqualValues(t, 2, f.position())
}

func TestAppendToAPollLeavesTheNextRecordsIntact(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 2))
	_ = append(f.take(1), new(kgo.Record))
	require.EqualValues(t, 1, f.take(1)[0].Offset)
}

func TestPositionBeforeAStopHasTheEndAndEpochOfACompactedBatch(t *testing.T) {
	f := newFixture(t, Config{FailOnAnomaly: true}, exactly(0))
	f.fetch(data(0, 4).Keep(0, 1), data(5, 5).Txn(7).LeaderEpoch(4), batchtest.Abort(6, 7).LeaderEpoch(4))
	f.take(2)
	require.EqualValues(t, 5, f.position())
	require.EqualValues(t, 3, f.p.Snapshot().Position.NextEpoch)
}
