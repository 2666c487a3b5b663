package markerwait

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
)

func TestTrimEndsAboveItsLimitWithTheAwaitedTransaction(t *testing.T) {
	var l txnLedger
	l.producer(7).ended = []txn{{end: 1, ending: committed}}
	head := &abortset.Batch{ProducerID: 7}

	l.trim(0, 0, head)
	ended, _ := l.find(head)
	require.NotNil(t, ended)
}

func TestTrimForgetsEndedTransactionsBeforeAShorterOpenOne(t *testing.T) {
	l := txnLedger{seen: 1001}
	for id := range int64(10) {
		l.producer(id).ended = []txn{{first: id, end: 900 + id, ending: committed}}
	}
	latest := &abortset.Batch{BaseOffset: 1000, ProducerID: 10}
	l.addData(nil, latest)

	l.trim(0, 0, &abortset.Batch{ProducerID: -1})
	_, open := l.find(latest)
	require.True(t, open)
	require.Len(t, l.producers, 1)
}
