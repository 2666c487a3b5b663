package waitroom

import "cmp"

// repayment is how many times its waiting batches a partition decides in one turn. Dropping those then adds at most a
// quarter to its download.
const repayment = 4

// Account measures the waits and the turns of one partition. The zero value has had none.
type Account struct {
	undecided int64 // read since the first waiting batch, whether it was kept or not
	waiting   int64
	need      int64
	slides    bool
	unkept    int   // the latest responses in a row that have added nothing to waiting
	refilling bool  // it has gone back for such batches, and has had no response since
	decided   int64 // since its latest turn has ended
}

// Response describes the scan of a response.
type Response struct {
	Bytes   int64
	Waiting int64 // the waiting batches after it
	Decides bool  // it has decided a batch
}

// Scanned applies a response. If that has ended a wait, it returns the memory which that needed.
func (a *Account) Scanned(r Response) (need int64) {
	a.unkept++
	if r.Decides || r.Waiting > a.waiting {
		a.unkept = 0
	}
	a.waiting = r.Waiting
	a.slides = r.Decides
	a.refilling = false
	if !r.Decides {
		a.undecided += r.Bytes
		return 0
	}

	a.decided += max(0, a.undecided+r.Bytes-r.Waiting)
	if a.undecided > 0 {
		need = max(a.undecided, r.Waiting)
		// One short transaction must not erase what the long ones have shown.
		a.need = max(need, a.need-a.need/16)
	}
	a.undecided = r.Waiting
	return need
}

// Restart records that the wait begins anew, as after a seek.
func (a *Account) Restart() {
	a.undecided = 0
	a.waiting = 0
	a.refilling = false
}

// GaveWay records that the partition has dropped its batches for another.
func (a *Account) GaveWay() {
	if a.need > 0 {
		a.need = max(a.need, a.undecided)
	}
	a.waiting = 0
	a.unkept = 0
	a.decided = 0
}

// Refill reports whether a skim may go back to the end of the batches that it holds, and records that. Once a second
// response has found no room, it skims on: room may never come, and each attempt would cost another download.
func (a *Account) Refill() bool {
	if a.unkept > 1 {
		return false
	}
	a.refilling = true
	a.undecided = a.waiting
	a.slides = false
	return true
}

// Refilling reports whether the next response brings batches that are known to wait.
func (a *Account) Refilling() bool { return a.refilling }

// Exceeds reports whether a wait of the partition is too long for the whole room. typical is as in Room.
func (a *Account) Exceeds(capacity, typical int64) bool {
	return max(a.undecided, cmp.Or(a.need, typical)) > capacity
}

// EndTurn reports whether the partition has repaid its wait, and then begins to count anew. stake is what it would
// drop without a turn.
func (a *Account) EndTurn(stake int64) (ended bool) {
	if a.decided == 0 || a.decided < repayment*stake {
		return false
	}
	a.decided = 0
	return true
}

// Describe sets the fields of a claim that the account knows.
func (a *Account) Describe(c *Claim) {
	c.Need = a.need
	c.Slides = a.slides
}
