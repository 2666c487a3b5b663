package conformance

import (
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// Invariant describes a rule that the checker applies to the responses of every
// scenario.
type Invariant struct {
	ID          string `json:"id"` // as in a [Finding]'s Invariant
	Name        string `json:"name"`
	Requirement string `json:"requirement"`
	Consequence string `json:"consequence"`
}

// Invariants returns all invariants in numerical order.
func Invariants() []Invariant { return slices.Clone(invariants) }

var invariants = []Invariant{
	{
		model.RuleOrderedBounds, "ordered-bounds", "log start offset <= last stable offset (LSO) <= high watermark; while the partition is being written, the LSO is compared with the next response's high watermark; a log start offset of -1, or end offsets of -1 in an empty response at the log's end, are only a warning",
		"clients compute wrong lag and end offsets, and consumers may wait forever",
	},
	{
		model.RuleEndOffset, "end-offset", "an idle partition returns no batch at or above the last stable offset (the high watermark at read_uncommitted)",
		"read_committed consumers receive records of transactions that may still abort",
	},
	{
		model.RuleOpenTransactions, "open-transactions", "while a transaction is open, the last stable offset does not pass its first offset, and read_committed returns no batch from that offset on",
		"read_committed consumers receive records of a transaction that may still abort",
	},
	{
		model.RuleCompleteList, "complete-list", "every aborted batch in a read_committed Fetch response is covered by an abortedTransactions entry with its producer ID and a first offset at or before it",
		"clients deliver records of an aborted transaction",
	},
	{
		model.RuleCorrectList, "correct-list", "every abortedTransactions entry belongs to a transaction whose abort marker is at or after the fetch offset; it may begin after the returned batches",
		"clients drop committed records of that producer until its next abort marker",
	},
	{
		model.RuleUniqueEntries, "unique-entries", "abortedTransactions has no duplicate entries, and each producer's entries should be in ascending order, except in reads from remote storage",
		"clients that queue the entries, such as kgo, drop the producer's next committed transaction or deliver aborted records",
	},
	{
		model.RuleNoListAtReadUncommitted, "no-list-at-read-uncommitted", "a read_uncommitted Fetch response lists no aborted transactions",
		"clients that apply abortedTransactions at any isolation level drop records",
	},
	{
		model.RuleValidBatches, "valid-batches", "batches are well formed, are in offset order without overlap, and end at or after the fetch offset",
		"clients fail on the batch, read duplicates or skip records",
	},
	{
		model.RuleValidMarkers, "valid-markers", "a control batch has the attributes, single record, key and value that KIP-98 specifies",
		"clients that read these fields fail or misinterpret the marker",
	},
	{
		model.RuleMarkerEpoch, "marker-epoch", "a marker's producer epoch is at least that of the transaction it ends",
		"a delayed marker ends a newer transaction, so committed data is lost or aborted data is exposed",
	},
	{
		model.RuleMonotonicBounds, "monotonic-bounds", "the log start offset, last stable offset and high watermark never decrease on one connection to one leader",
		"positions and lag move backwards, and consumers may reset their offsets or read duplicates",
	},
	{
		model.RuleImmutableRecords, "immutable-records", "records below the high watermark never change, except through compaction",
		"two reads of the same offset return different records",
	},
	{
		model.RuleConsistentEndOffsets, "consistent-end-offsets", "on an idle partition, the latest offset from ListOffsets is Fetch's last stable offset at read_committed and its high watermark at read_uncommitted",
		"end offsets and lag are wrong, and a consumer that reads to the end waits forever or stops early",
	},
	{
		model.RuleJavaClientResult, "java-client-result", "filtering a response by its abortedTransactions, as the Java client does, leaves exactly the committed records",
		"clients deliver aborted records or lose committed records",
	},
}
