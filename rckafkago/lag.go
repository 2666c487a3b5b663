package rckafkago

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/segmentio/kafka-go"
)

// searchTimeout is how long a search for the next message waits without progress. By default, a
// stalled partition has become an error before then.
const searchTimeout = electionTime + 2*watchInterval

// errUndecided ends a search that was interrupted or has timed out.
var errUndecided = errors.New("the next message is not known")

// Lag returns the number of offsets from the next message to the last stable offset in the
// response of the last one. It is 0 before the first message and once only markers and aborted
// records remain. It is -1 in a group.
//
// A loop that reads until it is 0 lacks the committed records behind an open transaction. To load a
// topic, use [rcconsumer.Consumer.RecordsToEnd] on a consumer of your own.
//
// If the last message ends its response below that offset, Lag waits until it finds the next one
// or the end. It returns an upper bound instead if a FetchMessage is in progress or would return
// an error, at a missing transaction marker, or after 40 seconds without progress.
func (r *Reader) Lag() int64 {
	if r.cursor == nil {
		return -1
	}
	end := r.cursor.end.Load()
	if max(0, r.cursor.offset.Load()) >= end {
		return 0
	}
	_ = r.searchNext(r.open, end, false) // FetchMessage returns the errors
	r.fillQueue()
	if r.cursor.peekedOffset.Load() < 0 && r.position().CaughtUp() {
		return 0 // even if the log was truncated below end
	}
	return r.lagBound(end)
}

// fillQueue peeks at the buffered messages, up to QueueCapacity, so that the consumer fetches as far
// ahead as kafka-go does. Beside a steady producer, Lag becomes 0 only once a fetch reaches the end.
func (r *Reader) fillQueue() {
	if !r.polling.tryLock() {
		return
	}
	defer r.polling.unlock()
	c := r.cursor
	for n := len(c.peeked); n > 0 && n < r.config.QueueCapacity && c.peeked[n-1].ok; n++ {
		next := r.pollLocked(noWait)
		if !next.found() {
			return
		}
		c.addPeeked(next)
	}
}

// ReadLag is like Lag, but requests the current last stable offset, and starts to fetch if it must
// look for the next message. It fails in a group.
func (r *Reader) ReadLag(ctx context.Context) (lag int64, err error) {
	if r.cursor == nil {
		return 0, errHasGroup
	}
	first, err := r.listOffset(ctx, kafka.FirstOffset)
	if err != nil {
		return 0, err
	}
	last, err := r.listOffset(ctx, kafka.LastOffset)
	if err != nil || first >= last {
		return 0, err
	}
	skipped := r.position().Next
	err = r.searchNext(ctx, last, true)
	// Without a sign of aborted records, the bound is as good as kafka-go's result.
	skipping := r.position().Next > max(first, r.cursor.offset.Load(), skipped)
	if err != nil && !errors.Is(err, errUndecided) && (ctx.Err() == nil || skipping) {
		return 0, err
	}
	return min(last-first, r.lagBound(last)), nil
}

// lagBound returns the number of offsets below end that may hold a message yet to be returned.
func (r *Reader) lagBound(end int64) int64 {
	if next := r.cursor.peekedOffset.Load(); next >= 0 {
		return max(0, end-next)
	}
	offset, pos := r.cursor.offset.Load(), r.position()
	startsAtEnd := offset == kafka.LastOffset && pos.Next < 0
	if startsAtEnd || pos.CaughtUp() && pos.LastStableOffset >= end {
		return 0
	}
	return max(0, end-max(0, offset, pos.Next))
}

// searchNext polls until it has the result of the next FetchMessage, the partition is held, or no message remains
// below end. Unless end is current, it also stops at an earlier last stable offset.
func (r *Reader) searchNext(ctx context.Context, end int64, current bool) error {
	select {
	case r.cursor.searching <- struct{}{}:
		defer func() { <-r.cursor.searching }()
	case <-ctx.Done():
		return ctx.Err()
	}
	var reached int64
	var deadline time.Time
	for r.fetches.Load() == 0 {
		r.polling.lockUrgently()
		if r.lagBound(end) > 0 && len(r.cursor.peeked) == 0 && r.open.Err() == nil {
			r.cursor.start(r)
			r.cursor.addPeeked(r.pollLocked(noWait))
		}
		decided := len(r.cursor.peeked) > 0 || r.lagBound(end) == 0 || !current && r.position().CaughtUp() || r.position().Hold != nil
		if decided {
			r.polling.unlock()
			return nil
		}
		if next := r.position().Next; next != reached || deadline.IsZero() {
			reached = next
			deadline = r.monitor.clock.now().Add(searchTimeout)
		}
		err := r.awaitProgressLocked(ctx, deadline.Sub(r.monitor.clock.now()))
		r.polling.unlock()
		if err != nil {
			return err
		}
	}
	return errUndecided
}

// awaitProgressLocked waits until the position moves, or it has peeked a message or an error.
func (r *Reader) awaitProgressLocked(ctx context.Context, timeout time.Duration) error {
	limited, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	waiting, cancel := r.polling.interruptible(limited)
	defer cancel()
	switch err := r.monitor.dueError(); {
	case r.open.Err() != nil:
		return io.ErrClosedPipe
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, kafka.OffsetOutOfRange), limited.Err() != nil, r.fetches.Load() > 0:
		return errUndecided
	case err != nil:
		return err
	}
	r.cursor.addPeeked(r.pollLocked(waiting))
	return nil
}
