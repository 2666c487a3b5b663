package partition

import (
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

// A throttled broker sends no response for longer than the limit, so the owner's timer tells a wait the time, and
// releases its batches.

// maxLoanTime is how long batches may wait in their response. A copy costs little beside a longer wait, and frees the
// rest of that response.
const maxLoanTime = 100 * time.Millisecond

// startTicksLocked has the owner call Tick.
func (p *State) startTicksLocked() {
	p.events.Waits = p.events.Waits || !p.wait.timed
	p.wait.timed = true
}

// Tick adds to the time of a limited wait, and releases the batches that need not wait any longer. It also reports
// a hold, frees the copies of look-aheads for other waits, and ends old loans. It returns false once there is none of
// these. Events.Waits then announces the next.
func (p *State) Tick(elapsed time.Duration) (waits bool) {
	p.lock()
	defer p.unlock()
	w := p.cursor.Wait()
	if w.HasUnstable() && p.env.Budget.Shortages() != p.wait.shortages {
		w.DropUnstable()
	}
	w.CopyBorrowed(time.Now().Add(-maxLoanTime))
	if !w.Limited() || !w.Pending() {
		p.requestHoldCheckLocked()
		p.wait.timed = p.reportHoldLocked() || w.HasUnstable() || w.Borrows()
		return p.wait.timed
	}

	tick := markerwait.Tick{Elapsed: elapsed, Pace: p.waitPaceLocked(), Connections: p.env.Downloading.Load(), Downloaded: p.env.Downloaded.Load()}
	if w.Tick(p.cursor.Decided(), tick) == markerwait.Reading {
		p.events.WantsSlot = p.env.Budget.LimitsFetches() && w.Stalled()
	}
	before := p.cursor.Request()
	p.settleLocked()
	if p.cursor.Request() != before {
		// A response to a look-ahead must not be taken for one at read_committed.
		p.cursor.Supersede()
		p.events.FetchNow = true
	}
	p.events.Decode = p.nextToDecodeLocked() != nil
	return true
}

func (p *State) waitPaceLocked() markerwait.Pace {
	now := time.Now()
	if p.Paused() || p.obstacleLocked(now) != noObstacle || p.fetcher == nil || p.failures.fetch.Active() {
		return markerwait.Stopped
	}
	end := p.pos.LastStableOffset
	if p.cursor.Wait().WantsLookAhead() {
		end = p.pos.HighWatermark
	}
	hasRoom := !p.readsAheadLocked() && p.hasRoomLocked() && !p.fetcher.OutOfRoom()
	switch link := p.fetcher.Link(now); {
	case link == LinkDown:
		return markerwait.Stopped
	case !p.cursor.ExpectsData(end):
		return markerwait.AtEnd
	case !hasRoom && !p.env.Budget.InDemand():
		return markerwait.Stopped
	case link == LinkThrottled:
		return markerwait.Throttled
	default:
		return markerwait.Reading
	}
}

// chargeWaitLocked precedes the scan of a response.
func (p *State) chargeWaitLocked(pr *Response) {
	if w := p.cursor.Wait(); w.Limited() {
		w.Received(p.cursor.Decided(), int64(len(pr.Part.RecordBatches)), p.env.Downloaded.Load(), pr.TotalBytes == 0 && pr.Fetcher != nil)
	}
}

// settleLocked follows an event other than a response with records that may end or redirect a wait.
func (p *State) settleLocked() {
	if !p.cursor.Wait().Pending() {
		return
	}
	scanner := pass.GetScanner()
	defer pass.PutScanner(scanner)
	o, before := p.passOptionsLocked(), p.cursor.Request()
	o.Input.Conditions = p.waitConditionsLocked()
	res := scanner.Settle(o)
	p.reportScanLocked(&res, scanner, p.sourceLocked())
	if res.Next == p.cursor.Decided() && res.Wait.Undecidable == nil {
		p.cursor.Redirected(before)
		return
	}

	p.stats.AddScan(res.Counts, 0)
	p.events.Live = res.Wait.Released <= fetchsched.FewBytes && !p.queue.Deliverable()
	cf := &fetchbuf.CompletedFetch{
		Batches: res.Kept, End: res.Next, Lease: p.env.Budget.EmptyLease(), Bytes: res.Wait.Released,
		Broker: p.sourceLocked(), DecodeAhead: p.env.mayDecodeAhead(&res),
		HighWatermark: p.pos.HighWatermark, LastStableOffset: p.pos.LastStableOffset, LogStartOffset: p.pos.LogStartOffset,
	}
	p.accountLocked(&res, 0)
	p.advanceCursorLocked(&res, scanner, cf)
	p.appendLocked(cf)
}

// giveUpWaitLocked lets the lists decide the batches of a limited wait, because no response gets beyond the fetch
// offset. It returns false if none waits.
func (p *State) giveUpWaitLocked() bool {
	w := p.cursor.Wait()
	if !w.Limited() || !w.Pending() {
		return false
	}
	w.GiveUp(p.cursor.Decided())
	p.settleLocked()
	return true
}
