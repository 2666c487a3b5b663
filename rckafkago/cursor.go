package rckafkago

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

var errHasGroup = errors.New("unavailable when GroupID is set")

// cursor is the position of a reader without a group. It changes only under Reader.polling.
type cursor struct {
	offset  atomic.Int64 // may be kafka.FirstOffset or kafka.LastOffset
	started bool
	// floor is an offset that the log has yet to reach. The consumer starts at the end of the
	// log instead, and kafka-go waits.
	floor int64
}

func newCursor() *cursor {
	c := new(cursor)
	c.offset.Store(kafka.FirstOffset)
	return c
}

// start begins to fetch, unless it has.
func (c *cursor) start(r *Reader) {
	if c.started {
		return
	}
	c.floor = c.offset.Load()
	c.started = true
	r.consumer.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.config.Topic: {int32(r.config.Partition): kgoOffset(c.floor)}})
}

// accept reports whether to return the message at an offset.
func (c *cursor) accept(offset int64) bool {
	if offset < c.floor {
		return false
	}
	c.floor = 0
	c.offset.Store(offset + 1)
	return true
}

// checkFloor drops a floor that the consumer has reached, because a reset may go below it.
func (c *cursor) checkFloor(pos rcconsumer.Position) {
	if min(pos.Next, pos.HighWatermark) >= c.floor {
		c.floor = 0
	}
}

func (r *Reader) position() rcconsumer.Position {
	pos, _ := r.consumer.Position(r.config.Topic, int32(r.config.Partition))
	return pos
}

// Offset returns the offset after the last message, or the one that was set, initially
// kafka.FirstOffset. It returns -1 in a group.
func (r *Reader) Offset() int64 {
	if r.cursor == nil {
		return -1
	}
	return r.cursor.offset.Load()
}

// Lag returns the number of offsets up to the last stable offset, as far as it is known. It is 0
// once only markers and aborted records remain, and -1 in a group.
func (r *Reader) Lag() int64 {
	if r.cursor == nil {
		return -1
	}
	if pos := r.position(); pos.Next >= 0 {
		return pos.ReadableLag()
	}
	return 0
}

// ReadLag is like Lag, but requests the last stable offset. It fails in a group.
func (r *Reader) ReadLag(ctx context.Context) (lag int64, err error) {
	if r.cursor == nil {
		return 0, errHasGroup
	}
	first, err := r.listOffset(ctx, kafka.FirstOffset)
	if err != nil {
		return 0, err
	}
	last, err := r.listOffset(ctx, kafka.LastOffset)
	pos := r.position()
	offset := r.Offset()
	startsAtEnd := offset == kafka.LastOffset && pos.Next < 0
	caughtUp := pos.CaughtUp() && pos.LastStableOffset >= last
	if err != nil || startsAtEnd || caughtUp {
		return 0, err
	}
	return max(0, last-max(first, offset, pos.Next)), nil
}

// SetOffset sets the offset of the next message. kafka.LastOffset stands for the last stable
// offset. It fails in a group, and returns io.ErrClosedPipe after Close.
func (r *Reader) SetOffset(offset int64) error {
	if r.cursor == nil {
		return errHasGroup
	}
	r.polling.lockUrgently()
	defer r.polling.unlock()
	if r.open.Err() != nil {
		return io.ErrClosedPipe
	}
	if c := r.cursor; c.offset.Swap(offset) != offset && c.started {
		r.consumer.RemoveConsumePartitions(map[string][]int32{r.config.Topic: {int32(r.config.Partition)}})
		r.monitor.reset.Store(false)
		c.started = false
		c.start(r)
	}
	return nil
}

// SetOffsetAt is like SetOffset, for the first message at or after t.
func (r *Reader) SetOffsetAt(ctx context.Context, t time.Time) error {
	if r.cursor == nil {
		return errHasGroup
	}
	offset, err := r.listOffset(ctx, max(0, t.UnixMilli()))
	if err != nil {
		return err
	}
	return r.SetOffset(offset) // -1, for no such message, is kafka.LastOffset
}
