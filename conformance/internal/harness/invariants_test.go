package harness

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

// fetchOfSize returns a Fetch observation with one record at offset, whose value
// has size bytes.
func fetchOfSize(t *testing.T, offset int64, size int) *model.FetchObservation {
	t.Helper()
	raw, err := model.ProduceBatch{ProducerID: 7, BaseSequence: 0, Transactional: true, Values: [][]byte{bytes.Repeat([]byte{'.'}, size)}}.Encode()
	require.NoError(t, err)
	batches, _, problem := model.Parse(raw)
	require.Nil(t, problem)
	batches[0].Base = offset
	batches[0].Last = offset
	return &model.FetchObservation{
		Partition: p0, Isolation: model.ReadCommitted, Version: 12, FetchOffset: offset, Body: raw, Batches: batches, Received: time.Now(),
		LastStableOffset: offset + 1, HighWatermark: offset + 1, AbortedTxns: []model.AbortedTxn{},
	}
}

// retainedBytes returns the size of the record data retained for all Fetch
// responses.
func (t *T) retainedBytes() (n int) {
	for _, v := range t.fetches {
		n += len(v.Body)
		for i := range v.Batches {
			n += len(v.Batches[i].Raw)
		}
	}
	return n
}

// A scenario that waits for the log cleaner reads the log repeatedly, so its
// record data is discarded. Other scenarios retain the data to check it against
// the log.
func TestFetchDataIsDiscardedForCleanedLogs(t *testing.T) {
	cleaned, retained := newOfflineT(), newOfflineT()
	cleaned.compacted = true
	for offset := range int64(100) {
		cleaned.recordFetch(fetchOfSize(t, offset, 1<<16))
		retained.recordFetch(fetchOfSize(t, offset, 1<<16))
	}
	require.Zero(t, cleaned.retainedBytes())
	require.Greater(t, retained.retainedBytes(), 100<<16)
	require.Len(t, cleaned.fetches, 100)
	require.EqualValues(t, 100, cleaned.fetches[99].End())
	require.Equal(t, 100, cleaned.result.Judged["U7"])
	require.Empty(t, cleaned.result.Findings)
}

// Responses are checked before their data is discarded, and a response that
// violates an invariant is retained as evidence.
func TestDiscardedFetchesAreStillChecked(t *testing.T) {
	tr := newOfflineT()
	tr.compacted = true
	tr.recordFetch(fetchOfSize(t, 5, 10))
	bad := fetchOfSize(t, 6, 10)
	bad.Batches[0].CRCValid = false
	tr.recordFetch(bad)
	failed := fetchOfSize(t, 7, 10)
	failed.ErrorCode = 1
	failed.Batches[0].CRCValid = false
	tr.recordFetch(failed)
	tr.checkFetches(nil)
	tr.attachLogs(nil)
	require.Equal(t, 2, tr.result.Judged["U7"])
	var found []string
	for _, f := range tr.result.Findings {
		found = append(found, f.Invariant)
	}
	require.Equal(t, []string{"U7"}, found, "%+v", tr.result.Findings)
	require.NotNil(t, tr.result.Findings[0].fetches[0].Body)

	tr = newOfflineT()
	tr.compacted = true
	tr.recordFetch(fetchOfSize(t, 5, 10))
	tr.recordFetch(fetchOfSize(t, 3, 10))
	tr.checkFetches(nil)
	require.Equal(t, "U10", tr.result.Findings[0].Invariant)
	require.Contains(t, tr.result.Findings[0].Exchanges[0], "HW 6; details not retained")
}

// Goroutines that share a connection may record their responses in any order.
func TestFetchesAreCheckedInReceiveOrder(t *testing.T) {
	tr := newOfflineT()
	now := time.Now()
	for _, n := range []int64{2, 1, 3} {
		tr.recordFetch(&model.FetchObservation{Partition: p0, Version: 12, HighWatermark: n, Received: now.Add(time.Duration(n))})
	}
	tr.checkFetches(nil)
	require.Empty(t, tr.result.Findings)
	require.Equal(t, 2, tr.result.Judged["U10"])

	tr = newOfflineT()
	for _, n := range []int64{2, 1, 3} {
		tr.recordFetch(&model.FetchObservation{Partition: p0, Version: 12, HighWatermark: n, Received: now.Add(time.Duration(-n))})
	}
	tr.checkFetches(nil)
	require.Len(t, tr.result.Findings, 2)
}

func TestFetchPastLogEndIsNotCheckedAgainstLog(t *testing.T) {
	tr := newOfflineT()
	raw, err := model.ProduceBatch{ProducerID: 7, BaseSequence: 0, Transactional: true, Values: [][]byte{{1}}}.Encode()
	require.NoError(t, err)
	batches, _, problem := model.Parse(raw)
	require.Nil(t, problem)
	l := model.NewLog(p0, 0, 1, batches) // the marker at offset 1 is not yet below the high watermark
	v := &model.FetchObservation{Partition: p0, Isolation: model.ReadCommitted, LastStableOffset: 2, HighWatermark: 2, Batches: batches}
	require.Empty(t, tr.applyRules(v, l))
	v.LastStableOffset = 1
	v.HighWatermark = 1
	require.NotEmpty(t, tr.applyRules(v, l))
}

// Responses recorded out of order must not look like offsets moving backwards.
func TestFetchesSortByReceiveTime(t *testing.T) {
	now := time.Now()
	first := &model.FetchObservation{Conn: 1, HighWatermark: 5, LastStableOffset: 5, Received: now}
	second := &model.FetchObservation{Conn: 1, HighWatermark: 9, LastStableOffset: 9, Received: now.Add(1)}
	fetches := []*model.FetchObservation{second, first}
	var history model.MonotonicityChecker
	for _, v := range sortByReceived(fetches) {
		violations, _ := history.Check(v)
		require.Empty(t, violations)
	}
	require.Equal(t, second, fetches[0], "sorting must not modify its input")
}
