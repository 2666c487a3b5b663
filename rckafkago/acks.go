package rckafkago

import "sync"

// ack is the part of an acknowledged message that a commit needs.
type ack struct {
	topicPartition // the topic's address tells a recreated topic from the old one

	offset int64
	resets int64 // group.resets at the acknowledgement
}

// partitionAcks has two messages, because the highest may belong to a log that has been truncated
// or recreated since.
type partitionAcks struct{ highest, latest ack }

// ackSet holds the acknowledged messages of some partitions.
type ackSet map[topicPartition]partitionAcks

func (s ackSet) list() (all []ack) {
	for _, acks := range s {
		all = append(all, acks.highest)
		if acks.latest != acks.highest {
			all = append(all, acks.latest)
		}
	}
	return all
}

// pendingAcks holds the acknowledged messages until they are committed. It outlasts rebalances.
type pendingAcks struct {
	// added is signalled when set is no longer empty. Its capacity is 1.
	added chan struct{}

	mu     sync.Mutex
	set    partitionMap[partitionAcks]
	closed bool // set no longer grows
}

func newPendingAcks() *pendingAcks {
	return &pendingAcks{added: make(chan struct{}, 1)}
}

// add returns false after close.
func (p *pendingAcks) add(added []ack) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	if len(p.set.values) == 0 {
		select {
		case p.added <- struct{}{}:
		default:
		}
	}
	for _, a := range added {
		acks, known := p.set.getOrAdd(a.topicPartition)
		acks.latest = a
		if !known || a.offset >= acks.highest.offset {
			acks.highest = acks.latest
		}
	}
	return true
}

func (p *pendingAcks) snapshot() ackSet {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(ackSet, len(p.set.values))
	for k, acks := range p.set.values {
		all[k] = *acks
	}
	return all
}

// remove forgets the messages of a snapshot, and keeps those that were added since.
func (p *pendingAcks) remove(done ackSet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for k, was := range done {
		switch now := p.set.values[k]; {
		case now == nil:
		case *now == was:
			p.set.remove(k)
		case now.highest == was.highest:
			now.highest = now.latest
		}
	}
}

func (p *pendingAcks) empty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.set.values) == 0
}

func (p *pendingAcks) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
}
