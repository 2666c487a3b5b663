package segment

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
)

func TestMissingMarker(t *testing.T) {
	const missing = "corrupt .*a marker is missing: producer 1 wrote offsets 0 to 1 in epoch 0.*#a-lost-marker"
	const unwritten = "corrupt .*a marker is missing: producer 1 wrote offsets 0 to . in epoch 0.*every replica.*#a-marker-that-is-never-written"
	first, second, commit := txn(1, 0, 1), txn(1, 3, 3).Epoch(1), bt.Commit(4, 1).Epoch(2)
	for name, tt := range map[string]struct {
		log, index     []byte
		want, problems string // want has the delivered offsets, the unknown records and the LSO
	}{
		"next commits":      {log(first, second, commit), nil, "[3] 2 5", missing},
		"next aborts":       {log(first, second, bt.Abort(4, 1).Epoch(2)), index(1, 0, 4, 5), "[] 2 5", missing},
		"next is open":      {log(first, bt.Data(3, 3), txn(1, 4, 4).Epoch(1)), nil, "[] 2 0", missing},
		"next is emptied":   {log(first, bt.Empty(3, 3).Txn(1).Epoch(1), bt.Commit(4, 1).Epoch(1)), nil, "[] 2 5", missing},
		"only next commit":  {log(first, commit, bt.Data(5, 5)), nil, "[5] 2 6", missing},
		"only next abort":   {log(first, bt.Abort(4, 1).Epoch(2), bt.Data(5, 5)), index(1, 0, 4, 5), "[5] 2 6", "note .*may be missing"},
		"emptied marker":    {log(first, bt.EmptyControl(2, 1), txn(1, 3, 3), bt.Commit(4, 1)), nil, "[3] 2 5", missing},
		"emptied and stuck": {log(first, bt.EmptyControl(2, 1), bt.Data(3, 3)), nil, "[] 2 0", missing},
		"twice":             {log(first, second, txn(1, 5, 5).Epoch(2), bt.Commit(6, 1).Epoch(3)), nil, "[5] 3 7", missing + "\ncorrupt .*offsets 3 to 3"},
		"other producers": {
			log(first, txn(2, 3, 3), txn(3, 4, 4), txn(1, 5, 5).Epoch(1), bt.Abort(6, 2), bt.Commit(7, 1).Epoch(2)), index(2, 3, 6, 0), "[] 2 4", missing,
		},

		"no gap":              {log(first, bt.Data(2, 2), second, commit), nil, "[2 3] 2 5", unwritten},
		"no gap, next aborts": {log(first, bt.Data(2, 2), second, bt.Abort(4, 1).Epoch(2)), index(1, 0, 4, 5), "[2] 2 5", unwritten},
		"gap in a batch":      {log(txn(1, 0, 2).Keep(0), second, commit), nil, "[3] 1 5", unwritten},
		"earlier gap":         {log(txn(1, 0, 0), txn(1, 2, 2), second, commit), nil, "[3] 2 5", unwritten},

		"same epoch":       {log(first, txn(1, 3, 3), bt.Commit(4, 1)), nil, "[0 1 3] 0 5", ""},
		"own marker":       {log(first, bt.Commit(4, 1).Epoch(1), bt.Data(5, 5)), nil, "[0 1 5] 0 6", ""},
		"late commit":      {log(first, bt.Commit(2, 1).Epoch(2)), nil, "[0 1] 0 3", ""},
		"first is emptied": {log(bt.Empty(0, 1).Txn(1), second, commit), nil, "[3] 0 5", ""},
	} {
		t.Run(name, func(t *testing.T) {
			l := files{"0.log": tt.log, "0.txnindex": tt.index}.open(t)
			requireVerify(t, l, tt.problems)
			offsets, s, _ := read(t, l)
			require.Equal(t, tt.want, fmt.Sprint(offsets, s.Unknown, s.LastStableOffset))

			var recomputed []byte
			_, err := l.Scan(t.Context(), Visitor{}.withTransaction(func(t *Transaction) {
				if e, ok := t.IndexEntry(); ok {
					recomputed = e.AppendTo(recomputed)
				}
			}))
			require.NoError(t, err)
			require.Equal(t, tt.index, recomputed)
		})
	}
}
