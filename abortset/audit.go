package abortset

// maxAuditedProducers is the maximum number of producers that an Audit tracks. It
// normally tracks one per open transaction in the partition.
const maxAuditedProducers = 1 << 14

// Audit detects wrong verdicts across the responses for one partition. For each
// producer, it records whether transactional data was delivered or dropped since
// the producer's last marker, and checks that against the next marker. By then
// it is too late to correct the verdict. The zero value is ready to use.
//
// An Audit resets itself at an offset gap, because compaction may have removed a
// marker there. Call [Audit.Clear] for discontinuities that the offsets do not
// reveal.
//
// An Audit also resets itself rather than track more than 16384 producers. A
// reset can hide a wrong verdict but never causes a false report.
type Audit struct {
	next int64 // the next batch must have this offset
	open producerTable[openTxn]
}

// openTxn is the data since a producer's last marker.
type openTxn struct {
	// The base offsets of the first delivered and the first dropped batch. Each is -1 if
	// there is no such batch.
	delivered, dropped int64

	epoch      int16 // of the first batch
	otherEpoch int64 // the base offset of the first batch with another epoch, or -1
}

// add records a data batch.
func (txn *openTxn) add(b *Batch, v Verdict) {
	if b.ProducerEpoch != txn.epoch && txn.otherEpoch < 0 {
		txn.otherEpoch = b.BaseOffset
	}

	first := &txn.delivered
	if v != Deliver {
		first = &txn.dropped
	}
	if *first < 0 {
		*first = b.BaseOffset
	}
}

// cut forgets the batches that begin at or after an offset, and reports whether any is left.
func (txn *openTxn) cut(offset int64) bool {
	for _, at := range []*int64{&txn.delivered, &txn.dropped, &txn.otherEpoch} {
		if *at >= offset {
			*at = -1
		}
	}
	return txn.first() >= 0
}

// first returns the base offset of the first batch, or -1.
func (txn *openTxn) first() int64 {
	if txn.delivered < 0 || txn.dropped < 0 {
		return max(txn.delivered, txn.dropped)
	}
	return min(txn.delivered, txn.dropped)
}

// ObserveAll records the next batches and the verdicts applied to them. It appends an
// anomaly to dst for each batch that proves an earlier verdict wrong, and returns the result.
// The anomaly is [Leaked] for an abort marker after delivered data, and [Contradicted] for
// a commit marker after dropped data. Its Offset is the base offset of the first affected
// batch, Batch is the marker's index in batches, and FirstOffset is -1.
//
// It also reports [Unmarked], which shows only that a verdict may be wrong. One marker
// can cause that and another anomaly.
//
// [Response] corrects the verdicts for data that arrives together with its
// marker. If the verdicts come from a Response, Leaked and Contradicted are
// therefore about data from earlier responses.
func (a *Audit) ObserveAll(dst []Anomaly, batches []Batch, verdicts []Verdict) []Anomaly {
	for i := range batches {
		b := &batches[i]
		if a.next < b.BaseOffset || b.LastOffset < a.next { // after a Rewind, it may be inside the batch
			a.Clear()
		}
		a.next = b.LastOffset + 1
		if b.ProducerID < 0 {
			continue
		}
		switch b.Kind {
		case Transactional:
			a.track(b).add(b, verdicts[i])
		case Commit, Abort:
			txn, hasData := a.open.remove(b.ProducerID)
			if !hasData {
				continue
			}
			if kind, first := txn.check(b.Kind); first >= 0 {
				dst = append(dst, Anomaly{Kind: kind, ProducerID: b.ProducerID, Offset: first, FirstOffset: -1, Batch: i})
			}
			// This waits for the marker, because a broker that serves no markers has such data after each new epoch.
			if txn.otherEpoch >= 0 {
				dst = append(dst, Anomaly{Kind: Unmarked, ProducerID: b.ProducerID, Offset: txn.first(), FirstOffset: -1, Batch: i})
			}
		case EmptyControl: // may have been a commit or an abort marker
			a.open.remove(b.ProducerID)
		case Plain, OtherControl: // not part of a transaction
		}
	}
	return dst
}

// Clear discards all tracked state. Call it after a seek, an offset reset, a
// skip to the log start offset, log truncation, a new assignment or a topic ID
// change.
func (a *Audit) Clear() {
	// A compacted log can have a gap before each batch, and none should pay for an earlier peak of producers.
	if a.open.isSparse() {
		a.open = producerTable[openTxn]{}
	}
	a.open.clear()
}

// Rewind prepares for batches of the same log from an earlier offset on, as after the caller has
// dropped buffered records. Unlike Clear, it keeps the open transactions that began below that offset.
func (a *Audit) Rewind(offset int64) {
	a.next = min(a.next, offset)
	a.open.retain(func(txn *openTxn) bool { return txn.cut(offset) })
}

// track returns the transaction of a data batch, which it begins if necessary.
func (a *Audit) track(b *Batch) *openTxn {
	if a.open.len == maxAuditedProducers {
		if _, tracked := a.open.get(b.ProducerID); !tracked {
			a.Clear()
		}
	}
	txn, isNew := a.open.add(b.ProducerID)
	if isNew {
		*txn = openTxn{delivered: -1, dropped: -1, epoch: b.ProducerEpoch, otherEpoch: -1}
	}
	return txn
}

// check returns the base offset of the first batch whose verdict the marker
// contradicts, or -1, and the kind of anomaly that it would be.
func (txn *openTxn) check(marker Kind) (AnomalyKind, int64) {
	if marker == Commit {
		return Contradicted, txn.dropped
	}
	return Leaked, txn.delivered
}
