package leader

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"
)

const (
	maxResponseBytes = 4 << 20
	maxResponses     = 8 // in memory at a time
	remoteReadWait   = 2 * time.Second
)

var errNoAdvance = errors.New("the broker returns no whole batch at this offset")

// Cursor is a read of the offsets [Next, End) of a partition.
type Cursor struct {
	*Partition
	Next, End int64
	// Size is the number of bytes to request. It grows if a batch does not fit.
	Size int32
	// Consume takes a response that starts with a whole batch, and raises Next. Its
	// error ends the read. Calls for different cursors are concurrent.
	Consume func(*Fetched) error
	// CompactedTail is set if the read ended because compaction has removed all records
	// from Next to End.
	CompactedTail bool

	skipped bool // the last response had no batch
	tail    tailState
}

// Grow raises Size for a read that turns out to be long.
func (cur *Cursor) Grow() { cur.Size = min(4*cur.Size, maxResponseBytes) }

func (cur *Cursor) active() bool { return cur.Err == nil && cur.Next < cur.End && !cur.CompactedTail }

// Read fetches until each cursor reaches its end or a compacted tail, or its partition
// has an error. The cursors must have different partitions.
func (c *Client) Read(ctx context.Context, isolation int8, cursors []*Cursor) {
	r := reader{Client: c, isolation: isolation, slots: make(chan struct{}, maxResponses)}
	r.maxBytes.Store(c.Throttle.FetchSize(maxResponseBytes))
	var partitions []*Partition
	byPartition := make(map[*Partition]*Cursor, len(cursors))
	for _, cur := range cursors {
		if cur.active() {
			partitions, byPartition[cur.Partition] = append(partitions, cur.Partition), cur
		}
	}
	c.retry(ctx, partitions, func(broker int32, led []*Partition) {
		queue := make([]*Cursor, len(led))
		for i, p := range led {
			queue[i] = byPartition[p]
		}
		r.readBroker(ctx, broker, queue)
	})
}

// reader is the state of one [Client.Read].
type reader struct {
	*Client
	isolation int8
	slots     chan struct{}
	maxBytes  atomic.Int32 // of a response
}

// readBroker reads until every cursor has ended or failed. It finishes the cursors in
// order, so that each partition is read within a short time.
func (r *reader) readBroker(ctx context.Context, broker int32, queue []*Cursor) {
	for len(queue) > 0 {
		var batch []*Cursor
		maxBytes := r.maxBytes.Load()
		batch, queue = takeBatch(queue, maxBytes)
		if took, err := r.readBatch(ctx, broker, batch, maxBytes); err != nil {
			for _, cur := range append(batch, queue...) {
				cur.fail(fetchError(nil, err), took)
			}
			return
		}
		var unfinished []*Cursor
		for _, cur := range batch {
			if cur.active() {
				unfinished = append(unfinished, cur)
			}
		}
		queue = append(unfinished, queue...)
	}
}

// takeBatch splits off the cursors for one request. Their sizes add up to at most
// maxBytes, so that none is crowded out. Skipped cursors get requests of their own,
// because only a response without any records shows that a partition has none.
func takeBatch(queue []*Cursor, maxBytes int32) (batch, rest []*Cursor) {
	room := maxBytes
	for i, cur := range queue {
		switch {
		case cur.skipped != queue[0].skipped:
			rest = append(rest, cur)
		case i > 0 && cur.Size > room:
			return batch, append(rest, queue[i:]...)
		default:
			batch, room = append(batch, cur), room-cur.Size
		}
	}
	return batch, rest
}

// readBatch sends one request and applies the response. It returns an error only if the
// whole request failed.
func (r *reader) readBatch(ctx context.Context, broker int32, batch []*Cursor, maxBytes int32) (took time.Duration, err error) {
	r.slots <- struct{}{}
	defer func() { <-r.slots }()
	began := time.Now()
	fetched, err := r.fetch(ctx, broker, fetchSpec{r.isolation, maxBytes, remoteReadWait}, batch)
	if took = time.Since(began); err != nil {
		if took > remoteReadWait { // the link may be too slow for this size
			r.maxBytes.Store(max(1, maxBytes/4))
		}
		return took, err
	}
	bytes := 0
	for _, f := range fetched {
		bytes += len(f.RecordBatches)
	}
	var empty []*Cursor
	for _, cur := range batch {
		f := fetched[key{cur.Topic, cur.Index}]
		if bytes == 0 && fetchError(f, nil) == nil {
			empty = append(empty, cur)
		} else if err := cur.apply(f, bytes > 0 && len(batch) > 1); err != nil {
			cur.fail(err, took)
		}
	}
	r.explainEmpty(ctx, broker, empty, fetched, began)
	if err := r.Throttle.Wait(ctx, bytes); err != nil {
		return 0, finalError{err}
	}
	return took, nil
}

// apply passes a partition's response, which may be nil, to Consume. shared means that
// other partitions may have taken its room.
func (cur *Cursor) apply(f *Fetched, shared bool) error {
	err := fetchError(f, nil)
	if f != nil && err != nil || f == nil && !shared {
		return err
	}
	if cur.skipped = f == nil || !startsWithBatch(f.RecordBatches); cur.skipped {
		// A broker exceeds the size only for the first batch of a response.
		if !shared && cur.Size == maxResponseBytes {
			return errNoAdvance
		}
		cur.Grow()
		return nil
	}
	from := cur.Next
	if err := cur.Consume(f); err != nil {
		return finalError{err}
	}
	if cur.Next <= from && cur.active() {
		return errNoAdvance
	}
	cur.stalled, cur.tail = 0, tailState{}
	return nil
}

// startsWithBatch reports whether the first batch is not cut short.
func startsWithBatch(raw []byte) bool {
	const prefix = 12 // base offset and length
	return len(raw) >= prefix && int(int32(binary.BigEndian.Uint32(raw[8:]))) <= len(raw)-prefix
}
