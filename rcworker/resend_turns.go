package rcworker

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// resendTurns lets callers of ProduceSync send rejected records again, without the later records of other callers. Kafka rejects
// whole batches, so only such a resend shows whose record is the cause. Each topic has its own turn, so that a resend to a topic
// that has gone down holds up no other. The zero value is ready for use.
type resendTurns struct {
	mu        sync.Mutex
	turns     []*resendTurn
	latest    ticket // of enter
	buffering int    // the callers between enter and leave
}

// ticket numbers the calls of enter.
type ticket uint64

type resendTurn struct {
	topic string
	width int // the most callers that share it

	// The callers up to the ticket follows have entered before the turn. It is ready once they have all left.
	follows ticket
	ready   chan struct{}
	// released is closed after the last holder.
	released chan struct{}
	// otherRejections counts the topic's rejected records that were buffered before the turn.
	otherRejections atomic.Int64

	// These are guarded by resendTurns.mu:
	earlier  int // the callers that ready waits for
	admitted int // the callers that have taken it
	holders  int // those that have not released it
}

// enter waits until no included topic has a turn. Unless it fails, the caller then buffers its records, and calls leave.
func (t *resendTurns) enter(ctx context.Context, includes func(topic string) bool) (ticket, error) {
	for {
		own, obstacle := t.tryEnter(includes)
		if obstacle == nil {
			return own, nil
		}
		if err := awaitClose(ctx, obstacle.released); err != nil {
			return 0, err
		}
	}
}

func (t *resendTurns) tryEnter(includes func(topic string) bool) (_ ticket, obstacle *resendTurn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if turn := t.findLocked(includes); turn != nil {
		return 0, turn
	}
	t.latest++
	t.buffering++
	return t.latest, nil
}

func (t *resendTurns) leave(own ticket) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buffering--
	for _, turn := range t.turns {
		if own <= turn.follows {
			turn.earlier--
			turn.checkReadyLocked()
		}
	}
}

func (turn *resendTurn) checkReadyLocked() {
	if turn.earlier == 0 {
		close(turn.ready)
	}
}

// take waits for a topic's turn of a width. Until release, only the callers that share it buffer records for that topic.
func (t *resendTurns) take(ctx context.Context, topic string, width int) (*resendTurn, error) {
	turn, admitted := t.tryTake(topic, width)
	for !admitted {
		if err := awaitClose(ctx, turn.released); err != nil {
			return nil, err
		}
		turn, admitted = t.tryTake(topic, width)
	}
	if err := awaitClose(ctx, turn.ready); err != nil {
		t.release(turn)
		return nil, err
	}
	return turn, nil
}

// tryTake returns the topic's turn.
func (t *resendTurns) tryTake(topic string, width int) (_ *resendTurn, admitted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	turn := t.findLocked(func(taken string) bool { return taken == topic })
	if turn == nil {
		turn = &resendTurn{topic: topic, width: width, follows: t.latest, earlier: t.buffering, ready: make(chan struct{}), released: make(chan struct{})}
		turn.checkReadyLocked()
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

func awaitClose(ctx context.Context, closed <-chan struct{}) error {
	select {
	case <-closed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
