// Package history generates random transactional workloads and checks them for
// read_committed anomalies while they run.
//
// A [Plan] lists the actions of each producer. The caller executes the plan and
// reports writes, acknowledgements, consumed records and log contents to a
// [Checker] as they occur. The checker needs neither a dependency graph nor the
// full history: all clients run in one process, so the time at which each commit
// was sent is known, and every record [Value] identifies its transaction.
//
// The package performs no I/O, reads no clock and starts no goroutines.
//
// # Memory
//
// A checker retains the transactions that the slowest reader has not passed,
// plus one sequence number per reader, producer and partition. Consecutive
// aborted transactions are merged into ranges. Beyond a fixed limit the checker
// prunes the oldest transactions; see [Checker.Unchecked].
//
// # Concurrency
//
// A Checker is safe for concurrent use. Each [Transaction] and [Reader] must be
// used by one goroutine.
package history

import "fmt"

// Kind is a type of read_committed anomaly.
type Kind string

// Anomaly kinds.
const (
	AbortedRead    Kind = "aborted read"       // an aborted record was delivered (G1a)
	EarlyRead      Kind = "early read"         // a record was delivered before its commit was sent
	Lost           Kind = "lost record"        // a committed record was skipped
	Torn           Kind = "torn transaction"   // only part of a transaction is visible
	Duplicate      Kind = "duplicate"          // a producer's record is repeated or out of order
	Backwards      Kind = "backwards"          // a reader's offset decreased
	Moved          Kind = "moved record"       // a record's offset differs from an earlier read or its acknowledgement
	Changed        Kind = "changed record"     // two reads of one offset differ
	Garbage        Kind = "garbage"            // no producer wrote the record
	SpuriousCommit Kind = "wrong commit"       // a transaction has a COMMIT marker although no commit was sent
	LostCommit     Kind = "broken commit"      // an acknowledged commit was aborted or never applied
	Stuck          Kind = "stuck"              // a reader or the LSO never reaches the end of the log
	InvalidLSO     Kind = "contradicted bound" // the LSO decreased or is inconsistent with the open transactions
)

// Anomaly is an observed violation of read_committed semantics.
type Anomaly struct {
	Kind      Kind
	Reader    string // reader name, or "" for an anomaly in the log itself
	Partition int
	Offset    int64 // -1 for none
	Expected  string
	Observed  string
}

func (a Anomaly) String() string {
	return fmt.Sprintf("%s: partition %d, offset %d, %s: expected %s, observed %s", a.Kind, a.Partition, a.Offset, a.Reader, a.Expected, a.Observed)
}

// Record is a record received by a reader.
type Record struct {
	Offset int64
	Value  []byte
}

// TxnOutcome is a transaction's outcome in one partition, according to the log.
type TxnOutcome int8

// Transaction outcomes. Undecided means that no marker has been read.
const (
	Undecided TxnOutcome = iota
	Committed
	Aborted
)

func (f TxnOutcome) String() string { return [...]string{"undecided", "committed", "aborted"}[f] }
