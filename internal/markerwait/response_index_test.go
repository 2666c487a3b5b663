package markerwait

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/testkit/testseed"
)

func TestWalkAndIndexReachTheSameOffset(t *testing.T) {
	kinds := []abortset.Kind{abortset.Transactional, abortset.Transactional, abortset.Transactional, abortset.Plain, abortset.Commit, abortset.OtherControl}
	for _, seed := range testseed.Series(t, 50) {
		r := rand.New(rand.NewPCG(seed, 0))
		var headers []abortset.Batch
		var next int64
		for range 1 + r.IntN(30) {
			next += int64(r.IntN(10) / 9) // a gap
			headers = append(headers, abortset.Batch{
				BaseOffset: next, LastOffset: next + 1, ProducerID: r.Int64N(3), ProducerEpoch: int16(r.IntN(8) / 7), Kind: kinds[r.IntN(len(kinds))],
			})
			next += 2
		}
		for from := range next + 1 {
			walk, index := responseIndex{headers: headers}, responseIndex{headers: headers, walked: len(headers)}
			require.Equal(t, index.reach(&txnWait{producer: 1}, from), walk.reach(&txnWait{producer: 1}, from), "seed %d, offset %d", seed, from)
		}
	}
}

func TestShortWalksBuildNoIndex(t *testing.T) {
	x := responseIndex{headers: make([]abortset.Batch, 100)}
	for i := range x.headers {
		x.headers[i] = abortset.Batch{BaseOffset: int64(i), LastOffset: int64(i), ProducerID: 1, Kind: abortset.Commit}
	}
	x.reach(&txnWait{producer: 1}, 50)
	require.Nil(t, x.byProducer)
}

func TestLedgerTellsProducersOfOneSlotApart(t *testing.T) {
	var l txnLedger
	first, second := l.producer(1), l.producer(1+int64(len(l.recent)))
	for _, p := range []*producerTxns{first, second, first} {
		require.Same(t, p, l.lookUp(p.id))
	}
	l.retain(func(txnRange) bool { return false })
	require.Nil(t, l.lookUp(first.id))
}
