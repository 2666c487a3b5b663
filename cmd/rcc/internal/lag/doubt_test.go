package lag

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// Several groups share the responses of a replica that omits aborted transactions.
func TestOmittedTransactionIsNoReadableRecord(t *testing.T) {
	const hides = "a response hides an aborted transaction"
	coverage := testseed.NewCoverage(t, map[string]int{hides: 15})
	for _, seed := range testseed.Series(t, 300) {
		r, c, log := rand.New(rand.NewPCG(seed, 0)), coverage.NewCase(), new(batchtest.Replica)
		for i := range int64(12) {
			log.WriteTxn(i/4, r.IntN(6) == 0, 1+r.IntN(20), 2, 1+r.IntN(3000))
		}
		appendBytes := 50_000 << r.IntN(4)
		log.Replicate(func() int { return appendBytes })
		s := newSearch(new(leader.Partition), log.End())
		s.replicaFetchBytes = appendBytes
		tails := make([]*tail, 1+r.IntN(3))
		for i := range tails {
			start := r.Int64N(log.End())
			tails[i] = &tail{tailKey: tailKey{start: start}, next: start, end: log.End(), lso: log.End()}
			s.add(tails[i])
		}
		for requests := 0; len(s.tails) > 0; requests++ {
			require.Less(t, requests, 1000, "seed %d", seed)
			from := s.Next
			fetched, hidden := log.Fetch(from, r.IntN(20_000), true)
			c.Applies(hides, hidden)
			s.Rewound = false
			require.NoError(t, s.consume(fetched))
			require.True(t, s.Next > from || s.Rewound, "seed %d", seed)
		}
		for _, tail := range tails {
			require.NoError(t, tail.err)
			want := log.Committed(tail.start)
			require.Equal(t, len(want) > 0, tail.found, "seed %d", seed)
			if tail.found {
				require.Equal(t, []int64{want[0], batchtest.Timestamp(want[0])}, []int64{tail.next, tail.timestamp}, "seed %d", seed)
			} else {
				require.Equal(t, log.End()-tail.start, tail.markers+tail.aborted, "seed %d", seed)
			}
		}
	}
}

// The group's offset is 1. The list omits the transaction, and its marker is in a later response.
func TestDoubtfulTransactionAfterCompactedOffsets(t *testing.T) {
	type log = batchtest.Log
	data, plain := batchtest.Data(4, 4).Txn(7), batchtest.Data(4, 4)
	emptied := batchtest.Data(3, 3).Txn(7).Keep()
	for name, test := range map[string]struct {
		log  log
		next int64 // 0 if no record is readable
	}{
		"aborted":                {log{data, batchtest.Abort(5, 7)}, 0},
		"committed":              {log{data, batchtest.Commit(5, 7)}, 4},
		"emptied, and aborted":   {log{emptied, data, batchtest.Abort(5, 7)}, 0},
		"emptied, and committed": {log{emptied, data, batchtest.Commit(5, 7)}, 4},
		"around a plain record":  {log{emptied, plain, batchtest.Abort(5, 7)}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			s, group := newSearch(new(leader.Partition), 6), &tail{next: 1, end: 6, lso: 6}
			s.add(group)
			for requests := 0; len(s.tails) > 0; requests++ {
				require.Less(t, requests, 10)
				response := test.log[:len(test.log)-1]
				if s.Next == 5 {
					response = test.log[len(response):]
				}
				require.NoError(t, s.consume(&leader.Fetched{RecordBatches: response.Bytes()}))
			}
			require.NoError(t, group.err)
			require.Equal(t, test.next > 0, group.found)
			if group.found {
				require.Equal(t, test.next, group.next)
			}
		})
	}
}

func TestDoubtfulTransactionBeforeACompactedTailIsReadable(t *testing.T) {
	s, doubtful := newSearch(new(leader.Partition), 10), &tail{next: 1, end: 10, lso: 10}
	s.add(doubtful)
	require.NoError(t, s.consume(&leader.Fetched{RecordBatches: batchtest.Data(1, 2).Txn(7).Bytes()}))
	require.False(t, doubtful.found)
	s.EmptyTail = true
	s.finish()
	require.True(t, doubtful.found)
}

// Producer 8 ends the doubt about producer 7, and the markers are in a later response.
func TestUnlistedTransactionNeedsTwoResponses(t *testing.T) {
	records := batchtest.Log{batchtest.Data(0, 0).Txn(6), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2).Txn(8)}
	markers := batchtest.Log{batchtest.Abort(3, 6), batchtest.Abort(4, 7), batchtest.Abort(5, 8)}
	short, whole := batchtest.Aborted(6, 0), batchtest.Aborted(6, 0, 7, 1, 8, 2)
	start := func() (*search, *tail) {
		s, group := newSearch(new(leader.Partition), 6), &tail{end: 6, lso: 6}
		s.add(group)
		require.NoError(t, s.consume(&leader.Fetched{RecordBatches: records.Bytes(), AbortedTransactions: short}))
		require.False(t, group.found)
		require.EqualValues(t, 1, s.Next)
		require.EqualValues(t, minFetchBytes, s.Size)
		return s, group
	}

	s, group := start()
	require.NoError(t, s.consume(&leader.Fetched{RecordBatches: records[1:].Bytes(), AbortedTransactions: short}))
	require.True(t, group.found)

	s, group = start()
	for _, response := range []batchtest.Log{records[1:], markers} {
		require.NoError(t, s.consume(&leader.Fetched{RecordBatches: response.Bytes(), AbortedTransactions: whole}))
	}
	require.False(t, group.found)
	require.Equal(t, []int64{6, 3, 3}, []int64{group.next, group.aborted, group.markers})
}
