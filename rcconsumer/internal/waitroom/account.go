package waitroom

import "cmp"

// turnFactor sets the length of a turn. A partition may lose its waiting batches when its turn ends, and must then
// download them again. So a turn lasts until it has decided 4 times as many bytes as it would lose. That keeps the
// repeated download below 25 %.
const turnFactor = 4

// Account measures the waits and the turns of one partition. The zero value has had none. All sizes are in bytes.
type Account struct {
	undecided int64 // read since the first waiting batch, whether it was kept or not
	waiting   int64 // the part of undecided that is in memory
	need      int64 // see Claim.Need
	decided   int64 // since the partition's previous turn ended

	overlaps  bool // see Claim.Overlaps
	skimmed   int  // the number of latest responses whose batches were neither decided nor kept
	refilling bool // the partition has gone back for such batches, and has had no response since
}

// Response describes the scan of a response.
type Response struct {
	Bytes   int64
	Waiting int64 // the waiting batches after it
	Decides bool  // it has decided a batch
}

// Scanned applies a response. If the response has ended a wait, it returns the memory that the wait needed.
func (a *Account) Scanned(r Response) (need int64) {
	a.skimmed++
	if r.Decides || r.Waiting > a.waiting {
		a.skimmed = 0
	}
	a.waiting = r.Waiting
	a.overlaps = r.Decides
	a.refilling = false
	if !r.Decides {
		a.undecided += r.Bytes
		return 0
	}

	a.decided += max(0, a.undecided+r.Bytes-r.Waiting)
	if a.undecided > 0 { // otherwise the marker came with the batches, and nothing has waited
		need = max(a.undecided, r.Waiting)
		// The estimate falls slowly. After one short transaction, the next long one must still find its room.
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
	if a.need > 0 { // without an estimate, the typical need is a better guess than an unfinished wait
		a.need = max(a.need, a.undecided)
	}
	a.waiting = 0
	a.skimmed = 0
	a.decided = 0
}

// Refill reports whether a skim should go back to the end of the batches that it holds, and records that it does.
//
// After one skimmed response, going back costs only that response. After two, the wait skims on to its marker: the room
// may run out again, and each attempt would repeat a longer download.
func (a *Account) Refill() bool {
	if a.skimmed > 1 {
		return false
	}
	a.refilling = true
	a.undecided = a.waiting
	a.overlaps = false
	return true
}

// Refilling reports whether the next response brings batches that are known to wait.
func (a *Account) Refilling() bool { return a.refilling }

// Exceeds reports whether a wait of the partition is too long for the whole room. typical is as in Room.
func (a *Account) Exceeds(capacity, typical int64) bool {
	return max(a.undecided, cmp.Or(a.need, typical)) > capacity
}

// EndTurn reports whether the partition's turn is over, and then begins to count for the next. atRisk is the bytes that
// the partition would download again if it lost its turn now; see turnFactor.
func (a *Account) EndTurn(atRisk int64) (ended bool) {
	if a.decided == 0 || a.decided < turnFactor*atRisk {
		return false
	}
	a.decided = 0
	return true
}

// Describe sets the fields of a claim that the account knows.
func (a *Account) Describe(c *Claim) {
	c.Need = a.need
	c.Overlaps = a.overlaps
}
