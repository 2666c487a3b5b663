package waitroom

// repayment is how many times its waiting batches a partition decides in one turn. Dropping those then adds at most a
// quarter to its download.
const repayment = 4

// Account measures the waits of one partition. The zero value has had none.
type Account struct {
	undecided int64 // read since the first waiting batch, whether it was kept or not
	need      int64
	decided   int64 // in the current turn
	slides    bool
	dropped   bool // its batches have found no room, or have given way
}

// Response describes the scan of a response.
type Response struct {
	Bytes  int64
	Held   int64 // the waiting batches after it
	Waited bool  // a batch waited before it
	Decide bool  // it has decided a batch
	// Deferred is set if its undecided batches have found no room, and are to be fetched again in a turn.
	Deferred bool
}

// Scanned applies a response. It returns a new Need, or 0.
func (a *Account) Scanned(r Response) (need int64) {
	a.slides = r.Decide
	a.dropped = r.Deferred
	if !r.Decide {
		a.undecided += r.Bytes
		if r.Deferred {
			a.undecided = r.Held
		}
		return 0
	}

	decided := max(0, a.undecided+r.Bytes-r.Held)
	a.decided += decided
	if r.Waited {
		need = max(a.undecided, r.Held)
		// One short transaction, such as a listed abort, must not erase what the long ones have shown.
		a.need = max(need, a.need-a.need/16)
	}
	a.undecided = r.Held
	return need
}

// Drop records that the partition has dropped its batches for another.
func (a *Account) Drop() {
	if a.need > 0 {
		a.need = max(a.need, a.undecided)
	}
	a.undecided = 0
	a.decided = 0
	a.slides = false
	a.dropped = true
}

// Dropped reports whether the next response would bring batches that have found no room before.
func (a *Account) Dropped() bool { return a.dropped }

// Undecided returns the bytes that the current wait has read.
func (a *Account) Undecided() int64 { return a.undecided }

// Describe sets the fields of a claim that the account knows.
func (a *Account) Describe(c *Claim) {
	c.Need = a.need
	c.Slides = a.slides
}

// EndTurn reports whether the partition has repaid its wait. stake is what it would drop without a turn.
// It then begins to count anew.
func (a *Account) EndTurn(stake int64) (ended bool) {
	if a.decided == 0 || a.decided < repayment*stake {
		return false
	}
	a.decided = 0
	return true
}
