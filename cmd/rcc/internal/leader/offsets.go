package leader

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// Isolation levels and ListOffsets timestamps.
const (
	ReadUncommitted  int8  = 0
	ReadCommitted    int8  = 1
	latest, earliest int64 = -1, -2
	earliestLocal    int64 = -4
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
	timestamp int64
	isolation int8
	set       func(*Partition, int64) // called concurrently for different partitions
}

// LoadOffsets sets the offsets or the error of every partition. It requests the
// LSO last, so that records written in between do not appear to be held back.
func (c *Client) LoadOffsets(ctx context.Context, partitions []*Partition) {
	for _, q := range []offsetQuery{
		{"log start offset", earliest, ReadUncommitted, func(p *Partition, offset int64) { p.LogStart = offset }},
		{"high watermark", latest, ReadUncommitted, func(p *Partition, offset int64) { p.HW = offset }},
		{"last stable offset", latest, ReadCommitted, func(p *Partition, offset int64) { p.LSO, p.HW = offset, max(p.HW, offset) }},
	} {
		c.retry(ctx, partitions, func(broker int32, led []*Partition) { c.listOffsets(ctx, broker, led, q) })
	}
}

// OffsetsAt returns each partition's first offset at or after the time of a bound, or
// -1 if there is none. It returns nil for other kinds of bound.
func (c *Client) OffsetsAt(ctx context.Context, partitions []*Partition, b cli.Bound) map[*Partition]int64 {
	if b.Kind != cli.AtTime {
		return nil
	}
	var mu sync.Mutex
	offsets := map[*Partition]int64{}
	ms := max(0, b.When.UnixMilli()) // negative timestamps have special meanings
	q := offsetQuery{"offset at " + b.Text, ms, ReadUncommitted, func(p *Partition, offset int64) {
		mu.Lock()
		defer mu.Unlock()
		offsets[p] = offset
	}}
	c.retry(ctx, partitions, func(broker int32, led []*Partition) { c.listOffsets(ctx, broker, led, q) })
	return offsets
}

// listOffsets sends one request, and sets the error of each partition that gets no offset.
func (c *Client) listOffsets(ctx context.Context, broker int32, partitions []*Partition, q offsetQuery) {
	began := time.Now()
	listed, failure := c.requestOffsets(ctx, broker, partitions, q)
	for _, p := range partitions {
		found, ok := listed[key{p.Topic, p.Index}]
		err := cmp.Or(failure, kerr.ErrorForCode(found.ErrorCode))
		if err == nil && (!ok || found.Offset < 0 && q.timestamp < 0) { // only a search by time can have no match
			err = ErrOmitted
		}
		if err != nil {
			p.fail(&OffsetError{q.name, err}, time.Since(began))
		} else {
			q.set(p, found.Offset)
		}
	}
}

func (c *Client) requestOffsets(ctx context.Context, broker int32, partitions []*Partition, q offsetQuery) (map[key]kmsg.ListOffsetsResponseTopicPartition, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = q.isolation
	byTopic := map[string][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, p := range partitions {
		rp := kmsg.NewListOffsetsRequestTopicPartition()
		rp.Partition, rp.Timestamp, rp.CurrentLeaderEpoch = p.Index, q.timestamp, p.LeaderEpoch
		byTopic[p.Topic] = append(byTopic[p.Topic], rp)
	}
	for topic, requested := range byTopic {
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic, Partitions: requested})
	}
	resp, err := req.RequestWith(ctx, c.Kgo.Broker(int(broker)))
	if err != nil {
		return nil, err
	}
	if resp.Version < 2 {
		return nil, finalError{errNoIsolation}
	}
	listed := make(map[key]kmsg.ListOffsetsResponseTopicPartition, len(partitions))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			listed[key{t.Topic, p.Partition}] = p
		}
	}
	return listed, nil
}
