package leader

import (
	"context"
	"errors"
	"time"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

var (
	errNoData       = errors.New("the broker returns no data below the end offset; tiered storage may be slow or throttled")
	errLost         = &cli.UndecidedError{Err: errors.New("the broker returns no data below the end offset, although the topic is neither compacted nor tiered")}
	errDenied       = errors.New("the broker returns no data below the end offset; " + broker.TailDeniedReason)
	errOpenTail     = &cli.UndecidedError{Err: errors.New(broker.OpenTailReason)}
	errNoOffsets    = errors.New("the broker returns neither data nor end offsets; its storage may be slow")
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
		if end < 0 { // the broker has not looked at the log
			cur.fail(errNoOffsets, time.Since(began))
			continue
		}
		if end < cur.End {
			cur.fail(errLeaderBehind, time.Since(began))
			continue
		}
		cur.belowOpenTxn = end < f.HighWatermark
		counted = append(counted, cur)
		if cur.empties.Add() {
			due = append(due, cur)
		}
	}
	r.checkTails(ctx, node, due)
	for _, cur := range counted {
		switch cur.empties.Tail {
		case broker.TailLocal:
			cur.EmptyTail = cur.empties.Compacted()
		case broker.TailLost:
			cur.fail(errLost, time.Since(began))
		case broker.TailDenied:
			cur.fail(errDenied, time.Since(began))
		case broker.TailUnproven:
			cur.fail(errNoData, time.Since(began))
		}
		f, _ := result.Partition(cur.key())
		if cur.Err != nil && 0 <= f.LastStableOffset && f.LastStableOffset <= cur.Next && cur.stalled >= broker.OpenTailWait {
			cur.Err = finalError{errOpenTail}
		}
	}
}

// probeTails ends the reads that have failed at offsets that a broker never serves.
//
// Some brokers begin each transaction with a fence, which takes an offset. If one lies just below the LSO, a Fetch
// for it stays empty at read_committed. At read_uncommitted it returns the next batch, which shows the gap. Like any
// other gap, that counts only once a second response confirms it. An empty response proves nothing.
func (r *reader) probeTails(ctx context.Context, node int32, batch []*Cursor) {
	var probes []*Cursor
	for _, cur := range batch {
		if cur.belowOpenTxn && cur.Err != nil {
			probes = append(probes, cur.newTailProbe())
		}
		cur.belowOpenTxn = false
	}
	if len(probes) == 0 {
		return
	}
	uncommitted := reader{Client: r.Client, isolation: broker.ReadUncommitted, slots: r.slots, share: r.share, links: map[int32]*link{node: r.link(node)}}
	uncommitted.readBroker(ctx, node, probes)
}

// newTailProbe returns a read of one batch. If that fails, cur keeps its own error.
func (cur *Cursor) newTailProbe() *Cursor {
	probe := &Cursor{Partition: new(*cur.Partition), Next: cur.Next, End: cur.End, Size: cur.Size, empties: cur.empties}
	probe.Err = nil
	probe.Consume = func(f *Fetched) error {
		probe.Next = probe.End
		b, _, err := batchdecode.Next(f.RecordBatches)
		if err == nil && FirstOffset(b) >= cur.End {
			cur.EmptyTail = true
			cur.Err = nil
		}
		return err
	}
	return probe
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
