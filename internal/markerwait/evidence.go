package markerwait

import "example.com/readcommitted/abortset"

// A transaction's data has one producer epoch, and its marker has that epoch or, with transaction version 2, the
// next. A broker matches markers by producer ID alone. So if a marker is missing, the producer's next one decides
// the transaction, and only the epochs show it:
//
//	0  data    epoch 0    aborted, but it has no marker
//	1  data    epoch 1
//	2  commit  epoch 2    every reader returns offset 0
//
// Source: CleanedTransactionMetadata, ProducerAppendInfo.

// MarkerEvidence is a sign that a transaction has ended, although the log has no marker for it.
type MarkerEvidence uint8

// The kinds of evidence. Each is a later batch of the transaction's producer.
const (
	// NoEvidence means that the batch can belong to the transaction.
	NoEvidence MarkerEvidence = iota
	// OtherEpoch is data of another epoch, with no offset gap in which a marker could have been. So no replica has
	// one. Kafka 4.3 and 4.4 write none to a partition without a leader (KAFKA-20734), and brokers before 3.6 accept a
	// batch after its abort marker.
	OtherEpoch

	// Compaction causes the others on a healthy log too, but only once it has removed the transaction's records. A
	// replica that is away meanwhile keeps the records, and never gets the marker.

	EmptiedMarker
	GapAndData
	GapAndCommit
	// GapAndAbort proves nothing, because Kafka 4.0.0 raises the epoch twice when it fences.
	GapAndAbort
)

// MarkerEvidenceOf returns the evidence in a later batch of a producer whose data of the given epoch has no marker
// yet. gap is set if an offset between that data and the batch is in no batch.
func MarkerEvidenceOf(later *abortset.Batch, epoch int16, gap bool) MarkerEvidence {
	rise := int(later.ProducerEpoch) - int(epoch)
	otherData := later.Kind == abortset.Transactional && rise != 0
	switch {
	case later.Kind == abortset.EmptyControl:
		return EmptiedMarker
	case otherData && gap:
		return GapAndData
	case otherData:
		return OtherEpoch
	case !gap, rise <= 1:
		// Without a gap, a marker's epoch is no evidence: the coordinator can raise it while the transaction is open.
		return NoEvidence
	case later.Kind == abortset.Commit:
		return GapAndCommit
	case later.Kind == abortset.Abort:
		return GapAndAbort
	}
	return NoEvidence
}

// Certain reports whether the marker is missing, provided that the transaction's records still exist.
func (e MarkerEvidence) Certain() bool { return e != NoEvidence && e != GapAndAbort }

// String names the batch and what precedes it.
func (e MarkerEvidence) String() string {
	return [...]string{"nothing", "data", "an emptied marker", "a gap and data", "a gap and a commit marker", "a gap and an abort marker"}[e]
}
