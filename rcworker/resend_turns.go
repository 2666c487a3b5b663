package rcworker

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// resendTurns lets a caller of ProduceSync send rejected records again, without the later records of other callers. Kafka rejects
// whole batches, so only such a resend shows whose record is the cause. Each topic has its own turn, so that a resend to a topic
// that has gone down holds up no other. The zero value is ready for use.
type resendTurns struct {
	// buffering is held for reading between enter and leave. A new turn waits for those callers.
	buffering sync.RWMutex

	mu    sync.Mutex
	turns []*resendTurn
}

type resendTurn struct {
	topic string
	width int // the most callers that share it
	// admitted counts its callers so far, and holders those that have not released it. resendTurns.mu guards both.
	admitted, holders int
	released          chan struct{} // closed after the last holder
	otherRejections   atomic.Int64  // of the topic's records that were buffered before the turn
}

// enter waits until no included topic has a turn. Unless it fails, the caller then buffers its records, and calls leave.
func (t *resendTurns) enter(ctx context.Context, includes func(topic string) bool) error {
	for {
		t.buffering.RLock()
		t.mu.Lock()
		other := t.findLocked(includes)
		t.mu.Unlock()
		if other == nil {
			return nil
		}
		t.buffering.RUnlock()
		if err := other.await(ctx); err != nil {
			return err
		}
	}
}

func (t *resendTurns) leave() { t.buffering.RUnlock() }

// take waits for a topic's turn of a width. Until release, only the callers that share it buffer records for that topic.
func (t *resendTurns) take(ctx context.Context, topic string, width int) (*resendTurn, error) {
	for {
		turn, admitted := t.tryTake(topic, width)
		if admitted {
			return turn, nil
		}
		if err := turn.await(ctx); err != nil {
			return nil, err
		}
	}
}

// tryTake returns the topic's turn.
func (t *resendTurns) tryTake(topic string, width int) (_ *resendTurn, admitted bool) {
	t.buffering.Lock()
	defer t.buffering.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	turn := t.findLocked(func(taken string) bool { return taken == topic })
	if turn == nil {
		turn = &resendTurn{topic: topic, width: width, released: make(chan struct{})}
		t.turns = append(t.turns, turn)
	}
	if turn.width != width || turn.admitted == width {
		return turn, false
	}
	turn.admitted++
	turn.holders++
	return turn, true
}

func (t *resendTurns) release(turn *resendTurn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	turn.holders--
	if turn.holders == 0 {
		t.turns = slices.DeleteFunc(t.turns, func(taken *resendTurn) bool { return taken == turn })
		close(turn.released)
	}
}

// noteRejection takes a rejected record's topic, and the turn in which it was sent, or nil.
func (t *resendTurns) noteRejection(topic string, sentIn *resendTurn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if current := t.findLocked(func(taken string) bool { return taken == topic }); current != nil && current != sentIn {
		current.otherRejections.Add(1)
	}
}

func (t *resendTurns) findLocked(matches func(topic string) bool) *resendTurn {
	for _, turn := range t.turns {
		if matches(turn.topic) {
			return turn
		}
	}
	return nil
}

func (turn *resendTurn) await(ctx context.Context) error {
	select {
	case <-turn.released:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
