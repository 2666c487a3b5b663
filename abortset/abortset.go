// Package abortset decides which record batches of a fetched partition belong to
// aborted transactions. It works on offsets and producer IDs and does no
// decoding.
//
// To filter your own Fetch responses, use [example.com/readcommitted/rcfilter].
// This package is one of its parts, and alone can deliver aborted data; see below.
//
// The response to a read_committed Fetch contains raw batches below the last
// stable offset (LSO), including aborted data and transaction markers, plus a
// list of aborted transactions. The consumer must drop the aborted batches
// itself. Each list entry gives a producer ID and the first offset of the
// transaction. The transaction ends at that producer's next abort marker.
//
//	offset    0-1    2        3         4         5         6         7
//	batch     T(7)   T(8)     ABORT(7)  T(7)      COMMIT(8) COMMIT(7) plain
//	list      producer 7, first offset 0
//	aborted   7      7        -         -         -         -         -
//	verdict   drop   deliver  control   deliver   control   control   deliver
//
// T(7) is a transactional batch from producer 7, and "plain" is a
// non-transactional batch. The consumer maintains a set of aborted producers and
// applies three steps to each batch, in offset order:
//
//  1. Each entry whose first offset is at or below the batch's last offset
//     is consumed, and its producer is added to the set.
//  2. An abort marker removes its producer from the set. A commit marker
//     does not, because the entry may refer to a later transaction.
//  3. A transactional data batch is dropped if its producer is in the set.
//
// This is the Java client's algorithm, and [Set] implements it. The list is
// unordered and often includes transactions that start before the fetch offset
// or after the last batch. Every response carries its own list, so the set
// is not kept between responses.
//
// [Response] also verifies the list against the transaction markers. If a
// transaction's marker is in the same response as its data, and compaction
// cannot have removed an earlier marker, the marker overrides the list and any
// mismatch is reported as an [Anomaly]. With a correct list, Set and Response
// return the same verdicts. [Audit] tracks a partition across responses and
// checks markers that arrive in a later response than their data.
//
// Apache Kafka's list can be incomplete once a replica has caught up. Set alone
// then delivers aborted data, and so does Response if the marker is in a later
// response. Package rcfilter makes such batches wait for their marker.
//
// If a marker is missing, the producer's next marker decides, and the list agrees with
// it. Only Audit notices that, and only if the marker was never written; see [Unmarked]
// and docs/kafka-faults.md in the repository.
//
// The types in this package are not safe for concurrent use.
//
// Source: KIP-98; Kafka's CompletedFetch.java.
package abortset

// DefaultReplicaFetchBytes is the default of the broker setting replica.fetch.max.bytes. A replica that has caught up can
// omit a transaction from the lists of that many bytes.
const DefaultReplicaFetchBytes = 1 << 20

// AbortedTransaction is an entry of a Fetch response's list of aborted
// transactions.
//
// Source: FetchResponse v4+, abortedTransactions.
type AbortedTransaction struct {
	ProducerID  int64
	FirstOffset int64 // offset of the transaction's first batch in this partition
}

// Kind classifies a batch by its role in a transaction.
type Kind uint8

// Batch kinds. The first record of a control batch determines its kind.
const (
	Plain         Kind = iota // non-transactional data batch, with or without a producer ID
	Transactional             // transactional data batch, possibly empty
	Commit                    // control batch that begins with a commit marker
	Abort                     // control batch that begins with an abort marker
	EmptyControl              // control batch whose marker was removed by compaction
	OtherControl              // control batch of any other type
)

// Batch holds the record batch fields that filtering needs.
type Batch struct {
	BaseOffset int64 // inclusive
	LastOffset int64 // inclusive; taken from the header, which compaction preserves
	ProducerID int64 // negative if the batch has no producer and so belongs to no transaction
	Kind       Kind

	// ProducerEpoch affects no verdict. [Audit] needs it to report [Unmarked].
	ProducerEpoch int16
}

// Verdict is the action that a read_committed consumer takes on a batch.
type Verdict uint8

// Possible verdicts.
const (
	Deliver Verdict = iota // committed or non-transactional data
	Drop                   // aborted data
	Control                // control batch, which is never delivered as data
)

// String returns the verdict in lower case.
func (v Verdict) String() string {
	switch v {
	case Deliver:
		return "deliver"
	case Drop:
		return "drop"
	case Control:
		return "control"
	}
	return "unknown"
}

// String returns the kind in lower case.
func (k Kind) String() string {
	switch k {
	case Plain:
		return "plain"
	case Transactional:
		return "transactional"
	case Commit:
		return "commit"
	case Abort:
		return "abort"
	case EmptyControl:
		return "empty control"
	case OtherControl:
		return "other control"
	}
	return "unknown"
}

// isControl reports whether a batch of this kind has the control bit.
func (k Kind) isControl() bool { return k >= Commit }

// maxRetained is the largest scratch slice or map kept for reuse, in elements of at
// most 40 bytes. Larger ones are released so that one response with a million
// aborted transactions does not pin megabytes indefinitely.
const maxRetained = 1 << 12
