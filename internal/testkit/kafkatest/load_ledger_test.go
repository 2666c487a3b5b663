package kafkatest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLedgerCompare(t *testing.T) {
	logs := map[int32]*PartitionLog{
		0: {Records: []LogRecord{{Entry: Entry{0, Stamp{1, 0, 1}}, Outcome: Committed}, {Entry: Entry{1, Stamp{2, 0, 1}}, Outcome: Aborted}}},
		1: {Records: []LogRecord{{Entry: Entry{0, Stamp{1, 1, 1}}, Outcome: Committed}}},
	}
	first, second := txnKey{1, 1}, txnKey{2, 1}
	consistent := func() *Ledger {
		l := newLedger()
		l.recordAck(0, Entry{0, Stamp{1, 0, 1}}, false)
		l.recordAck(1, Entry{0, Stamp{1, 1, 1}}, false)
		l.updateTxn(first, func(n *txnState) {
			n.CommitRequested = true
			n.ConfirmedAt = time.Unix(100, 0)
		})
		l.updateTxn(second, func(*txnState) {})
		return l
	}
	compare := func(l *Ledger) *Comparison {
		a := l.Compare(logs, func(int32, int64) string { return "" })
		a.when = nil
		return a
	}
	require.Equal(t, &Comparison{Records: 3, Committed: 1, Aborted: 1}, compare(consistent()))

	l := consistent()
	l.txns[first].ConfirmedAt = time.Time{}
	require.Equal(t, &Comparison{Records: 3, Committed: 1, Aborted: 1, Unknown: 1, UnknownCommitted: 1}, compare(l))
	l.txns[first].CommitRequested = false
	require.Equal(t, 1, compare(l).Contradictions, "committed without a commit request")
	l = consistent()
	*l.txns[second] = txnState{CommitRequested: true, ConfirmedAt: time.Unix(100, 0)}
	require.Equal(t, 1, compare(l).Contradictions, "aborted despite a confirmed commit")
	l = consistent()
	l.recordAck(0, Entry{2, Stamp{1, 2, 1}}, false)
	require.Equal(t, 1, compare(l).LostAcknowledged)
	logs[1].Records[0].Outcome = Aborted
	require.Equal(t, 1, compare(consistent()).Torn)
}

// Chaos runs cannot be repeated exactly, so the message must tell a lost marker from a late one.
func TestTornTransactionNamesBothMarkers(t *testing.T) {
	logs := map[int32]*PartitionLog{}
	for p, marker := range map[int32]struct {
		kind  kmsg.ControlRecordKeyType
		epoch int16
	}{0: {kmsg.ControlRecordKeyTypeCommit, 5}, 1: {kmsg.ControlRecordKeyTypeAbort, 6}} {
		key := kmsg.ControlRecordKey{Type: marker.kind}
		logs[p] = &PartitionLog{}
		require.NoError(t, logs[p].add(&kgo.Record{Value: Stamp{Txn: 1}.Value(0), ProducerEpoch: 4, Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true})}))
		require.NoError(t, logs[p].addMarker(&kgo.Record{Key: key.AppendTo(nil), Offset: 9, ProducerEpoch: marker.epoch}))
	}
	torn := newLedger().Compare(logs, func(int32, int64) string { return "" }).Violations[0]
	require.Contains(t, torn, `partition 0 offset 0 (writer 0, transaction 1, record 0; epoch 4) has the marker "commit" at offset 9 (epoch 5)`)
	require.Contains(t, torn, `partition 1 offset 0 (writer 0, transaction 1, record 0; epoch 4) has the marker "abort" at offset 9 (epoch 6)`)
}

func TestLedgerConfirmed(t *testing.T) {
	l := newLedger()
	l.recordAck(0, Entry{3, Stamp{Writer: 5}}, true)
	l.recordAck(0, Entry{4, Stamp{Writer: 1, Txn: 1}}, false)
	l.recordAck(0, Entry{6, Stamp{Writer: 1, Txn: 2}}, false)
	l.updateTxn(txnKey{1, 1}, func(n *txnState) {
		n.CommitRequested = true
		n.ConfirmedAt = time.Unix(100, 0)
	})
	l.updateTxn(txnKey{1, 2}, func(n *txnState) { n.CommitRequested = true })
	confirmedAt := l.Confirmed(0)
	require.Len(t, confirmedAt, 2)
	require.Equal(t, time.Unix(100, 0), confirmedAt[4])
	require.Contains(t, confirmedAt, int64(3))
	require.Empty(t, l.Confirmed(1))
}
