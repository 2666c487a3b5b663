package harness

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

// wide is a view of a batch of so many bytes at an offset.
func wide(t *testing.T, offset int64, size int) *model.FetchObservation {
	t.Helper()
	raw, err := model.ProduceBatch{ProducerID: 7, BaseSequence: 0, Transactional: true, Values: [][]byte{bytes.Repeat([]byte{'.'}, size)}}.Encode()
	require.NoError(t, err)
	batches, _, problem := model.Parse(raw)
	require.Nil(t, problem)
	batches[0].Base, batches[0].Last = offset, offset
	return &model.FetchObservation{
		Partition: p0, Isolation: model.ReadCommitted, Version: 12, FetchOffset: offset, Body: raw, Batches: batches, Received: time.Now(),
		LastStableOffset: offset + 1, HighWatermark: offset + 1, AbortedTxns: []model.AbortedTxn{},
	}
}

// bytesKept are those of all answers that a trial holds on to.
func (t *T) bytesKept() (n int) {
	for _, v := range t.fetches {
		n += len(v.Body)
		for i := range v.Batches {
			n += len(v.Batches[i].Raw)
		}
	}
	return n
}

// A trial that waits for a cleaner reads the log again and again, and keeps none
// of it; one whose answers are held against the log keeps them.
func TestAnswersThatNoLogIsHeldAgainstAreNotKept(t *testing.T) {
	cleaned, held := bare(), bare()
	cleaned.cleaned = true
	for offset := range int64(100) {
		cleaned.recordFetch(wide(t, offset, 1<<16))
		held.recordFetch(wide(t, offset, 1<<16))
	}
	require.Zero(t, cleaned.bytesKept())
	require.Greater(t, held.bytesKept(), 100<<16)
	require.Len(t, cleaned.fetches, 100)
	require.EqualValues(t, 100, cleaned.fetches[99].End())
	require.Equal(t, 100, cleaned.result.InvariantChecks["U7"])
	require.Empty(t, cleaned.result.Findings)
}

// What is not kept is judged all the same, and what was wrong is kept.
func TestAnswersThatAreNotKeptAreJudged(t *testing.T) {
	tr := bare()
	tr.cleaned = true
	tr.recordFetch(wide(t, 5, 10))
	bad := wide(t, 6, 10)
	bad.Batches[0].CRCValid = false
	tr.recordFetch(bad)
	failed := wide(t, 7, 10)
	failed.ErrorCode, failed.Batches[0].CRCValid = 1, false
	tr.recordFetch(failed)
	tr.judgeViews(nil)
	tr.illustrate(nil)
	require.Equal(t, 2, tr.result.InvariantChecks["U7"])
	var found []string
	for _, f := range tr.result.Findings {
		found = append(found, f.Invariant)
	}
	require.Equal(t, []string{"U7"}, found, "%+v", tr.result.Findings)
	require.NotNil(t, tr.result.Findings[0].Fetches[0].Body)

	tr = bare()
	tr.cleaned = true
	tr.recordFetch(wide(t, 5, 10))
	tr.recordFetch(wide(t, 3, 10))
	tr.judgeViews(nil)
	require.Equal(t, "U10", tr.result.Findings[0].Invariant)
	require.Contains(t, tr.result.Findings[0].Exchanges[0], "HW 6; nothing else was kept")
}

// Goroutines on one connection keep their answers in any order.
func TestAnswersAreJudgedInTheirOrder(t *testing.T) {
	tr := bare()
	now := time.Now()
	for _, n := range []int64{2, 1, 3} {
		tr.recordFetch(&model.FetchObservation{Partition: p0, Version: 12, HighWatermark: n, Received: now.Add(time.Duration(n))})
	}
	tr.judgeViews(nil)
	require.Empty(t, tr.result.Findings)
	require.Equal(t, 2, tr.result.InvariantChecks["U10"])

	tr = bare()
	for _, n := range []int64{2, 1, 3} {
		tr.recordFetch(&model.FetchObservation{Partition: p0, Version: 12, HighWatermark: n, Received: now.Add(time.Duration(-n))})
	}
	tr.judgeViews(nil)
	require.Len(t, tr.result.Findings, 2)
}

// Answers that reach beyond the log are not held against it.
func TestAnswersBeyondTheLog(t *testing.T) {
	tr := bare()
	raw, err := model.ProduceBatch{ProducerID: 7, BaseSequence: 0, Transactional: true, Values: [][]byte{{1}}}.Encode()
	require.NoError(t, err)
	batches, _, problem := model.Parse(raw)
	require.Nil(t, problem)
	l := model.NewLog(p0, 0, 1, batches) // its marker at 1 is not below the high watermark yet
	v := &model.FetchObservation{Partition: p0, Isolation: model.ReadCommitted, LastStableOffset: 2, HighWatermark: 2, Batches: batches}
	require.Empty(t, tr.rules(v, l))
	v.LastStableOffset, v.HighWatermark = 1, 1
	require.NotEmpty(t, tr.rules(v, l))
}

// Answers of one connection that were kept in another order than they came
// are no step back.
func TestViewsAreJudgedInTheOrderInWhichTheyCame(t *testing.T) {
	now := time.Now()
	first := &model.FetchObservation{Conn: 1, HighWatermark: 5, LastStableOffset: 5, Received: now}
	second := &model.FetchObservation{Conn: 1, HighWatermark: 9, LastStableOffset: 9, Received: now.Add(1)}
	views := []*model.FetchObservation{second, first}
	var history model.MonotonicityChecker
	for _, v := range inOrder(views) {
		breaches, _ := history.Check(v)
		require.Empty(t, breaches)
	}
	require.Equal(t, second, views[0], "the order in which they were kept is not touched")
}
