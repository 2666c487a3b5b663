package leader

import (
	"context"
	"errors"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

var (
	errNoData       = errors.New("the broker returns no data below the end offset; tiered storage may be slow or throttled")
	errLost         = &cli.UndecidedError{Err: errors.New("the broker returns no data below the end offset, although the topic is neither compacted nor tiered")}
	errLeaderBehind = errors.New("the end offset moved back; the log may have been truncated")
)

// explainEmpty handles the cursors of a response without any records. Tiered storage
// sends such responses when it is slow or over quota, so they prove a compacted tail
// only together with other evidence.
func (r *reader) explainEmpty(ctx context.Context, node int32, empty []*Cursor, result broker.FetchResult, began time.Time) {
	var counted, due []*Cursor
	for _, cur := range empty {
		cur.skipped = true
		f, _ := result.Partition(cur.key()) // the caller has checked the error
		end := f.HighWatermark
		if r.isolation == broker.ReadCommitted {
			end = f.LastStableOffset
		}
		if end < cur.End {
			cur.fail(errLeaderBehind, time.Since(began))
			continue
		}
		counted = append(counted, cur)
		if cur.empties.Add() {
			due = append(due, cur)
		}
	}
	r.checkTails(ctx, node, due)
	for _, cur := range counted {
		switch cur.empties.Tail {
		case broker.TailLocal:
			cur.CompactedTail = cur.empties.Compacted()
		case broker.TailLost:
			cur.fail(errLost, time.Since(began))
		case broker.TailUnproven, broker.TailDenied:
			cur.fail(errNoData, time.Since(began))
		}
	}
}

func (c *Client) checkTails(ctx context.Context, node int32, cursors []*Cursor) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(c.Kgo))
	defer cancel()
	queries := make([]broker.TailQuery, len(cursors))
	for i, cur := range cursors {
		queries[i] = broker.TailQuery{TopicPartition: cur.key(), LeaderEpoch: cur.LeaderEpoch, Offset: cur.Next}
	}
	for i, tail := range broker.CheckTails(ctx, c.Kgo.Broker(int(node)), queries) {
		cursors[i].empties.Tail = tail
	}
}

// DescribeStorage returns the storage of a topic, if its config could be read.
func (c *Client) DescribeStorage(ctx context.Context, topic string) (storage broker.Storage, known bool) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(c.Kgo))
	defer cancel()
	described, _ := broker.DescribeStorage(ctx, c.Kgo, topic)
	storage, known = described[topic]
	return storage, known
}
