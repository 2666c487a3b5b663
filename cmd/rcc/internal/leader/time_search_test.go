package leader

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/segment"
)

// Every record and marker has reached the time.
func TestTimeSearchFindsTheFirstCommittedRecord(t *testing.T) {
	for name, tt := range map[string]struct {
		log        bt.Log
		from, want int64
		done       bool
	}{
		"marker":                 {bt.Log{bt.Commit(0, 7), bt.Data(1, 2)}, 0, 1, true},
		"inside a batch":         {bt.Log{bt.Data(0, 2)}, 1, 1, true},
		"retry after an abort":   {bt.Log{bt.Data(0, 0).Txn(7), bt.Abort(1, 7), bt.Data(2, 2).Txn(7), bt.Data(3, 3).Txn(7), bt.Commit(4, 7)}, 0, 2, true},
		"earlier commits later":  {bt.Log{bt.Data(0, 0).Txn(7), bt.Data(1, 1).Txn(8), bt.Commit(2, 8), bt.Commit(3, 7)}, 0, 0, true},
		"later commits later":    {bt.Log{bt.Data(0, 0).Txn(7), bt.Data(1, 1).Txn(8), bt.Commit(2, 7), bt.Commit(3, 8)}, 0, 0, true},
		"later stays open":       {bt.Log{bt.Data(0, 0).Txn(7), bt.Data(1, 1).Txn(8), bt.Commit(2, 7)}, 0, 0, true},
		"earlier stays open":     {bt.Log{bt.Data(0, 0).Txn(7), bt.Data(1, 1)}, 0, 1, false},
		"only an aborted record": {bt.Log{bt.Data(0, 0).Txn(7), bt.Abort(1, 7)}, 0, -1, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := NewTimeSearch(0, tt.from)
			for rest := tt.log.Bytes(); len(rest) > 0; {
				raw, after, err := batchdecode.Next(rest)
				require.NoError(t, err)
				b, err := segment.NewBatch(raw)
				require.NoError(t, err)
				require.NoError(t, s.Add(&b))
				rest = after
			}
			require.Equal(t, tt.want, s.Offset())
			require.Equal(t, tt.done, s.Done())
		})
	}
}
