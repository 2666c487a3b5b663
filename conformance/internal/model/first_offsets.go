package model

// Apache Kafka lists an aborted transaction with the offset of its first record. Two other first
// offsets make every client drop the same records:
//
//   - That of a fence: a batch that begins a transaction, takes an offset and is never served.
//     Other producers can write between the fence and the first record.
//   - The start of the response, if the transaction began earlier.

// NormalizeAborts returns the aborted transactions of v as Apache Kafka would list them, so without
// those that have only a fence. A wrong entry is returned unchanged.
func (l *Log) NormalizeAborts(v *FetchObservation) []AbortedTxn {
	var out []AbortedTxn
	emptySeen := map[AbortedTxn]bool{}
	for _, e := range v.AbortedTxns {
		normal, empty := l.normalizeAbort(v, e)
		if empty && !emptySeen[normal] {
			emptySeen[normal] = true
			continue
		}
		out = append(out, normal)
	}
	return out
}

// normalizeAbort returns e with the offset of its transaction's first record, or of the marker
// if the transaction is empty. If e names no aborted transaction, it is returned unchanged.
func (l *Log) normalizeAbort(v *FetchObservation, e AbortedTxn) (normal AbortedTxn, empty bool) {
	if e.FirstOffset < l.Start {
		return e, false
	}
	m, ended := l.nextMarker(e.ProducerID, e.FirstOffset-1)
	if !ended {
		// The marker may lie above the end of this snapshot.
		if txn := l.openTxn(e.ProducerID); txn != nil && l.standsFor(v, e, txn.First) {
			e.FirstOffset = txn.First
		}
		return e, false
	}
	marker := &l.Batches[m]
	first := marker.Base
	txn := l.Transaction(m)
	if txn != nil {
		first = txn.First
	}
	if marker.Kind != AbortMarker || marker.Base < v.FetchOffset || !l.standsFor(v, e, first) {
		return e, false
	}
	return AbortedTxn{e.ProducerID, first}, txn == nil
}

// standsFor reports whether e names the fence of the transaction whose first served batch is at
// first, or was raised to the start of the response.
func (l *Log) standsFor(v *FetchObservation, e AbortedTxn, first int64) bool {
	if e.FirstOffset < first && !l.Serves(e.FirstOffset, e.FirstOffset+1) {
		return true
	}
	start := v.FetchOffset
	if len(v.Batches) > 0 {
		b := &v.Batches[0]
		start = max(start, b.Base)
		if b.ProducerID == e.ProducerID {
			// kgo and librdkafka compare with the base offset, so an entry inside the batch leaks it.
			start = b.Base
		}
	}
	return e.FirstOffset <= start && (first < e.FirstOffset || l.mayHaveFence(e.ProducerID, e.FirstOffset))
}

// mayHaveFence reports whether an offset without a batch lies between the producer's previous
// marker and offset.
func (l *Log) mayHaveFence(producerID, offset int64) bool {
	for i := l.Search(offset); i < len(l.Batches); i-- {
		if i == 0 {
			return l.Batches[0].Base > l.Start
		}
		before := &l.Batches[i-1]
		if before.Last+1 < l.Batches[i].Base {
			return true
		}
		if before.Control() && before.ProducerID == producerID {
			break
		}
	}
	return false
}

// Serves reports whether a batch has an offset in [from, to).
func (l *Log) Serves(from, to int64) bool {
	i := l.Search(from)
	return from < to && i < len(l.Batches) && l.Batches[i].Base < to
}
