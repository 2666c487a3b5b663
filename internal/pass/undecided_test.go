package pass_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func hold(below int64) pass.Withhold {
	return pass.Withhold{Below: below, Outcomes: new(pass.Outcomes)}
}

func TestScanHoldsBackOnlyADoubtfulTransaction(t *testing.T) {
	type log = batchtest.Log
	const mib = 1 << 20
	plain := func(offset int64) batchtest.Batch { return batchtest.Data(offset, offset) }
	txn := func(offset, producer int64) batchtest.Batch { return plain(offset).Txn(producer) }
	commit, abort := batchtest.Commit, batchtest.Abort
	for name, test := range map[string]struct {
		responses       []log
		list            []int64
		fromZero        bool
		decided, offset int64
	}{
		"after the start":          {responses: []log{{plain(1), txn(2, 7), plain(3), txn(4, 7)}}, decided: 2, offset: 5},
		"only the last one":        {responses: []log{{txn(1, 7), commit(2, 7), txn(3, 7)}}, decided: 3, offset: 4},
		"through a response":       {responses: []log{{txn(1, 7)}, {plain(2)}, {txn(3, 7)}}, decided: 1, offset: 4},
		"from the log's beginning": {responses: []log{{txn(0, 7), txn(1, 7)}}, fromZero: true, decided: 2, offset: 2},
		"after a gap":              {responses: []log{{txn(1, 7), txn(3, 7)}}, decided: 2, offset: 4},
		"a plain batch of its own": {responses: []log{{txn(1, 7), plain(2).Idempotent(7)}}, decided: 1, offset: 3},
		"its marker":               {responses: []log{{txn(1, 7)}, {commit(2, 7), plain(3)}}, decided: 1, offset: 1},
		"listed":                   {responses: []log{{txn(1, 7)}}, list: []int64{7, 1}, decided: 2, offset: 2},
		"another producer earlier": {responses: []log{{txn(1, 8), txn(2, 7), commit(3, 7)}, {txn(4, 7)}}, decided: 5, offset: 5},
		"another producer's abort": {responses: []log{{txn(1, 8), txn(2, 7), abort(3, 8), txn(4, 7)}}, decided: 5, offset: 5},
		"after another's abort":    {responses: []log{{txn(1, 8), abort(2, 8), txn(3, 7)}}, decided: 4, offset: 4},

		"almost 1 MiB after the start": {responses: []log{{plain(1).Size(mib - 500), txn(2, 7)}}, decided: 2, offset: 3},
		"1 MiB after the start":        {responses: []log{{txn(1, 7)}, {plain(2).Size(mib)}, {txn(1, 7)}}, decided: 2, offset: 2},
		"1 MiB with a truncated batch": {responses: []log{{txn(1, 7), plain(2).Size(2 * mib).Cut(mib)}}, decided: 2, offset: 2},
		"after a later abort":          {responses: []log{{plain(1).Size(mib)}, {abort(2, 7)}, {txn(3, 7)}}, decided: 3, offset: 4},

		"fetched again": {responses: []log{{txn(1, 7)}, {commit(2, 7)}, {txn(1, 7)}}, decided: 2, offset: 2},
	} {
		t.Run(name, func(t *testing.T) {
			o := pass.Options{Offset: 1, Withhold: hold(math.MaxInt64)}
			if test.fromZero {
				o.Offset = 0
			}
			for _, response := range test.responses {
				res := scan(o, response, test.list...)
				require.NoError(t, res.Err)
				o.Offset = res.Next
				o.Undecided = res.Undecided
			}
			require.Equal(t, []int64{test.decided, test.offset}, []int64{o.Offset, o.FetchOffset()})
		})
	}
}

// The list belongs to earlier offsets, at which the producer aborted another transaction.
func TestResponseWithoutABatchHeaderDecidesNothing(t *testing.T) {
	var s pass.Scanner
	o := pass.Options{Offset: 5, Withhold: hold(10)}
	committed := batchtest.Data(5, 5).Txn(7).Bytes()
	zeros := make([]byte, 100)
	o.Undecided = s.Scan(o, committed, nil).Undecided

	res := s.Scan(o, zeros, batchtest.Aborted(7, 1))
	require.NoError(t, res.Err, "the error must follow the record")
	o.Offset = res.Next
	o.Undecided = res.Undecided
	require.EqualValues(t, 5, o.FetchOffset())

	res = s.Scan(o, committed, nil)
	require.Len(t, res.Kept, 1, "the batch is not held back again")
	o.Offset = res.Next
	o.Undecided = res.Undecided
	require.Error(t, s.Scan(o, zeros, nil).Err)
}

// A range of read-ahead can begin below the fetch offset, and so with an earlier batch of the transaction.
func TestSearchBeginsAtDataOfItsTransaction(t *testing.T) {
	txn := func(offset int64) batchtest.Batch { return batchtest.Data(offset, offset).Txn(7) }
	for name, test := range map[string]struct {
		between batchtest.Batch
		want    []int64
	}{
		"after a plain batch":    {batchtest.Data(2, 2), []int64{2}},
		"after another's commit": {batchtest.Commit(2, 8), nil},
		"after another's abort":  {batchtest.Abort(2, 8), nil},
	} {
		t.Run(name, func(t *testing.T) {
			log := batchtest.Log{txn(1), test.between, txn(3), txn(4), batchtest.Commit(5, 8), batchtest.Abort(6, 7)}
			o := pass.Options{Offset: 2, Withhold: hold(math.MaxInt64)}
			var kept []int64
			for step := 0; o.Offset < 7; step++ {
				require.Less(t, step, 20, "stalled at %d", o.Offset)
				response := log[o.FetchOffset()-1 : o.FetchOffset()]
				if step == 0 {
					response = log[:3]
				}
				res := scan(o, response)
				require.NoError(t, res.Err)
				for _, k := range res.Kept {
					kept = append(kept, k.Last)
				}
				o.Offset = res.Next
				o.Undecided = res.Undecided
			}
			require.Equal(t, test.want, kept)
		})
	}
}

// Another replica may still have aborted data where compaction has removed it from this one.
func TestSearchDecidesNoGapBeforeItsTransaction(t *testing.T) {
	o := pass.Options{Offset: 1, Withhold: hold(math.MaxInt64)}
	for _, response := range []batchtest.Log{{batchtest.Data(3, 3).Txn(7)}, {batchtest.Commit(4, 7)}} {
		o.Undecided = scan(o, response).Undecided
	}
	require.EqualValues(t, 1, o.FetchOffset())
	require.Empty(t, scan(o, batchtest.Log{batchtest.Data(1, 1).Txn(8)}).Kept, "offset 1 is in doubt")
	require.Len(t, scan(o, batchtest.Log{batchtest.Data(3, 3).Txn(7)}).Kept, 1, "offset 3 is not")
}

// scanOn scans a response with an empty list, and prepares o for the next one.
func scanOn(o *pass.Options, records []byte) pass.Result {
	res := new(pass.Scanner).Scan(*o, records, nil)
	o.Offset = res.Next
	o.Undecided = res.Undecided
	return res
}

func TestUndecidedBytesCountOnceTowardsTheEndOfTheDoubt(t *testing.T) {
	o := pass.Options{Offset: 1, Withhold: hold(100)}
	o.Withhold.ReplicaFetchBytes = 1500
	scanOn(&o, batchtest.Log{plainAt(1), txnAt(2, 7).Size(1000)}.Bytes())
	require.Empty(t, scanOn(&o, txnAt(3, 7).Bytes()).Kept)
}

func TestCorruptBatchMakesNoVerdictCertain(t *testing.T) {
	o := pass.Options{Offset: 1, Withhold: hold(100)}
	o.Withhold.ReplicaFetchBytes = 1500
	res := scanOn(&o, withBadCRC(txnAt(1, 7), plainAt(2).Size(2000)))
	require.Error(t, res.Err)
	require.Len(t, res.Kept, 1, "the error follows the records before it")

	o.Offset = 1
	require.Empty(t, scanOn(&o, txnAt(1, 7).Bytes()).Kept, "a later read searches")
}

func TestSearchWithoutAnOutcomeIsNotRepeated(t *testing.T) {
	o := pass.Options{Offset: 1, Withhold: hold(4)}
	for _, offset := range []int64{1, 2, 3, 1, 2, 3} {
		require.Equal(t, offset, o.FetchOffset())
		scanOn(&o, txnAt(offset, 7).Bytes())
	}
	require.EqualValues(t, 4, o.Offset)
}

// Another replica may still have the records, and omit their transaction from its list.
func TestEmptiedBatchLeavesNoOutcome(t *testing.T) {
	o := pass.Options{Offset: 1, Withhold: hold(100)}
	scanOn(&o, batchtest.Log{batchtest.Empty(1, 1).Txn(7), txnAt(2, 8), batchtest.Commit(3, 8)}.Bytes())

	o.Offset = 1
	require.Empty(t, scanOn(&o, txnAt(1, 7).Bytes()).Kept)
}
