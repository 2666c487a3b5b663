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
	started atomic.Bool
	// early is set if only Offset has started to fetch. kafka-go would not have started yet.
	early bool
	// floor is an offset that the log has yet to reach. The consumer starts at the end of the
	// log instead, and kafka-go waits.
	floor atomic.Int64
	// end is the last stable offset in the response of the last message, or 0 before the first.
	end atomic.Int64
	// last is the offset of the last message since the start or a seek, or -1.
	last atomic.Int64
	// reported is the latest result of Offset since that message, or 0.
	reported atomic.Int64
	// warnedOfRepeat is set once the log has explained an ambiguous SetOffset.
	warnedOfRepeat atomic.Bool

	// peeked holds the results of the next calls of FetchMessage that Lag or ReadLag has polled.
	// Only the last may be an error.
	peeked []polled
	// peekedOffset is the offset of the first message in peeked, or -1.
	peekedOffset atomic.Int64
	// peekedCount is the length of peeked.
	peekedCount atomic.Int64

	// searching has capacity 1, and is full during Lag's search for the next message. A search waits
	// only while no FetchMessage is in progress.
	searching chan struct{}
}

func newCursor() *cursor {
	c := &cursor{searching: make(chan struct{}, 1)}
	c.offset.Store(kafka.FirstOffset)
	c.peekedOffset.Store(-1)
	c.last.Store(-1)
	return c
}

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
	c.early = false
	if c.started.Load() {
		return
	}
	c.floor.Store(c.offset.Load())
	r.consumer.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.config.Topic: {int32(r.config.Partition): kgoOffset(c.floor.Load())}})
	c.started.Store(true)
}

// accept reports whether to return the message at an offset.
func (c *cursor) accept(offset int64) bool {
	if offset < c.floor.Load() {
		return false
	}
	c.floor.Store(0)
	return true
}

// advance records that a message was returned. end is the last stable offset in its response.
func (c *cursor) advance(offset, end int64) {
	c.offset.Store(offset + 1)
	c.end.Store(end)
	c.last.Store(offset)
	c.reported.Store(0)
}

// seekTarget returns the last message's offset in place of one in a tail that Offset has passed.
// The program may have subtracted from that result, to retry the message. The offset after the
// message stands for itself, unless it is also that result minus 1.
func (c *cursor) seekTarget(offset int64) int64 {
	last, reported := c.last.Load(), c.reported.Load()
	inTail := 0 <= last && last < offset && offset < reported
	if inTail && (offset > last+1 || offset == reported-1) {
		return last
	}
	return offset
}

// checkFloor drops a floor that the consumer has reached, because a reset may go below it.
func (c *cursor) checkFloor(pos rcconsumer.Position) {
	if min(pos.Next, pos.HighWatermark) >= c.floor.Load() {
		c.floor.Store(0)
	}
}

func (r *Reader) position() rcconsumer.Position {
	pos, _ := r.consumer.Position(r.config.Topic, int32(r.config.Partition))
	return pos
}

// Offset returns the offset after the last message, or the one that was set, initially
// kafka.FirstOffset. Once only markers and aborted records remain, it returns the offset after
// them. It returns -1 in a group.
//
// To find that out, it starts to fetch, and waits for a response that is due, for up to 10 seconds.
// It waits at most 100 ms if requests fail, and not at all while a FetchMessage is in progress.
//
// If a producer keeps writing, a loop that reads while Offset is below a fixed end
// can return one message at or after that end.
func (r *Reader) Offset() int64 {
	c := r.cursor
	if c == nil {
		return -1
	}
	if !c.started.Load() {
		r.startEarly()
	}
	if r.fetches.Load() == 0 {
		r.awaitTails(rcconsumer.Position.CaughtUp)
	}
	offset := c.offset.Load()
	c.reported.Store(offset)
	return offset
}

// startEarly begins to fetch before the first read, unless that would decide where LastOffset is.
func (r *Reader) startEarly() {
	r.polling.lockUrgently()
	defer r.polling.unlock()
	if c := r.cursor; r.open.Err() == nil && !c.started.Load() && c.offset.Load() != kafka.LastOffset {
		c.start(r)
		c.early = true
	}
}

// SetOffset sets the offset of the next message. kafka.LastOffset stands for the last stable
// offset. It fails in a group, and returns io.ErrClosedPipe after Close.
//
// SetOffset(Offset()-1) repeats the last message, even if Offset has passed markers or aborted
// records after it.
//
// If Offset has passed exactly one marker, SetOffset(m.Offset+1) is the same
// number, and so repeats the message too, which ErrorLogger reports once. A reader
// advances by itself, so remove such a call.
func (r *Reader) SetOffset(offset int64) error {
	if r.cursor == nil {
		return errHasGroup
	}
	target := r.cursor.seekTarget(offset)
	if target == offset-1 && !r.cursor.warnedOfRepeat.Swap(true) {
		r.monitor.logger.Log(kgo.LogLevelWarn, "SetOffset repeats the last message: Offset has passed the transaction marker after it, so "+
			"m.Offset+1 is also Offset()-1. A reader advances by itself, so unless you meant to retry the message, remove that call",
			"topic", r.config.Topic, "partition", r.config.Partition, "offset", target)
	}
	return r.seek(target)
}

func (r *Reader) seek(offset int64) error {
	r.polling.lockUrgently()
	defer r.polling.unlock()
	if r.open.Err() != nil {
		return io.ErrClosedPipe
	}
	c := r.cursor
	if c.offset.Swap(offset) == offset || !c.started.Load() {
		return nil
	}
	// Only a partition that remembers its returned records can report that a retried one was deleted.
	retry := 0 <= offset && offset <= c.last.Load()
	if !retry {
		r.consumer.RemoveConsumePartitions(map[string][]int32{r.config.Topic: {int32(r.config.Partition)}})
		c.started.Store(false)
	}
	r.monitor.reset.Store(false)
	r.horizons.reset()
	r.tails.reset()
	c.setPeeked(nil)
	c.last.Store(-1)
	switch {
	case retry:
		c.floor.Store(offset)
		r.setConsumerOffset(offset)
	case !c.early:
		c.start(r)
	}
	return nil
}

func (r *Reader) setConsumerOffset(offset int64) {
	r.consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{r.config.Topic: {int32(r.config.Partition): {Epoch: -1, Offset: offset}}})
}

// SetOffsetAt is like SetOffset, for the first message at or after t. If there is none yet, it sets
// the current last stable offset, whereas kafka-go sets kafka.LastOffset.
func (r *Reader) SetOffsetAt(ctx context.Context, t time.Time) error {
	if r.cursor == nil {
		return errHasGroup
	}
	// The end comes first. A later one could be past a message that has arrived since the search by time.
	end, err := r.listOffset(ctx, kafka.LastOffset)
	if err != nil {
		return err
	}
	offset, err := r.listOffset(ctx, max(0, t.UnixMilli()))
	if err != nil {
		return err
	}
	if offset < 0 {
		offset = end
	}
	return r.seek(offset)
}
