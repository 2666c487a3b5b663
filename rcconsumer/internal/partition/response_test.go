package partition

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

func TestResponseIsLiveIfItHasFewRecordsAfterTheEnd(t *testing.T) {
	large := data(10, 10).Size(fetchsched.FewBytes)
	for name, test := range map[string]struct {
		given func(*fixture)
		pr    Response
		want  bool
	}{
		"small records":            {func(*fixture) {}, records(20, data(10, 19)), true},
		"a large one and a marker": {func(*fixture) {}, records(12, large), true},
		"more of them":             {func(*fixture) {}, records(13, large), false},
		"behind buffered records":  {func(f *fixture) { f.fetch(data(10, 10)) }, records(12, data(11, 11)), false},
		"of a backlog":             {func(f *fixture) { f.respond(records(1e6, data(10, 10))); f.take(1) }, records(1e6, data(11, 11)), false},
	} {
		t.Run(name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.given(f)
			require.Equal(t, test.want, f.eventsOf(func() { f.respond(test.pr) }).Live)
		})
	}
}

func TestFetchResult(t *testing.T) {
	for name, test := range map[string]struct {
		pr         Response
		otherBytes int
		first      bool
		want       FetchResult
	}{
		"records":                    {records(12, data(10, 11)), 0, false, FetchResult{Progressed: true, Served: true, Buffered: true, Pinned: true}},
		"aborted records":            {records(13, aborted(10, 12)), 0, false, FetchResult{Progressed: true, Served: true}},
		"a corrupt batch":            {records(12, data(10, 11).Flip(70)), 0, false, FetchResult{Served: true, BadBatch: true}},
		"at the end":                 {records(10), 100, false, FetchResult{Served: true}},
		"displaced":                  {records(11), 100, false, FetchResult{Displaced: true}},
		"cut short":                  {records(13, data(10, 11)), 1000, false, FetchResult{Progressed: true, Served: true, Buffered: true, Pinned: true, Displaced: true}},
		"cut short by its own limit": {records(13, data(10, 11)), 0, false, FetchResult{Progressed: true, Served: true, Buffered: true, Pinned: true}},
		"complete beside others":     {records(12, data(10, 11)), 1000, false, FetchResult{Progressed: true, Served: true, Buffered: true, Pinned: true}},
		"the start of a backlog":     {records(1e6, data(10, 11)), 1000, false, FetchResult{Progressed: true, Served: true, Buffered: true, Pinned: true}},
		"a displaced backlog":        {records(1e6), 100, false, FetchResult{}},
		"first in the response":      {records(11), 100, true, FetchResult{Served: true}},
		"in one without any record":  {records(11), 0, false, FetchResult{Served: true}},
	} {
		t.Run(name, func(t *testing.T) {
			f := caughtUp(t, Config{})
			test.pr.First = test.first
			require.Equal(t, test.want, f.respond(test.pr, func(pr *Response) { pr.TotalBytes = test.otherBytes }))
		})
	}
}

func TestFetchNeedsIsolationLevels(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.version = minFetchVersion - 1
	f.fetch(data(0, 1))
	f.requireError(errVersion)
	f.version = minFetchVersion
	f.fetch(data(0, 1))
	f.take(2)
}

func TestFirstFetchOfAMemberIsReported(t *testing.T) {
	f := newMember(t, Config{})
	require.True(t, f.eventsOf(func() { f.omit(10, 10) }).FirstFetch)
	require.False(t, f.eventsOf(func() { f.omit(10, 10) }).FirstFetch)
}

func TestMissingPartitionIsAFailureUnlessThrottledOrStale(t *testing.T) {
	f := caughtUp(t, Config{})
	stale := f.request()
	f.p.Seek(at(10))
	f.p.MissFetch(&stale, f.responseInfo(nil))
	f.p.MissFetch(new(f.request()), &ResponseInfo{Throttled: true})
	require.False(t, f.p.Health().Failing)
	f.p.MissFetch(new(f.request()), f.responseInfo(nil))
	require.ErrorIs(t, f.p.Health().Fetch.Err, ErrOmitted)
}

func TestCorruptBatchIsFetchedAgainAfterTheRecordsBeforeIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		f.fetch(data(0, 1), data(2, 3).Flip(70), data(4, 5))
		polled, err := f.poll(9)
		require.NoError(t, err)
		require.Len(t, polled, 2)
		f.requireError(errBatch)
		require.ErrorIs(t, f.p.Health().Fetch.Err, errBatch)
		require.Equal(t, fetchsched.StuckBackoff(1), f.backoff())
		require.EqualValues(t, 2, f.request().Offset)
	})
}

func TestAnomalies(t *testing.T) {
	unlisted := func(offset, producer int64) []batchtest.Entry {
		return []batchtest.Entry{data(offset, offset).Txn(producer), batchtest.Abort(offset+1, producer)}
	}
	log := slices.Concat([]batchtest.Entry{data(0, 1)}, unlisted(2, 7), []batchtest.Entry{data(4, 4)}, unlisted(5, 8))
	t.Run("are reported", func(t *testing.T) {
		f := newFixture(t, Config{ReportAborted: true}, exactly(0))
		scan := f.eventsOf(func() { f.fetch(log...) }).Scan
		require.Len(t, scan.Aborted, 2)
		require.Equal(t, Anomaly{Kind: "missing", Topic: "t", Offset: 2, ProducerID: 7, Detail: "transaction not listed"}, scan.Anomalies[0])
		_, kinds := f.p.env.Totals.Snapshot()
		require.Equal(t, []int64{2, 2}, []int64{f.p.Snapshot().Stats.Anomalies, kinds["missing"]})
		f.take(3)
		require.Nil(t, f.eventsOf(func() { f.fetch(data(7, 7)) }).Scan)
	})
	t.Run("stop the partition, also after an eviction", func(t *testing.T) {
		f := newFixture(t, Config{FailOnAnomaly: true}, exactly(0))
		f.fetch(log...)
		f.p.Evict()
		f.fetch(data(0, 1), data(2, 4))
		f.take(2)
		f.requireError(errAnomaly)
		require.EqualValues(t, 2, f.position())
		require.False(t, f.fetchable())
	})
}

// probeDue makes a check rule out tiered storage for the empty responses below end.
func (f *fixture) probeDue(end int64) {
	f.t.Helper()
	require.True(f.t, f.eventsOf(func() { f.respond(records(end)) }).LookupDue)
	require.Equal(f.t, time.Now(), f.p.Health().EmptySince)
	f.p.ApplyTailCheck(f.lookups().TailCheck, broker.TailLocal)
	time.Sleep(f.backoff())
	require.True(f.t, f.plan().Probe())
}

func (f *fixture) probe(end int64) Events {
	return f.eventsOf(func() { f.respond(records(end), func(pr *Response) { pr.Probe = true }) })
}

func TestCompactedTailIsCaughtUpAfterTwoProbes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, Config{}, exactly(0))
		f.respond(records(15, data(0, 9)))
		f.probeDue(15)
		f.p.MissFetch(new(f.request()), &ResponseInfo{Probe: true, Throttled: true})
		require.False(t, f.plan().Probe(), "a throttled probe starts over")
		f.probeDue(15)
		require.False(t, f.probe(15).Moved)
		require.True(t, f.probe(15).Moved)
		require.EqualValues(t, 15, f.p.Snapshot().Position.ReadableLag(), "records are buffered")
		f.take(10)
		require.True(t, f.p.Snapshot().Position.CaughtUp())
		require.EqualValues(t, 10, f.position())
	})
}

func TestEmptyResponseAtTheLSOStartsTheLookAhead(t *testing.T) {
	f := newFixture(t, Config{RequireMarkers: true}, exactly(0))
	f.respond(records(4, data(0, 1).Txn(7)))
	require.False(t, f.p.cursor.Wait().LooksAhead())
	f.omit(2, 4)
	require.True(t, f.p.cursor.Wait().LooksAhead())
}
