package fetchbuf

import "example.com/readcommitted/internal/markerwait"

// loan implements markerwait.Loan. The batches that borrow a response are charged like copies: as undecided while they
// wait, and then to the lease of the response that has decided them. The loan charges the rest of the response, which
// is its surplus, and takes no slot.
type loan struct {
	budget *Budget
	size   int64 // of the response
	// These are guarded by budget.mu:
	borrowed int64
	leased   bool // its lease still charges the whole response
}

// surplusDivisor lends no further response once the surplus could exceed a quarter of BufferBytes.
const surplusDivisor = 4

func (l *loan) surplus() int64 {
	if l.borrowed == 0 || l.leased {
		return 0
	}
	return max(0, l.size-l.borrowed)
}

// Add implements markerwait.Loan.
func (l *loan) Add(bytes int) {
	b := l.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	before := l.surplus()
	l.borrowed += int64(bytes)
	b.surplus.Add(l.surplus() - before)
	if l.surplus() < before {
		b.wakeLocked()
	}
}

// endLeaseLocked has the loan take over the charge of the response.
func (l *loan) endLeaseLocked() {
	if l.leased {
		l.leased = false
		l.budget.surplus.Add(l.surplus())
	}
}

// Loan returns nil if batches that wait must be copied out of the response.
func (l *Lease) Loan() markerwait.Loan {
	b := l.budget
	// Reusable memory is overwritten after its release, and the room of a WaitPool has no place for a surplus.
	if l.Buffer != nil || b.waits != nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	// A busy application would keep the surplus until it has handled the whole transaction, and starve other backlogs.
	busy := b.starvedSince.IsZero()
	if l.loan.borrowed == 0 && (busy || b.surplus.Load()+l.loan.size > b.limit/surplusDivisor) {
		return nil
	}
	return &l.loan
}

// Borrow keeps earlier responses charged until the lease is released, because they have some of the batches that Join
// has charged.
func (cf *CompletedFetch) Borrow(batches []markerwait.Borrowed) {
	if len(batches) == 0 || !cf.HasRecords() {
		return
	}
	for _, b := range batches {
		b.Loan.Add(b.Bytes)
	}
	l := cf.Lease
	l.budget.mu.Lock()
	defer l.budget.mu.Unlock()
	l.borrowed = append(l.borrowed, batches...)
}

// repay follows the last Release.
func (l *Lease) repay() {
	for _, b := range l.borrowed {
		b.Loan.Add(-b.Bytes)
	}
	l.borrowed = nil // or each lease would keep all earlier ones reachable
}
