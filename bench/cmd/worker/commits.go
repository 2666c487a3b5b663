package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/fill"
)

const outputPartitions = 6

// commits is what a read_committed consumer finds in an output topic.
type commits struct {
	records int64
	last    time.Time // of the last commit marker, by the broker's clock
}

// measureCommits runs a contestant, and reads its output afterwards, so that the reader takes no CPU from
// it. The group's offsets would not do: Parallel Consumer also commits the outputs of records after them.
func measureCommits(ctx context.Context, w *fill.Writer, t task, run runner) (m report, c commits, err error) {
	if _, err := w.Open(ctx, t.outputTopic(), outputPartitions); err != nil {
		return m, c, err
	}
	defer func() { err = errors.Join(err, w.Delete(ctx, t.outputTopic())) }()
	m, err = run(ctx, t)
	if err != nil {
		return m, c, err
	}
	c, err = t.readCommits(ctx)
	switch {
	case err != nil:
		return m, c, fmt.Errorf("read the output: %w", err)
	case c.records == 0:
		return m, c, errors.New("committed nothing in the window; try a longer -window")
	case c.records%int64(t.outputs) != 0 || c.records > t.records*int64(t.outputs):
		return m, c, fmt.Errorf("committed %d outputs, which is not %d for each of up to %d inputs", c.records, t.outputs, t.records)
	default:
		return m, c, nil
	}
}

func (t task) outputReader(more ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(more, kgo.SeedBrokers(t.brokers), kgo.ConsumeTopics(t.outputTopic()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
}

// readCommits fences the contestant, which ends its last transaction, and reads all of its output.
func (t task) readCommits(ctx context.Context) (c commits, err error) {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	reader, err := t.outputReader(kgo.KeepControlRecords(), kgo.TransactionalID(t.transactionalID()), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return c, err
	}
	defer reader.Close()
	if _, _, err := reader.ProducerID(ctx); err != nil {
		return c, err
	}
	ends, err := kadm.NewClient(reader).ListEndOffsets(ctx, t.outputTopic())
	if err := errors.Join(err, ends.Error()); err != nil {
		return c, err
	}
	unread := make(map[int32]int64) // the end offsets that are not reached
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			unread[end.Partition] = end.Offset
		}
	})
	for len(unread) > 0 {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return c, err
		}
		for r := range fetches.RecordsAll() {
			c.add(r)
			if r.Attrs.IsControl() && r.Offset+1 >= unread[r.Partition] {
				delete(unread, r.Partition)
			}
		}
	}
	return c, nil
}

func (c *commits) add(r *kgo.Record) {
	if !r.Attrs.IsControl() {
		c.records++
		return
	}
	kind := kmsg.ControlRecordKeyType(binary.BigEndian.Uint16(r.Key[2:])) // after the version
	if kind == kmsg.ControlRecordKeyTypeCommit && r.Timestamp.After(c.last) {
		c.last = r.Timestamp
	}
}
