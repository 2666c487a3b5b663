package leader

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/fetchsize"
)

const (
	// baseResponseBytes limits a response, unless a backlog makes it grow.
	baseResponseBytes = 4 << 20
	maxResponses      = 8 // in memory at a time
	remoteReadWait    = 2 * time.Second
)

var errNoAdvance = errors.New("the broker returns no whole batch at this offset")

// Cursor is a read of the offsets [Next, End) of a partition.
type Cursor struct {
	*Partition
	Next, End int64
	// Size is the number of bytes to request. It grows if a batch does not fit.
	Size int32
	// Needed is the offset up to which the read is certain to continue. Requests for the
	// offsets below it grow beyond Size if the link is the bottleneck.
	Needed int64
	// Consume takes a response that starts with a whole batch, and raises Next or sets
	// Rewound. Its error ends the read. Calls for different cursors are concurrent.
	Consume func(*Fetched) error
	// Rewound is set by a call of Consume that has gone back on purpose.
	Rewound bool
	// EmptyTail is set if the read ended because the log has no batch from Next to End.
	// Compaction has removed them, or those offsets are fences.
	EmptyTail bool

	skipped      bool               // the last response had no batch
	belowOpenTxn bool               // the last response was empty, but the log has offsets above the LSO
	backlog      int64              // the estimated bytes from Next to Needed
	empties      broker.EmptySeries // at Next
	knownGap     gap                // at the end of the last response, so it needs no confirmation
}

// Grow raises Size for a read that turns out to be long.
func (cur *Cursor) Grow() { cur.Size = min(4*cur.Size, baseResponseBytes) }

func (cur *Cursor) hasBacklog() bool { return !cur.skipped && cur.backlog > int64(cur.Size) }

func (cur *Cursor) active() bool { return cur.Err == nil && cur.Next < cur.End && !cur.EmptyTail }

// Read fetches until each cursor reaches its end or an empty tail, or its partition
// has an error. The cursors must have different partitions.
func (c *Client) Read(ctx context.Context, isolation int8, cursors []*Cursor) {
	c.ReadWithin(ctx, isolation, cursors, math.MaxInt64)
}

// ReadWithin is like Read, but leaves cursors unfinished once it has fetched about budget bytes.
// Each broker has an equal share, which it may exceed by one batch and the confirmation of gaps, and
// serves its cursors in order. It returns the bytes of all records that it fetched.
func (c *Client) ReadWithin(ctx context.Context, isolation int8, cursors []*Cursor, budget int64) (fetched int64) {
	r := reader{Client: c, isolation: isolation, slots: make(chan struct{}, maxResponses), links: map[int32]*link{}}
	var partitions []*Partition
	byPartition := make(map[*Partition]*Cursor, len(cursors))
	leaders := map[int32]bool{}
	for _, cur := range cursors {
		if cur.active() {
			leaders[cur.Leader] = true
			partitions = append(partitions, cur.Partition)
			byPartition[cur.Partition] = cur
		}
	}
	r.share = max(1, budget/int64(max(1, len(leaders))))
	c.retry(ctx, partitions, func(node int32, led []*Partition) {
		queue := make([]*Cursor, len(led))
		for i, p := range led {
			queue[i] = byPartition[p]
		}
		r.readBroker(ctx, node, queue)
	})
	for _, link := range r.links {
		fetched += link.fetched
	}
	return fetched
}

// reader is the state of one [Client.Read].
type reader struct {
	*Client
	isolation int8
	slots     chan struct{}
	share     int64 // bytes per broker

	mu    sync.Mutex
	links map[int32]*link // by broker
}

// link returns the state of the link to a broker, which outlasts retries.
func (r *reader) link(node int32) *link {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.links[node] == nil {
		r.links[node] = r.newLink()
	}
	return r.links[node]
}

// readBroker reads until every cursor has ended or failed. It finishes the cursors in
// order, so that each partition is read within a short time.
func (r *reader) readBroker(ctx context.Context, node int32, queue []*Cursor) {
	link := r.link(node)
	for len(queue) > 0 && link.fetched < r.share {
		var batch []*Cursor
		spec := fetchSpec{isolation: r.isolation, maxBytes: link.baseBytes(), maxWait: remoteReadWait, maxPartitionBytes: r.MaxPartitionBytes}
		spec.budget = int32(min(math.MaxInt32, r.share-link.fetched))
		batch, queue = takeBatch(queue, spec)
		took, err := r.readBatch(ctx, node, link, link.grow(spec, batch), batch)
		if errors.Is(err, broker.ErrThrottled) {
			// The first cursor goes last, in case it has a batch that the quota never allows.
			queue = slices.Concat(batch[1:], queue, batch[:1])
			continue
		}
		if err != nil {
			for _, cur := range append(batch, queue...) {
				cur.fail(fetchError(err), took)
			}
			return
		}
		r.probeTails(ctx, node, batch)
		var unfinished []*Cursor
		for _, cur := range batch {
			if cur.active() {
				unfinished = append(unfinished, cur)
			}
		}
		queue = prepend(unfinished, queue)
	}
}

// prepend copies the queue, which can be long, only if there is something to put before it.
func prepend(first, queue []*Cursor) []*Cursor {
	if len(first) == 0 {
		return queue
	}
	return append(first, queue...)
}

// takeBatch splits off the cursors for one request. Their sizes add up to at most
// spec.maxBytes, so that none is crowded out. Skipped cursors get requests of their own,
// because only a response without any records shows that a partition has none.
func takeBatch(queue []*Cursor, spec fetchSpec) (batch, rest []*Cursor) {
	room := min(spec.maxBytes, cmp.Or(spec.budget, spec.maxBytes))
	for i, cur := range queue {
		size := spec.partitionBytes(cur)
		if cur.skipped { // so that it is finally alone, whatever the limits
			size = cur.Size
		}
		switch {
		case cur.skipped != queue[0].skipped:
			rest = append(rest, cur)
		case i > 0 && size > room:
			return batch, prepend(rest, queue[i:])
		default:
			batch = append(batch, cur)
			room -= size
		}
	}
	return batch, rest
}

// readBatch sends one request and applies the response. It returns an error only if the
// whole request failed or was throttled.
func (r *reader) readBatch(ctx context.Context, node int32, link *link, spec fetchSpec, batch []*Cursor) (took time.Duration, err error) {
	if err := r.throttles.Wait(ctx, node); err != nil {
		return 0, err
	}
	r.slots <- struct{}{}
	defer func() { <-r.slots }()
	began := time.Now()
	result, err := r.fetch(ctx, node, spec, batch)
	took = time.Since(began)
	if err != nil {
		link.failed(spec, batch, took)
		return took, err
	}
	if result.Throttled() {
		link.received(batch, result, began, took)
		return took, broker.ErrThrottled
	}
	second, err := r.confirmGaps(ctx, node, spec, batch, result)
	if err != nil {
		return time.Since(began), err
	}
	bytes := result.Bytes + second.result.Bytes
	link.fetched += int64(bytes)
	var empty []*Cursor
	for _, cur := range batch {
		f, err := result.Partition(cur.key())
		shared := result.Bytes > 0 && len(batch) > 1
		if second.replaces[cur] {
			f, err = second.result.Partition(cur.key())
			shared = second.shared
		}
		switch {
		case err == nil && result.Bytes == 0:
			empty = append(empty, cur)
		case err == nil:
			err = cur.apply(f, shared)
		case shared && errors.Is(err, broker.ErrOmitted):
			err = cur.apply(&Fetched{}, shared)
		default:
			err = fetchError(err)
		}
		if err != nil {
			cur.fail(err, took)
		}
	}
	link.received(batch, result, began, took)
	r.explainEmpty(ctx, node, empty, result, began)
	if err := r.Throttle.Wait(ctx, bytes); err != nil {
		return 0, finalError{err}
	}
	return took, nil
}

// apply passes a partition's response to Consume. shared means that other partitions may
// have taken its room.
func (cur *Cursor) apply(f *Fetched, shared bool) error {
	cur.skipped = !startsWithBatch(f.RecordBatches)
	if cur.skipped {
		// A broker exceeds the size only for the first batch of a response.
		if !shared && cur.Size == baseResponseBytes {
			return errNoAdvance
		}
		cur.Grow()
		return nil
	}
	from, size := cur.Next, cur.Size
	cur.Rewound = false
	if err := cur.Consume(f); err != nil {
		return finalError{err}
	}
	if cur.Next <= from && !cur.Rewound && cur.active() {
		if size >= baseResponseBytes {
			return errNoAdvance
		}
		// After a batch with a raised base offset, Kafka begins too early, and a small response ends below Next.
		cur.Size = size // Consume may have lowered it
		cur.Grow()
		return nil
	}
	cur.stalled = 0
	cur.knownGap = gapBeforeCut(f.RecordBatches)
	cur.empties = broker.EmptySeries{}
	cur.backlog = fetchsize.EstimateBacklog(len(f.RecordBatches), from, cur.Next, cur.Needed)
	return nil
}

// startsWithBatch reports whether the first batch is not cut short.
func startsWithBatch(raw []byte) bool {
	const prefix = 12 // base offset and length
	return len(raw) >= prefix && int(int32(binary.BigEndian.Uint32(raw[8:]))) <= len(raw)-prefix
}
