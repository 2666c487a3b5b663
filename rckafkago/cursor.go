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

// cursor is the position of a reader without a group. Apart from the fields for Lag's
// coordination, it changes only under Reader.polling.
type cursor struct {
	offset  atomic.Int64 // may be kafka.FirstOffset or kafka.LastOffset
	started bool
	// floor is an offset that the log has yet to reach. The consumer starts at the end of the
	// log instead, and kafka-go waits.
	floor int64
	// end is the last stable offset in the response of the last message, or 0 before the first.
	end atomic.Int64

	// peeked holds the results of the next calls of FetchMessage that Lag or ReadLag has polled.
	// Only the last may be an error.
	peeked []polled
	// peekedOffset is the offset of the first message in peeked, or -1.
	peekedOffset atomic.Int64
	// peekedCount is the length of peeked.
	peekedCount atomic.Int64

	// A search for the next message waits only while no FetchMessage is in progress.
	fetches   atomic.Int32
	searching chan struct{} // capacity 1; full during a search
}

func newCursor() *cursor {
	c := &cursor{searching: make(chan struct{}, 1)}
	c.offset.Store(kafka.FirstOffset)
	c.peekedOffset.Store(-1)
	return c
}

// beginFetch counts a call of FetchMessage, and ends the wait of a search.
func (c *cursor) beginFetch(polling *pollLock) {
	c.fetches.Add(1)
	if len(c.searching) > 0 {
		polling.interrupt()
	}
}

func (c *cursor) endFetch() { c.fetches.Add(-1) }

func (c *cursor) setPeeked(peeked []polled) {
	c.peeked = peeked
	c.peekedCount.Store(int64(len(peeked)))
	if len(peeked) > 0 && peeked[0].ok {
		c.peekedOffset.Store(peeked[0].message.Offset)
	} else {
		c.peekedOffset.Store(-1)
	}
}

func (c *cursor) addPeeked(next polled) {
	if next.found() {
		c.setPeeked(append(c.peeked, next))
	}
}

func (c *cursor) takePeeked() polled {
	if len(c.peeked) == 0 {
		return polled{}
	}
	next := c.peeked[0]
	c.peeked[0] = polled{} // frees the message
	c.setPeeked(c.peeked[1:])
	return next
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
	return true
}

// advance records that a message was returned. end is the last stable offset in its response.
func (c *cursor) advance(offset, end int64) {
	c.offset.Store(offset + 1)
	c.end.Store(end)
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
		c.setPeeked(nil)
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
