package model

// ProducedTxn is a transaction as its producer knows it.
type ProducedTxn struct {
	Outcome TxnOutcome // Open until the coordinator has acknowledged its end
}

// ProducedBatch is a batch at its acknowledged offset.
type ProducedBatch struct {
	Batch
	Txn *ProducedTxn // nil for a non-transactional batch
}

// NewProducedLog returns the log that a partition's producers have written. It replaces the read
// at read_uncommitted if the broker serves no markers. The batches must be in offset order.
func NewProducedLog(p Partition, end int64, produced []ProducedBatch) *Log {
	l := NewLog(p, 0, end, nil)
	l.Produced = true
	indexes := map[*ProducedTxn]int{}
	for i, b := range produced {
		l.Batches = append(l.Batches, b.Batch)
		if b.Txn == nil {
			l.outcomes = append(l.outcomes, NonTransactional)
			l.txnIndex = append(l.txnIndex, -1)
			continue
		}
		index, known := indexes[b.Txn]
		if !known {
			index = len(l.Transactions)
			indexes[b.Txn] = index
			l.Transactions = append(l.Transactions, Transaction{ProducerID: b.ProducerID, Epoch: b.Epoch, First: b.Base, Marker: -1, Outcome: b.Txn.Outcome})
		}
		txn := &l.Transactions[index]
		txn.Last = b.Last
		txn.Batches = append(txn.Batches, i)
		l.outcomes = append(l.outcomes, txn.Outcome)
		l.txnIndex = append(l.txnIndex, index)
	}
	return l
}
