package rcconsumer

// lock begins a transition, and returns a parked partition to its fetcher's plans. It is always
// correct.
func (p *partition) lock() {
	p.lockPassive()
	if p.parked != nil {
		p.parked.f.unpark(p.parked)
		p.parked = nil
	}
}

// lockPassive leaves the partition parked. It is for a method that is called for many partitions,
// and changes nothing that affects the fetching of an idle one.
func (p *partition) lockPassive() {
	p.mu.Lock()
	if p.parked != nil {
		p.parked.catchUpLocked()
	}
}

// unlock dispatches the events since lock. It is the only way to release p.mu, so none can be lost.
func (p *partition) unlock() {
	if p.events == (pendingEvents{}) {
		p.mu.Unlock()
		return
	}
	ev := p.events
	ev.ready = ev.ready && p.queue.Deliverable()
	p.events = pendingEvents{}
	p.mu.Unlock()
	p.dispatch(p, ev)
}

// locker is the sync.Locker of a partition, for sync.Cond.
type locker struct{ p *partition }

func (l locker) Lock()   { l.p.lock() }
func (l locker) Unlock() { l.p.unlock() }
