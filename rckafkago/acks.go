package rckafkago

import (
	"sync"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ack is the part of an acknowledged message that a commit needs.
type ack struct {
	topic  string // its address tells a recreated topic from the old one
	offset int64
}

func (a ack) record(partition int) *kgo.Record {
	return &kgo.Record{Topic: a.topic, Partition: int32(partition), Offset: a.offset, LeaderEpoch: -1}
}

// partitionAcks has two messages, because the highest may belong to a log that has been truncated
// or recreated since.
type partitionAcks struct{ highest, latest ack }

// ackSet holds the acknowledged messages of some partitions.
type ackSet map[topicPartition]partitionAcks

func (s ackSet) records() (all []*kgo.Record) {
	for k, acks := range s {
		all = append(all, acks.highest.record(k.partition))
		if acks.latest != acks.highest {
			all = append(all, acks.latest.record(k.partition))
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
func (p *pendingAcks) add(messages []kafka.Message) bool {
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
	for i := range messages {
		m := &messages[i]
		acks, known := p.set.getOrAdd(topicPartition{m.Topic, m.Partition})
		acks.latest = ack{m.Topic, m.Offset}
		if !known || m.Offset >= acks.highest.offset {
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
