package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

func TestStartOffset(t *testing.T) {
	for name, test := range map[string]struct {
		start kgoopt.Offset
		want  int64
	}{
		"the start":         {kgoopt.Offset{At: kgoopt.AtStart}, 10},
		"after the start":   {kgoopt.Offset{At: kgoopt.AtStart, Relative: 3}, 13},
		"the end":           {kgoopt.Offset{At: kgoopt.AtEnd}, 20},
		"before the end":    {kgoopt.Offset{At: kgoopt.AtEnd, Relative: -3}, 17},
		"far before it":     {kgoopt.Offset{At: kgoopt.AtEnd, Relative: -30}, 10},
		"beyond the end":    {kgoopt.Offset{At: kgoopt.AtEnd, Relative: 3}, 20},
		"after a timestamp": {kgoopt.Offset{At: 1000, ByTime: true}, 11},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, test.start)
			require.EqualValues(t, -1, f.position())
			f.list(10, 20, 25)
			require.Equal(t, test.want, f.position())
			require.Equal(t, test.want, f.request().Offset)
		})
	}
}

func TestOffsetOutOfRange(t *testing.T) {
	start, end, none := kgoopt.Offset{At: kgoopt.AtStart}, kgoopt.Offset{At: kgoopt.AtEnd}, kgoopt.Offset{NoReset: true}
	for name, test := range map[string]struct {
		policy   kgoopt.Offset
		consumed bool     // offset 50 follows a returned record
		log      [3]int64 // start, LSO and high watermark
		want     int64
		err      string
	}{
		"in range after all":           {end, true, [3]int64{0, 40, 60}, 50, ""},
		"an old start offset":          {start, false, [3]int64{70, 80, 90}, 70, ""},
		"one with a reset to the end":  {end, false, [3]int64{70, 80, 90}, 80, ""},
		"deleted before they are read": {end, true, [3]int64{70, 80, 90}, 70, ""},
		"a shorter log":                {start, true, [3]int64{5, 20, 30}, 5, "lost records"},
		"one with a rewind":            {kgoopt.Offset{At: kgoopt.AtRewind}, true, [3]int64{5, 20, 30}, 6, "lost records"},
		"no reset":                     {none, true, [3]int64{70, 80, 90}, 50, errOutOfRange.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{ResetPolicy: test.policy}, exactly(49))
			if test.consumed {
				f.fetch(data(49, 49))
				f.take(1)
			} else {
				f.p.Seek(at(50))
			}
			f.fail(kerr.OffsetOutOfRange)
			require.False(t, f.p.Snapshot().Position.CaughtUp())
			f.list(test.log[0], test.log[1], test.log[2])
			if _, err := f.poll(1); test.err == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, test.err)
			}
			require.Equal(t, test.want, f.position())
		})
	}
}

func TestResetFollowsTheBufferedRecords(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 1))
	f.fail(kerr.OffsetOutOfRange)
	f.list(70, 80, 80)
	require.EqualValues(t, 70, f.request().Offset)
	f.take(1)
	require.EqualValues(t, 1, f.position())
	f.take(1)
	require.EqualValues(t, 70, f.position())
}

func TestOneLookupIsInFlightToALeader(t *testing.T) {
	f := newFixture(t, Config{}, kgoopt.Offset{At: kgoopt.AtEnd})
	stale := f.lookups().Reset
	require.Nil(t, f.lookups().Reset)
	f.p.SetLeader(2, 4)
	stale.SetResult(QueryEnd, ListedOffset{Offset: 99})
	f.p.ApplyReset(stale)
	require.EqualValues(t, -1, f.position())
	f.list(0, 20, 20)
	require.EqualValues(t, 20, f.position())
}

// The log has offsets 10 to 29, and its LSO is 20.
func TestResetJob(t *testing.T) {
	const consumedMillis, newestMillis, notFound = 9000, 7000, -1
	start, end := ListedOffset{Offset: 10, Epoch: 1}, ListedOffset{Offset: 20, Epoch: 2}
	listed := func(offset int64) ListedOffset { return ListedOffset{Offset: offset, Epoch: -1} }
	begins := func(spec kgoopt.Offset) ResetJob { return ResetJob{strategy: resetStrategy{spec: spec}} }
	leaves := func(from int64, policy kgoopt.Offset) ResetJob {
		return ResetJob{policy: policy, strategy: resetStrategy{outOfRange: true, from: from, consumed: time.UnixMilli(consumedMillis)}}
	}
	unread := func(from int64, startOption bool) ResetJob {
		return ResetJob{policy: kgoopt.Offset{At: kgoopt.AtRewind}, strategy: resetStrategy{outOfRange: true, from: from, startOption: startOption}}
	}
	rewind := kgoopt.Offset{At: kgoopt.AtRewind, Lookback: time.Second}
	lookback := kgoopt.Offset{At: kgoopt.AtLookback, Lookback: time.Second}
	const earliest, latest, newest = broker.Earliest, broker.Latest, broker.MaxTimestamp
	for name, test := range map[string]struct {
		job     ResetJob
		byTime  int64
		queries []int64
		want    ListedOffset
	}{
		"the start":             {begins(kgoopt.Offset{At: kgoopt.AtStart}), 0, []int64{earliest}, start},
		"the end":               {begins(kgoopt.Offset{At: kgoopt.AtEnd}), 0, []int64{earliest, latest}, end},
		"before it":             {begins(kgoopt.Offset{At: kgoopt.AtEnd, Relative: -1}), 0, []int64{earliest, latest}, listed(19)},
		"after offset 0":        {begins(kgoopt.Offset{Relative: 12}), 0, []int64{earliest, latest}, listed(12)},
		"a time":                {begins(kgoopt.Offset{At: 500, ByTime: true}), 15, []int64{earliest, latest, 500}, listed(15)},
		"one after all records": {begins(kgoopt.Offset{At: 9500, ByTime: true}), notFound, []int64{earliest, latest, 9500}, end},
		"time 0":                {begins(kgoopt.Offset{ByTime: true}), 10, []int64{earliest, latest, 0}, listed(10)},
		"a lookback past 1970":  {begins(kgoopt.Offset{At: kgoopt.AtLookback, Lookback: time.Hour}), 10, []int64{earliest, latest, newest, 0}, listed(10)},
		"a lookback":            {begins(lookback), 15, []int64{earliest, latest, newest, newestMillis - 1000}, listed(15)},
		"a rewind":              {leaves(40, rewind), 15, []int64{earliest, latest, latest, consumedMillis - 1000}, listed(15)},
		"one that finds none":   {leaves(40, rewind), notFound, []int64{earliest, latest, latest, consumedMillis - 1000}, listed(30)},
		"one must not skip":     {leaves(12, rewind), 15, []int64{earliest, latest, latest, consumedMillis - 1000}, listed(12)},
		"a reset to the start":  {leaves(40, kgoopt.Offset{At: kgoopt.AtStart}), 0, []int64{earliest, latest, latest}, start},
		"one to the end":        {leaves(10, kgoopt.Offset{At: kgoopt.AtEnd}), 0, []int64{earliest, latest, latest}, end},
		"a stored offset":       {unread(40, false), 0, []int64{earliest, latest, latest}, start},
		"a start option":        {unread(40, true), 0, []int64{earliest, latest, latest}, end},
		"one below the log":     {unread(5, true), 0, []int64{earliest, latest, latest}, start},
	} {
		j := &test.job
		results := [...]ListedOffset{QueryStart: start, QueryEnd: end, QueryHighWatermark: listed(30), QueryNewest: {Timestamp: newestMillis}, QueryTime: listed(test.byTime)}
		var queries []int64
		for q := range NumQueryKinds {
			if j.Needs(q) {
				queries = append(queries, j.Timestamp(q))
				j.SetResult(q, results[q])
				require.Equal(t, len(queries) < len(test.queries), j.NeedsAfter(q), name)
			}
		}
		require.Equal(t, test.queries, queries, name)
		got := j.resolve(j.strategy.spec)
		if j.strategy.outOfRange {
			got, _ = j.outOfRangeTarget(10, 30)
		}
		require.Equal(t, test.want, got, name)
	}
}

func TestLookbackInAnEmptyLogCountsFromNow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		j := ResetJob{strategy: resetStrategy{spec: kgoopt.Offset{At: kgoopt.AtLookback, Lookback: time.Hour}}}
		j.SetResult(QueryNewest, ListedOffset{Timestamp: -1})
		require.Equal(t, time.Now().Add(-time.Hour).UnixMilli(), j.Timestamp(QueryTime))
	})
}

func TestOnlyAStartOptionBeyondTheLogGoesToItsEnd(t *testing.T) {
	for name, test := range map[string]struct {
		stored, fetched bool
		want            int64
	}{"the option": {false, false, 20}, "a stored offset": {true, false, 5}, "it was in range": {false, true, 5}} {
		f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{At: kgoopt.AtRewind}}, kgoopt.Offset{At: 50, Epoch: -1, Stored: test.stored})
		if test.fetched {
			f.omit(50, 50)
		}
		f.fail(kerr.OffsetOutOfRange)
		require.Equal(t, &ResetEvent{From: 50, To: test.want}, f.eventsOf(func() { f.list(5, 20, 20) }).Reset, name)
	}
}

func TestSpuriousOutOfRangeIsRetriedWithBackoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := caughtUp(t, Config{})
		for _, step := range []struct {
			start, end int64
			backoff    time.Duration
		}{{10, 20, 50}, {0, 10, 100}, {0, 20, 200}} {
			f.fail(kerr.OffsetOutOfRange)
			f.list(step.start, step.end, step.end)
			require.Equal(t, step.backoff*time.Millisecond, f.backoff())
			require.EqualValues(t, 10, f.request().Offset)
		}
		f.fetch(data(10, 11))
		f.fail(kerr.OffsetOutOfRange)
		f.list(0, 20, 20)
		require.Equal(t, 50*time.Millisecond, f.backoff())
	})
}

func TestBufferedRecordsCountAsConsumedUntilASeek(t *testing.T) {
	for seek, want := range map[bool]int64{false: 70, true: 80} {
		f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{At: kgoopt.AtEnd}}, exactly(0))
		f.fetch(data(0, 1))
		f.fail(kerr.TopicAuthorizationFailed)
		if seek {
			f.take(1)
			f.p.Seek(at(5))
		}
		f.fail(kerr.OffsetOutOfRange)
		f.list(70, 80, 80)
		require.Equal(t, want, f.request().Offset)
	}
}

func TestResetVerifiesATopicIDThatFetchesLack(t *testing.T) {
	for version, want := range map[int16]topicid.ID{MaxVersionWithoutIDs: oldID, MaxVersionWithoutIDs + 1: topicid.None} {
		f := newFixture(t, Config{}, exactly(0))
		f.version = version
		f.p.ObserveTopicID(oldID)
		f.fail(kerr.OffsetOutOfRange)
		require.Equal(t, want, f.lookups().Reset.UnverifiedID)
	}
}

func TestStartAtACommitNeedsAGroup(t *testing.T) {
	f := newFixture(t, Config{}, kgoopt.Offset{At: kgoopt.AtCommitted})
	f.list(0, 9, 9)
	f.requireError(ErrNoCommittedOffset)
	require.True(t, f.p.Health().Stop.Active())
}
