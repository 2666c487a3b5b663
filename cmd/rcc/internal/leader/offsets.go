package leader

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

// OffsetError is a failed ListOffsets request.
type OffsetError struct {
	Offset string // which one, such as "high watermark"
	Err    error
}

func (e *OffsetError) Error() string { return "ListOffsets: " + cli.NameTimeout(e.Err).Error() }
func (e *OffsetError) Unwrap() error { return e.Err }

// offsetQuery selects one offset of each partition.
type offsetQuery struct {
	name      string
	timestamp func(*Partition) int64
	isolation int8
	set       func(*Partition, broker.ListedOffset) // called concurrently for different partitions
}

// LoadOffsets sets the offsets or the error of every partition. It requests the
// LSO last, so that records written in between do not appear to be held back.
func (c *Client) LoadOffsets(ctx context.Context, partitions []*Partition) {
	earliest := func(*Partition) int64 { return broker.Earliest }
	latest := func(*Partition) int64 { return broker.Latest }
	for _, q := range []offsetQuery{
		{"log start offset", earliest, broker.ReadUncommitted, func(p *Partition, l broker.ListedOffset) { p.LogStart = l.Offset }},
		{"high watermark", latest, broker.ReadUncommitted, func(p *Partition, l broker.ListedOffset) { p.HW = l.Offset }},
		{"last stable offset", latest, broker.ReadCommitted, func(p *Partition, l broker.ListedOffset) {
			p.LSO = l.Offset
			p.HW = max(p.HW, l.Offset)
		}},
	} {
		c.retry(ctx, partitions, func(node int32, led []*Partition) { c.listOffsets(ctx, node, led, q) })
	}
}

// OffsetsAt returns each partition's first offset at or after the time of a bound, or
// -1 if there is none. That may be a marker or an aborted record. It returns nil for other kinds of bound.
func (c *Client) OffsetsAt(ctx context.Context, partitions []*Partition, b cli.Bound) map[*Partition]int64 {
	if b.Kind != cli.AtTime {
		return nil
	}
	offsets := make(map[*Partition]int64, len(partitions))
	for p, listed := range c.lookUp(ctx, partitions, "offset at "+b.Text, func(*Partition) int64 { return b.Millis() }) {
		offsets[p] = listed.Offset
	}
	return offsets
}

// LookUpTimes returns each partition's first record at or after a time in Unix milliseconds, or that
// of [broker.MaxTimestamp]. It omits the partitions that fail.
func (c *Client) LookUpTimes(ctx context.Context, times map[*Partition]int64) map[*Partition]broker.ListedOffset {
	return c.lookUp(ctx, slices.Collect(maps.Keys(times)), "offset by time", func(p *Partition) int64 { return times[p] })
}

func (c *Client) lookUp(ctx context.Context, partitions []*Partition, name string, at func(*Partition) int64) map[*Partition]broker.ListedOffset {
	var mu sync.Mutex
	results := make(map[*Partition]broker.ListedOffset, len(partitions))
	q := offsetQuery{name, at, broker.ReadUncommitted, func(p *Partition, listed broker.ListedOffset) {
		mu.Lock()
		defer mu.Unlock()
		results[p] = listed
	}}
	c.retry(ctx, partitions, func(node int32, led []*Partition) { c.listOffsets(ctx, node, led, q) })
	return results
}

// listOffsets sends one request, and sets the error of each partition that gets no offset.
func (c *Client) listOffsets(ctx context.Context, node int32, partitions []*Partition, q offsetQuery) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(c.Kgo))
	defer cancel()
	queries := make([]broker.OffsetQuery, len(partitions))
	for i, p := range partitions {
		queries[i] = broker.OffsetQuery{TopicPartition: p.key(), LeaderEpoch: p.LeaderEpoch, Timestamp: q.timestamp(p)}
	}
	began := time.Now()
	listed, _, _ := broker.ListOffsets(ctx, c.Kgo.Broker(int(node)), q.isolation, queries) // each result has the request's error
	for i, p := range partitions {
		if err := listed[i].Err; err != nil {
			p.fail(&OffsetError{q.name, err}, time.Since(began))
		} else {
			q.set(p, listed[i])
		}
	}
}
