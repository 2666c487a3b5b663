package markerwait

import (
	"slices"
	"time"
)

// With large transactions, nearly every batch waits, and copying them would take as much CPU time as the rest of the
// consumer. So waiting batches can stay in their response. That keeps all of the response in memory, also the batches of
// other partitions, which its owner must count.

// Loan lets batches wait in the memory of a response.
type Loan interface {
	// Add changes the bytes of the batches that refer to the response. At 0, the response is free.
	Add(bytes int)
}

// Borrowed is the size of some batches in the response of a Loan.
type Borrowed struct {
	Loan  Loan
	Bytes int
}

// minBorrowedDivisor has a tail copied if it is less than a quarter of the partition's batches in the response.
const minBorrowedDivisor = 4

// keep returns the batches in a form that can wait. They are a part of r.
func (sb *batchRun) keep(r *Response) batchRun {
	if r.Loan == nil || sb.Size() < r.Size()/minBorrowedDivisor {
		return sb.clone(r.Memory)
	}
	kept := sb.cloneHeaders()
	kept.Records = sb.Records[sb.Start : sb.Start+sb.Size()]
	kept.borrowed = Borrowed{Loan: r.Loan, Bytes: sb.Size()}
	r.Loan.Add(sb.Size())
	return kept
}

// repay ends the loan of batches that no longer wait in their response. It does nothing for a copy.
func (sb *batchRun) repay() {
	if b := sb.borrowed; b.Loan != nil {
		b.Loan.Add(-b.Bytes)
		sb.borrowed = Borrowed{}
	}
}

// Borrows reports whether any batch waits in its response. It is false for nil.
func (w *Wait) Borrows() bool {
	return w != nil && slices.ContainsFunc(w.waiting, func(sb batchRun) bool { return sb.borrowed.Loan != nil })
}

// CopyBorrowed copies the batches that have waited in their responses since a time, or longer. It does nothing for nil.
func (w *Wait) CopyBorrowed(since time.Time) {
	if w == nil {
		return
	}
	for i := range w.waiting {
		if sb := &w.waiting[i]; sb.borrowed.Loan != nil && !sb.waitingSince.After(since) {
			sb.Records = slices.Clone(sb.Records)
			sb.repay()
		}
	}
}
