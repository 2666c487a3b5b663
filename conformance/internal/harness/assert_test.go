package harness

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func TestProfileIncludes(t *testing.T) {
	for _, p := range []Profile{Destructive, Soak} {
		for _, other := range Profiles {
			require.Equal(t, p == other, p.Includes(other), "%s includes %s", p, other)
		}
	}
	require.True(t, Extended.Includes(Smoke))
	require.True(t, Standard.Includes(Standard))
	require.False(t, Standard.Includes(Extended))
	require.False(t, Extended.Includes(Destructive))
}

func TestWantAbortedTxns(t *testing.T) {
	log := batchtest.Log{
		batchtest.Data(0, 1).Txn(7), batchtest.Data(2, 2).Txn(8), batchtest.Data(3, 3),
		batchtest.Abort(4, 8), batchtest.Data(5, 5).Txn(8), batchtest.Commit(6, 8), batchtest.Abort(7, 7),
	}
	seven, eight := model.AbortedTxn{ProducerID: 7, FirstOffset: 0}, model.AbortedTxn{ProducerID: 8, FirstOffset: 2}
	for _, c := range []struct {
		name     string
		from, to int // range of batches in the response
		list     []model.AbortedTxn
		want     []model.AbortedTxn
		ok       bool
	}{
		{"exact", 0, 7, []model.AbortedTxn{seven, eight}, []model.AbortedTxn{seven, eight}, true},
		{"different order", 0, 7, []model.AbortedTxn{eight, seven}, []model.AbortedTxn{seven, eight}, true},
		{"one missing", 0, 7, []model.AbortedTxn{seven}, []model.AbortedTxn{seven, eight}, false},
		{"all missing", 0, 7, nil, []model.AbortedTxn{seven, eight}, false},
		{"duplicate", 0, 7, []model.AbortedTxn{seven, eight, seven}, []model.AbortedTxn{seven, eight}, false},
		{"one extra", 0, 7, []model.AbortedTxn{seven, eight}, []model.AbortedTxn{seven}, false},
		{"one listed, none expected", 5, 7, []model.AbortedTxn{eight}, nil, false},
		{"none", 5, 7, nil, nil, true},
		{"beyond the data, listed", 0, 1, []model.AbortedTxn{seven, eight}, []model.AbortedTxn{seven, eight}, true},
		{"beyond the data, trimmed", 0, 1, []model.AbortedTxn{seven}, []model.AbortedTxn{seven, eight}, true},
		{"marker only, trimmed", 3, 7, nil, []model.AbortedTxn{eight}, true},
		{"marker only, listed", 3, 7, []model.AbortedTxn{eight}, []model.AbortedTxn{eight}, true},
		{"shifted", 0, 7, []model.AbortedTxn{seven, {ProducerID: 8, FirstOffset: 3}}, []model.AbortedTxn{seven, eight}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			batches, _, problem := model.Parse(log.Bytes())
			require.Nil(t, problem)
			tr := newOfflineT()
			a := FetchResult{FetchObservation: &model.FetchObservation{Partition: p0, AbortedTxns: c.list, Batches: batches[c.from:c.to]}}
			require.Equal(t, c.ok, tr.WantAbortedTxns(a, c.want...))
			require.Equal(t, c.ok, len(tr.result.Findings) == 0)
		})
	}
}

func TestExpectedLogDiff(t *testing.T) {
	b := &ExpectedLog{Txns: []*ExpectedTxn{
		{producerID: 7, Offsets: []int64{0, 1, 3}, Outcome: model.Aborted},
		{producerID: 8, Offsets: []int64{2}, Outcome: model.Committed},
	}}
	txns := func() []model.Transaction {
		return []model.Transaction{
			{ProducerID: 7, First: 0, Last: 3, Outcome: model.Aborted},
			{ProducerID: 8, First: 2, Last: 2, Outcome: model.Committed},
		}
	}
	tests := []struct {
		name   string
		change func(*model.Log)
		want   string
	}{
		{"equal", func(*model.Log) {}, ""},
		{"one missing", func(l *model.Log) { l.Transactions = l.Transactions[:1] }, "1 transactions, not 2"},
		{"different first offset", func(l *model.Log) { l.Transactions[1].First = 1 }, "no transaction of pid 8 that begins at 2"},
		{"different last offset", func(l *model.Log) { l.Transactions[0].Last = 1 }, "pid 7 0..1 aborted, not 0..3 aborted"},
		{"different outcome", func(l *model.Log) { l.Transactions[1].Outcome = model.Open }, "pid 8 2..2 open, not 2..2 committed"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := &model.Log{Transactions: txns()}
			tt.change(l)
			require.Equal(t, tt.want, b.Diff(l))
		})
	}
}

func TestExpectedLogVisible(t *testing.T) {
	b := &ExpectedLog{nonTransactional: []int64{4}, Txns: []*ExpectedTxn{
		{Offsets: []int64{0, 1}, Outcome: model.Aborted},
		{Offsets: []int64{5, 2}, Outcome: model.Committed},
		{Offsets: []int64{6}, Outcome: model.Open},
	}}
	require.Equal(t, []int64{2, 4, 5}, b.Visible(0, 10))
	require.Equal(t, []int64{4}, b.Visible(3, 5))
	require.Equal(t, 1, b.Count(model.Aborted))
}

func TestAbortedTxnListDiff(t *testing.T) {
	a, b, c := model.AbortedTxn{ProducerID: 1}, model.AbortedTxn{ProducerID: 2, FirstOffset: 5}, model.AbortedTxn{ProducerID: 1, FirstOffset: 9}
	list := func(entries ...model.AbortedTxn) []model.AbortedTxn { return entries }
	require.Equal(t, abortedTxnDiff{}, diffAbortedTxns(list(b, a), list(a, b, c), list(a)))
	require.Equal(t, abortedTxnDiff{wrong: list(c)}, diffAbortedTxns(list(a, c), list(a, b), list(a)))
	require.Equal(t, abortedTxnDiff{twice: list(a, a)}, diffAbortedTxns(list(a, a, b, a), list(a, b), list(a, b)))
	require.Equal(t, abortedTxnDiff{missing: list(a, b)}, diffAbortedTxns(nil, list(a, b), list(a, b)))
}

// sampleExpectedRecords returns the read_committed records of a log with
// non-transactional records at offsets 0, 2 and 4, an aborted record at 1, its
// abort marker at 3, and an open transaction at 5.
func sampleExpectedRecords(t *testing.T) ExpectedRecords {
	t.Helper()
	var batches []model.Batch
	offset := int64(0)
	for _, w := range []model.ProduceBatch{
		{ProducerID: -1}, {ProducerID: 7, Transactional: true}, {ProducerID: -1}, {}, {ProducerID: -1}, {ProducerID: 8, Transactional: true},
	} {
		w.Values = [][]byte{{byte('a' + offset)}}
		raw, err := w.Encode()
		require.NoError(t, err)
		parsed, _, problem := model.Parse(raw)
		require.Nil(t, problem)
		b := parsed[0]
		b.Base = offset
		b.Last = offset
		if offset == 3 {
			b.ProducerID = 7
			b.Attributes = 1<<4 | 1<<5
			b.Kind = model.AbortMarker
		}
		batches = append(batches, b)
		offset++
	}
	l := model.NewLog(model.Partition{Topic: "t"}, 0, offset, batches)
	w := ExpectedRecords{Log: l, isolation: model.ReadCommitted, End: l.LSO()}
	offsets, err := l.VisibleOffsets(0, w.End)
	require.NoError(t, err)
	w.Records, err = RecordsAt(l.Batches, offsets)
	require.NoError(t, err)
	return w
}

func TestExpectedRecordsDiff(t *testing.T) {
	w := sampleExpectedRecords(t)
	record := func(offset int64) Delivered { return Delivered{Offset: offset, Value: []byte{byte('a' + offset)}} }
	for _, test := range []struct {
		name    string
		from    int64
		got     []Delivered
		offset  int64
		message string
		kind    MismatchKind
		short   bool
	}{
		{"aborted record", 0, []Delivered{record(0), record(1), record(2), record(4)}, 1, "offset 1, aborted, is returned", ExtraRecord, false},
		{"control record", 0, []Delivered{record(0), record(2), record(3), record(4)}, 3, "offset 3, control, is returned", ExtraRecord, false},
		{"record of an open transaction", 0, []Delivered{record(0), record(2), record(4), record(5)}, 5, "offset 5, open and at or above end offset 5, is returned", ExtraRecord, false},
		{"offset not in the log", 0, []Delivered{record(0), record(2), record(4), record(9)}, 9, "offset 9, not in the log, is returned", ExtraRecord, false},
		{"record before the start offset", 1, []Delivered{record(0), record(2), record(4)}, 0, "offset 0, before the requested offset, is returned", ExtraRecord, false},
		{"missing record", 0, []Delivered{record(0), record(4)}, 2, "offset 2, plain, is missing", MissingRecord, false},
		{"missing last record", 0, []Delivered{record(0), record(2)}, 4, "offset 4, plain, is missing", MissingRecord, true},
		{"nothing", 0, nil, 0, "offset 0, plain, is missing", MissingRecord, true},
		{"duplicate record", 0, []Delivered{record(0), record(0), record(2), record(4)}, 0, "offset 0 comes after offset 0", OtherMismatch, false},
		{"records out of order", 0, []Delivered{record(0), record(2), record(0)}, 0, "offset 0 comes after offset 2", OtherMismatch, false},
		{"different value", 0, []Delivered{{Offset: 0, Value: []byte("z")}, record(2), record(4)}, 0, "offset 0 has a different key or value", OtherMismatch, false},
		{"empty key instead of null", 0, []Delivered{{Offset: 0, Key: []byte{}, Value: []byte("a")}, record(2), record(4)}, 0, "offset 0 has a different key or value", OtherMismatch, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			require.Equal(t, &Mismatch{test.offset, test.message, test.kind, test.short}, w.From(test.from).Diff(test.got))
		})
	}
	require.Nil(t, w.Diff([]Delivered{record(0), record(2), record(4)}))
	require.Nil(t, w.From(3).Diff([]Delivered{record(4)}))
	require.Nil(t, w.From(5).Diff(nil))
	require.False(t, w.endsWithVisibleRecord())
}
