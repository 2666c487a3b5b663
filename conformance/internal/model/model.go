// Package model is the reference model that Fetch responses are checked against.
//
// The model is built only from a full read_uncommitted read of a partition,
// whose markers give the outcome of each transaction. It does not rely on the
// abortedTransactions lists under test and shares no code with the consumer. It
// performs no I/O.
//
// # Invariants
//
//   - U1: log start offset <= last stable offset (LSO) <= high watermark.
//   - U2: no batch is returned at or above the end offset of the isolation
//     level.
//   - U2b: an open transaction holds back the LSO and all later records.
//   - U3: every aborted batch returned is covered by abortedTransactions.
//   - U4: every listed transaction was aborted at or after the fetch offset.
//   - U5: abortedTransactions has no duplicates and is ordered per producer.
//   - U6: read_uncommitted responses list no aborted transactions.
//   - U7: batches are well formed and in offset order.
//   - U8: control batches follow KIP-98.
//   - U9: a marker's producer epoch is at least that of its transaction.
//   - U10: the log start offset, LSO and high watermark never decrease.
//   - U11: records below the high watermark never change.
//   - U12: ListOffsets and Fetch report the same end offsets.
//   - U13: the Java consumer's filter returns exactly the committed records.
package model

import (
	"fmt"
	"strings"
)

// Partition identifies a topic partition.
type Partition struct {
	Topic string
	Index int32
}

func (p Partition) String() string { return fmt.Sprintf("%s/%d", p.Topic, p.Index) }

// AbortedTxn is an element of abortedTransactions in a Fetch response.
type AbortedTxn struct {
	ProducerID  int64 `json:"producer_id"`
	FirstOffset int64 `json:"first_offset"`
}

func (e AbortedTxn) String() string {
	return fmt.Sprintf("{pid %d, first %d}", e.ProducerID, e.FirstOffset)
}

// maxAbortedTxnsShown limits the entries in a violation message. Without it, a
// list with thousands of invalid entries would produce quadratic output.
const maxAbortedTxnsShown = 16

// FormatAbortedTxns formats aborted transactions for a report, truncating long lists.
func FormatAbortedTxns(list []AbortedTxn) string {
	parts := make([]string, 0, maxAbortedTxnsShown+1)
	for i, e := range list {
		if i == maxAbortedTxnsShown {
			parts = append(parts, fmt.Sprintf("and %d more", len(list)-i))
			break
		}
		parts = append(parts, e.String())
	}
	return "[" + strings.Join(parts, " ") + "]"
}
