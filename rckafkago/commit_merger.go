package rckafkago

import (
	"context"
	"sync"
)

// commitMerger has one commit in flight. The callers that arrive meanwhile share the next one,
// which one of them sends.
type commitMerger struct {
	sending chan struct{} // capacity 1; full while a commit is in flight

	mu   sync.Mutex
	next *mergedCommit // nil if no caller waits
}

type mergedCommit struct {
	// acks and callers change only while the commit is commitMerger.next.
	acks    []ack
	callers int

	done chan struct{} // closed once err is set
	err  error
}

func newCommitMerger() *commitMerger { return &commitMerger{sending: make(chan struct{}, 1)} }

// commitFunc sends one commit.
type commitFunc func(context.Context, []ack) error

// commit commits acks through send. If shared is set, err may be due to another caller's
// acks or context.
func (m *commitMerger) commit(ctx context.Context, acks []ack, send commitFunc) (shared bool, err error) {
	c := m.join(acks)
	select {
	case <-c.done:
	case <-ctx.Done():
		return false, ctx.Err()
	case m.sending <- struct{}{}:
		if m.take(c) { // otherwise it is done
			c.err = send(ctx, c.acks)
			close(c.done)
		}
		<-m.sending
	}
	return c.callers > 1, c.err
}

// commitAlone is like commit, but shares no request.
func (m *commitMerger) commitAlone(ctx context.Context, acks []ack, send commitFunc) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case m.sending <- struct{}{}:
		defer func() { <-m.sending }()
		return send(ctx, acks)
	}
}

func (m *commitMerger) join(acks []ack) *mergedCommit {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next == nil {
		m.next = &mergedCommit{done: make(chan struct{})}
	}
	m.next.acks = append(m.next.acks, acks...)
	m.next.callers++
	return m.next
}

// take closes c to further callers. It returns false if c has been sent.
func (m *commitMerger) take(c *mergedCommit) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next != c {
		return false
	}
	m.next = nil
	return true
}
