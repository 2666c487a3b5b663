package partition

import (
	"time"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

// A limited wait for a marker ends after markerwait.MaxTime of its own. Beside 47 other backlogs, a marker that is 4 MB
// away takes as long as 190 MB. So the time of a download counts only by the partition's share of it.
//
// A throttled broker sends no response for longer than the limit, so the owner's timer measures the time, and releases
// the batches.

// startTicksLocked has the owner call Tick.
func (p *State) startTicksLocked() {
	p.events.Waits = p.events.Waits || !p.wait.timed
	p.wait.timed = true
}

// Tick adds to the time of a limited wait, and releases the batches that need not wait any longer. It also reports
// a hold, and frees the copies of look-aheads for other waits. It returns false once there is none of these.
// Events.Waits then announces the next.
func (p *State) Tick(elapsed time.Duration) (waits bool) {
	p.lock()
	defer p.unlock()
	w := p.cursor.Wait()
	if w.HasUnstable() && p.env.Budget.Shortages() != p.wait.shortages {
		w.DropUnstable()
	}
	if !w.Limited() || !w.Pending() {
		p.requestHoldCheckLocked()
		p.wait.timed = p.reportHoldLocked() || w.HasUnstable()
		return p.wait.timed
	}

	p.runClockLocked(elapsed)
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

// runClockLocked adds the time of a tick to a limited wait that is pending.
func (p *State) runClockLocked(elapsed time.Duration) {
	clock := &p.wait.clock
	switch p.waitPaceLocked() {
	case waitStopped:
		clock.reading = readingTime{}
	case waitReading:
		clock.reading.add(elapsed, p.env.Downloading.Load())
		p.events.WantsSlot = p.env.Budget.LimitsFetches() && p.cursor.Wait().Stalled()
	case waitThrottled:
		p.elapseLocked(scale(elapsed, clock.share.recent(p.env.Downloaded.Load())))
	case waitAtEnd:
		p.elapseLocked(elapsed)
	}
}

// waitPace says how time counts for a wait.
type waitPace uint8

const (
	// waitStopped is for a wait that something else keeps from reading on. Otherwise a slow handler, other waits or an
	// outage would have the lists decide a transaction whose marker is one response away.
	waitStopped waitPace = iota
	// waitReading counts at the next response, by the partition's share of the download.
	waitReading
	// waitThrottled counts at once, by its recent share, because the next response may take 10 s.
	waitThrottled
	// waitAtEnd counts in full. The partition has nothing to read.
	waitAtEnd
)

func (p *State) waitPaceLocked() waitPace {
	if p.paused() || p.awaitsTurnLocked() || p.fetcher == nil || p.failures.fetch.Active() {
		return waitStopped
	}
	end := p.pos.LastStableOffset
	if p.cursor.Wait().WantsLookAhead() {
		end = p.pos.HighWatermark
	}
	hasRoom := !p.readsAheadLocked() && p.hasRoomLocked() && !p.fetcher.OutOfRoom()
	switch link := p.fetcher.Link(time.Now()); {
	case link == LinkDown:
		return waitStopped
	case !p.cursor.ExpectsData(end):
		return waitAtEnd
	case p.readsAgainLocked(), !hasRoom && !p.env.Budget.InDemand():
		return waitStopped
	case link == LinkThrottled:
		return waitThrottled
	default:
		return waitReading
	}
}

// readsAgainLocked reports whether the partition repeats a read for a reason of the consumer's own. A seek is none: a
// program that often seeks would never get beyond the wait.
func (p *State) readsAgainLocked() bool {
	clock := &p.wait.clock
	return p.cursor.Offset() < clock.refillsTo || clock.earlier.proof.Pending(p.cursor.Decided(), p.cursor.Offset())
}

// chargeWaitLocked precedes the scan of a response, and adds the partition's share of the time since the previous one.
func (p *State) chargeWaitLocked(pr *Response) {
	w, clock := p.cursor.Wait(), &p.wait.clock
	if !w.Limited() {
		return
	}
	share := clock.share.add(int64(len(pr.Part.RecordBatches)), p.env.Downloaded.Load())
	if pr.TotalBytes == 0 && pr.Fetcher != nil { // no other partition has displaced its records
		share = 1
	}
	if w.Pending() && clock.reading.all > 0 {
		p.elapseLocked(clock.reading.own(len(pr.Part.RecordBatches), share))
	}
	clock.reading = readingTime{}
	if p.cursor.Offset() >= clock.refillsTo {
		clock.refillsTo = 0
	}
}

func (p *State) elapseLocked(d time.Duration) {
	earlier := &p.wait.clock.earlier
	earlier.Waited = p.cursor.Wait().Elapse(d)
	earlier.leaderEpoch = p.leaderEpoch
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
		p.wait.clock.earlier.apply(&res)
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
