package model_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

func TestTransactionOutcomes(t *testing.T) {
	for _, c := range []struct {
		name, log, want string
		lso             int64
		visible         []int64
	}{
		{
			"committed and aborted", twoProducers,
			"0..1 committed pid 7/0 | 2 aborted pid 8/0 | 3 plain | 4 abort marker pid 8/0 | 5 commit marker pid 7/0", 6,
			[]int64{0, 1, 3},
		},
		{"open", "batch 0\nbatch 1 producer=7 txn\nbatch 2", "0 plain | 1 open pid 7/0 | 2 plain", 1, []int64{0, 2}},
		{
			"LSO at the oldest open transaction", "batch 0 producer=7 txn\nbatch 1 producer=8 txn\nbatch 2 producer=9 txn\ncommit 3 producer=7",
			"0 committed pid 7/0 | 1 open pid 8/0 | 2 open pid 9/0 | 3 commit marker pid 7/0", 1,
			[]int64{0},
		},
		{
			"idempotent non-transactional batch", "batch 0 producer=7\nabort 1 producer=7",
			"0 plain | 1 abort marker pid 7/0", 2,
			[]int64{0},
		},
		{
			"marker without data", "abort 0 producer=7\nbatch 1 producer=7 txn\ncommit 2 producer=7",
			"0 abort marker pid 7/0 | 1 committed pid 7/0 | 2 commit marker pid 7/0", 3,
			[]int64{1},
		},
		{
			"the first marker decides", "batch 0 producer=7 txn\ncommit 1 producer=7\nabort 2 producer=7",
			"0 committed pid 7/0 | 1 commit marker pid 7/0 | 2 abort marker pid 7/0", 3,
			[]int64{0},
		},
		{
			"other control types leave the transaction open", "batch 0 producer=7 txn\ncontrol 1 producer=7 type=5\nempty 2 producer=7 txn control",
			"0 open pid 7/0 | 1 control pid 7/0 | 2 empty control pid 7/0", 0, nil,
		},
		{"compacted batch", "batch 0-4 records=1,3\nbatch 5", "0..4 plain | 5 plain", 6, []int64{1, 3, 5}},
		{
			"TV2 epochs", "batch 0 producer=7 txn epoch=3\nabort 1 producer=7 epoch=4\nbatch 2 producer=7 txn epoch=4\ncommit 3 producer=7 epoch=5",
			"0 aborted pid 7/3 | 1 abort marker pid 7/4 | 2 committed pid 7/4 | 3 commit marker pid 7/5", 4,
			[]int64{2},
		},
		{"open below the log start", "log-start 3\nbatch 2-4 producer=7 txn", "2..4 open pid 7/0", 3, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := logOf(t, c.log)
			require.Equal(t, c.want, l.String())
			require.Equal(t, c.lso, l.LSO())
			visible, err := l.VisibleOffsets(l.Start, l.End)
			require.NoError(t, err)
			require.Equal(t, c.visible, visible)
		})
	}
}

func TestMarkerEpoch(t *testing.T) {
	for _, c := range []struct{ name, log, want string }{
		{"the same epoch", "batch 0 producer=7 txn epoch=3\ncommit 1 producer=7 epoch=3", ""},
		{"the next epoch", "batch 0 producer=7 txn epoch=3\ncommit 1 producer=7 epoch=4", ""},
		{"a much later epoch", "batch 0 producer=7 txn epoch=3\nabort 1 producer=7 epoch=9", ""},
		{"no data", "batch 0 producer=7 txn epoch=3\ncommit 1 producer=7 epoch=3\nabort 2 producer=7 epoch=1", ""},
		{"still open", "batch 0 producer=7 txn epoch=3", ""},
		{"older epoch", "batch 0 producer=7 txn epoch=3\ncommit 1 producer=7 epoch=2", "U9"},
		{"epoch older than the last batch", "batch 0 producer=7 txn epoch=3\nbatch 1 producer=7 txn epoch=4\nabort 2 producer=7 epoch=3", "U9"},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.Equal(t, c.want, strings.Join(names(model.CheckMarkerEpoch(logOf(t, c.log))), ", "))
		})
	}
}

func TestRequiredAborts(t *testing.T) {
	l := logOf(t, alternating)
	first, second := model.AbortedTxn{ProducerID: 7, FirstOffset: 3}, model.AbortedTxn{ProducerID: 7, FirstOffset: 9}
	require.Equal(t, []model.AbortedTxn{first, second}, l.RequiredAborts(0, 13))
	require.Equal(t, []model.AbortedTxn{first}, l.RequiredAborts(0, 4))
	require.Equal(t, []model.AbortedTxn{first}, l.RequiredAborts(5, 9))
	require.Equal(t, []model.AbortedTxn(nil), l.RequiredAborts(6, 9), "the range contains only the marker")
	require.Equal(t, []model.AbortedTxn{second}, l.RequiredAborts(7, 13))
	require.Equal(t, []model.AbortedTxn(nil), l.RequiredAborts(0, 3))
}

func TestMergeOlderRestoresDeletedBatches(t *testing.T) {
	older := logOf(t, "batch 0-1 producer=7 txn\nbatch 2\nabort 3 producer=7")
	newer := logOf(t, "log-start 2\nbatch 2\nabort 3 producer=7\nbatch 4")
	l := newer.MergeOlder(older)
	require.Equal(t, "0..1 aborted pid 7/0 | 2 plain | 3 abort marker pid 7/0 | 4 plain", l.String())
	require.True(t, l.Complete)
	require.EqualValues(t, 0, l.Start)
	require.EqualValues(t, 5, l.End)

	t.Run("log start inside a batch", func(t *testing.T) {
		newer := logOf(t, "log-start 1\nbatch 0-1 producer=7 txn\nbatch 2\nabort 3 producer=7\nbatch 4")
		require.Equal(t, l.String(), newer.MergeOlder(older).String())
	})
	t.Run("all records deleted", func(t *testing.T) {
		newer := logOf(t, "log-start 4\nhw 4")
		require.Equal(t, older.String(), newer.MergeOlder(older).String())
	})
	t.Run("gap between snapshots", func(t *testing.T) {
		newer := logOf(t, "log-start 6\nbatch 6")
		require.Equal(t, "6 plain", newer.MergeOlder(older).String())
	})
	t.Run("no older snapshot", func(t *testing.T) { require.Same(t, newer, newer.MergeOlder(nil)) })
	t.Run("nothing was deleted", func(t *testing.T) { require.Same(t, older, older.MergeOlder(older)) })
}

// The Java consumer drops a producer's transactional batches from the listed
// first offset up to the producer's next abort marker in the response.
func TestDeliveredOffsets(t *testing.T) {
	for _, c := range []struct {
		name, response string
		want           []int64
	}{
		{"aborted transaction listed", "aborted producer=8 first=2" + twoProducers, []int64{0, 1, 3}},
		{"aborted transaction not listed", twoProducers, []int64{0, 1, 2, 3}},
		{"fetch offset inside a batch", "fetch 1\naborted producer=8 first=2" + twoProducers, []int64{1, 3}},
		{"commit marker does not stop filtering", "aborted producer=7 first=0\nbatch 0 producer=7 txn\ncommit 1 producer=7\nbatch 2 producer=7 txn", nil},
		{"abort marker stops filtering", "aborted producer=7 first=0\nbatch 0 producer=7 txn\nabort 1 producer=7\nbatch 2 producer=7 txn", []int64{2}},
		{"abort marker without data stops filtering", "aborted producer=7 first=0\nabort 1 producer=7\nbatch 2 producer=7 txn", []int64{2}},
		{"empty control batch does not stop filtering", "aborted producer=7 first=0\nempty 1 producer=7 txn control\nbatch 2 producer=7 txn", nil},
		{"non-transactional batches are kept", "aborted producer=7 first=0\nbatch 0 producer=7\nbatch 1", []int64{0, 1}},
		{"first offset inside a batch drops the whole batch", "aborted producer=7 first=1\nbatch 0-2 producer=7 txn", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := responseOf(t, c.response)
			got, err := model.DeliveredOffsets(v.AbortedTxns, v.Batches, v.FetchOffset)
			require.NoError(t, err)
			require.Equal(t, c.want, got)
		})
	}
}

func TestFormatOffsets(t *testing.T) {
	require.Equal(t, "none", model.FormatOffsets(nil))
	require.Equal(t, "0..2 5 7..9", model.FormatOffsets([]int64{0, 1, 2, 5, 7, 8, 9}))
	var many []int64
	for i := range int64(40) {
		many = append(many, 2*i)
	}
	require.Equal(t, "0 2 4 6 8 10 12 14 16 18 20 22 and 28 more", model.FormatOffsets(many))
}

func TestDifference(t *testing.T) {
	a, b := model.Difference([]int64{0, 1, 4, 5}, []int64{1, 2, 5, 9})
	require.Equal(t, []int64{0, 4}, a)
	require.Equal(t, []int64{2, 9}, b)
	a, b = model.Difference(nil, []int64{3})
	require.Nil(t, a)
	require.Equal(t, []int64{3}, b)
}
