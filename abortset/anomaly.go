package abortset

// AnomalyKind classifies an inconsistency between a broker's list of aborted
// transactions and the log, or within the log.
type AnomalyKind uint8

// Anomaly kinds. Apache Kafka can cause Missing and Leaked, on a replica that has caught up, and Unmarked.
// Compaction causes none, because the log cleaner removes a transaction index entry no
// later than its abort marker. An entry that outlives its marker is indistinguishable from
// a spurious entry, and both make the Java client lose committed data.
//
// Source: LogCleaner.scala, CleanedTransactionMetadata.
const (
	// Missing means that the response contains a transaction's abort marker but
	// does not list the transaction as aborted. Trusting the list would deliver
	// aborted data.
	Missing AnomalyKind = iota + 1
	// Contradicted means that a transaction listed as aborted ends in a commit
	// marker. The entry is stale, spurious or has the wrong first offset. Trusting
	// the list loses committed data.
	Contradicted
	// Duplicate means that the list contains an entry more than once. Duplicates
	// do not affect verdicts.
	Duplicate
	// Leaked means that data was delivered and a later response contained the
	// abort marker of its transaction. Only [Audit] reports it.
	Leaked
	// Unmarked means that a marker covers data of two producer epochs, with no offset gap.
	// A transaction's data has one epoch, so the earlier data has no marker of its own, and
	// its verdict may be wrong. Only [Audit] reports it.
	Unmarked
)

// String returns the kind in lower case, or "unknown" for an undefined value.
func (k AnomalyKind) String() string {
	switch k {
	case Missing:
		return "missing"
	case Contradicted:
		return "contradicted"
	case Duplicate:
		return "duplicate"
	case Leaked:
		return "leaked"
	case Unmarked:
		return "unmarked"
	}
	return "unknown"
}

// Anomaly describes an inconsistency between the list of aborted transactions
// and the log, or within the log. It is reported once per affected transaction.
type Anomaly struct {
	Kind       AnomalyKind
	ProducerID int64

	// Offset is the base offset of the first batch on which the list and the
	// marker disagree. For [Duplicate] it is the entry's first offset, and for
	// [Unmarked] that of the first batch that the marker covers.
	Offset int64

	// FirstOffset is the first offset of the list entry, or -1 if the entry is
	// missing or unknown.
	FirstOffset int64

	// Batch is the index of the affected batch in the slice passed to
	// [Response.Judge], or -1 if not applicable.
	Batch int
}
