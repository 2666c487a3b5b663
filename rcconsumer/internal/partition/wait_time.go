package partition

import (
	"sync"
	"time"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

// A limited wait for a marker ends after pass.MaxWaitTime. A throttled broker sends no response for longer than
// that, so the owner's timer adds the time, and releases the batches.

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
		p.wait.timed = p.reportHoldLocked() || w.HasUnstable()
		return p.wait.timed
	}

	if p.waitTimeRunsLocked() {
		p.wait.earlier = earlierWait{w.Elapse(elapsed), p.leaderEpoch}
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

// waitTimeRunsLocked reports whether anything but a lack of room keeps the partition from reading on. Otherwise a
// slow handler, or other waits, would have the lists decide a transaction whose marker is one response away.
func (p *State) waitTimeRunsLocked() bool {
	end := p.pos.LastStableOffset
	if p.cursor.Wait().WantsLookAhead() {
		end = p.pos.HighWatermark
	}
	switch {
	case p.paused(), p.awaitsTurnLocked():
		return false
	case !p.cursor.ExpectsData(end), p.failures.fetch.Active(), p.fetcher == nil:
		return true // room would not help
	case p.env.Budget.InDemand(): // another broker's long poll may have the only slot
		return true
	default:
		return !p.readsAheadLocked() && p.hasRoomLocked() && !p.fetcher.OutOfRoom()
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
	o.Input.WaitConditions = p.waitConditionsLocked()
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

// earlierWait is the time that a batch has waited under a leader epoch. A new leader may have another log, and
// gets the whole time.
type earlierWait struct {
	pass.Waited
	leaderEpoch int32
}

// earlierWaits carries the time of a wait from one assignment of a partition to the next. Otherwise frequent
// rebalances could begin the same wait forever. The zero value is empty. It is safe for concurrent use.
type earlierWaits struct {
	mu    sync.Mutex
	waits map[Key]earlierWait
}

// maxEarlierWaits bounds the memory for partitions that never return.
const maxEarlierWaits = 1 << 14

func (e *earlierWaits) put(k Key, wait earlierWait) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.waits == nil || len(e.waits) == maxEarlierWaits {
		e.waits = make(map[Key]earlierWait)
	}
	e.waits[k] = wait
}

func (e *earlierWaits) take(k Key) earlierWait {
	e.mu.Lock()
	defer e.mu.Unlock()
	wait := e.waits[k]
	delete(e.waits, k)
	return wait
}
