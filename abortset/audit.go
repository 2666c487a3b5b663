package abortset

// maxAuditedProducers is the maximum number of producers that an Audit tracks. With a
// correct broker it tracks one per open transaction in the partition.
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
	next int64 // expected base offset of the next batch
	open map[int64]openTxn
	peak int // largest size of open since it was allocated
}

// openTxn holds the base offsets of the first delivered and the first dropped
// batch since a producer's last marker. Each is -1 if there is no such batch.
type openTxn struct{ delivered, dropped int64 }

// Observe records the next batch and the verdict applied to it, and reports
// whether the batch proves an earlier verdict wrong. The anomaly is [Leaked] for
// an abort marker after delivered data, and [Contradicted] for a commit marker
// after dropped data. Its Offset is the base offset of the first affected batch;
// FirstOffset and Batch are -1.
//
// [Response] corrects the verdicts for data that arrives together with its
// marker. If the verdicts come from a Response, Observe therefore reports only
// data from earlier responses.
func (a *Audit) Observe(b Batch, v Verdict) (Anomaly, bool) {
	if b.BaseOffset != a.next {
		a.Clear()
	}
	a.next = b.LastOffset + 1
	if b.ProducerID < 0 {
		return Anomaly{}, false
	}
	switch b.Kind {
	case Transactional:
		a.track(b, v)
	case Commit, Abort:
		txn, tracked := a.open[b.ProducerID]
		delete(a.open, b.ProducerID)
		if tracked {
			return txn.check(b)
		}
	case EmptyControl: // may have been a commit or an abort marker
		delete(a.open, b.ProducerID)
	case Plain, OtherControl: // not part of a transaction
	}
	return Anomaly{}, false
}

// Clear discards all tracked state. Call it after a seek, an offset reset, a
// skip to the log start offset, log truncation, a new assignment or a topic ID
// change.
func (a *Audit) Clear() {
	if a.peak > maxRetained {
		a.open, a.peak = nil, 0 // clear does not shrink a map
	}
	clear(a.open)
}

// track records a data batch of an open transaction.
func (a *Audit) track(b Batch, v Verdict) {
	txn, tracked := a.open[b.ProducerID]
	if !tracked {
		if len(a.open) >= maxAuditedProducers {
			a.Clear()
		}
		if a.open == nil {
			a.open = make(map[int64]openTxn)
		}
		txn = openTxn{delivered: -1, dropped: -1}
	}
	first := &txn.delivered
	if v != Deliver {
		first = &txn.dropped
	}
	if *first >= 0 {
		return
	}
	*first = b.BaseOffset
	a.open[b.ProducerID] = txn
	a.peak = max(a.peak, len(a.open))
}

// check compares the verdicts for a transaction's data with its marker.
func (txn openTxn) check(marker Batch) (Anomaly, bool) {
	kind, first := Leaked, txn.delivered
	if marker.Kind == Commit {
		kind, first = Contradicted, txn.dropped
	}
	if first < 0 {
		return Anomaly{}, false
	}
	return Anomaly{Kind: kind, ProducerID: marker.ProducerID, Offset: first, FirstOffset: -1, Batch: -1}, true
}
