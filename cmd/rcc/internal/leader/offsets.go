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

func (e *OffsetError) Error() string { return "ListOffsets: " + e.Err.Error() }
func (e *OffsetError) Unwrap() error { return e.Err }

// offsetQuery selects one offset of each partition.
type offsetQuery struct {
	name      string
	timestamp func(*Partition) int64
	isolation int8
	set       func(*Partition, int64) // called concurrently for different partitions
}

// LoadOffsets sets the offsets or the error of every partition. It requests the
// LSO last, so that records written in between do not appear to be held back.
func (c *Client) LoadOffsets(ctx context.Context, partitions []*Partition) {
	earliest := func(*Partition) int64 { return broker.Earliest }
	latest := func(*Partition) int64 { return broker.Latest }
	for _, q := range []offsetQuery{
		{"log start offset", earliest, broker.ReadUncommitted, func(p *Partition, offset int64) { p.LogStart = offset }},
		{"high watermark", latest, broker.ReadUncommitted, func(p *Partition, offset int64) { p.HW = offset }},
		{"last stable offset", latest, broker.ReadCommitted, func(p *Partition, offset int64) {
			p.LSO = offset
			p.HW = max(p.HW, offset)
		}},
	} {
		c.retry(ctx, partitions, func(node int32, led []*Partition) { c.listOffsets(ctx, node, led, q) })
	}
}

// OffsetsAt returns each partition's first offset at or after the time of a bound, or
// -1 if there is none. It returns nil for other kinds of bound.
func (c *Client) OffsetsAt(ctx context.Context, partitions []*Partition, b cli.Bound) map[*Partition]int64 {
	if b.Kind != cli.AtTime {
		return nil
	}
	return c.offsetsAt(ctx, partitions, "offset at "+b.Text, func(*Partition) time.Time { return b.When })
}

// OffsetsAtTimes is like [Client.OffsetsAt], with a time for each partition.
func (c *Client) OffsetsAtTimes(ctx context.Context, times map[*Partition]time.Time) map[*Partition]int64 {
	return c.offsetsAt(ctx, slices.Collect(maps.Keys(times)), "offset by time", func(p *Partition) time.Time { return times[p] })
}

func (c *Client) offsetsAt(ctx context.Context, partitions []*Partition, name string, at func(*Partition) time.Time) map[*Partition]int64 {
	var mu sync.Mutex
	offsets := make(map[*Partition]int64, len(partitions))
	ms := func(p *Partition) int64 { return max(0, at(p).UnixMilli()) } // negative timestamps have special meanings
	q := offsetQuery{name, ms, broker.ReadUncommitted, func(p *Partition, offset int64) {
		mu.Lock()
		defer mu.Unlock()
		offsets[p] = offset
	}}
	c.retry(ctx, partitions, func(node int32, led []*Partition) { c.listOffsets(ctx, node, led, q) })
	return offsets
}

// listOffsets sends one request, and sets the error of each partition that gets no offset.
func (c *Client) listOffsets(ctx context.Context, node int32, partitions []*Partition, q offsetQuery) {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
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
			q.set(p, listed[i].Offset)
		}
	}
}
