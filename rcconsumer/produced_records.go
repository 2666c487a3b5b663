package rcconsumer

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// A program may pass a polled record to Produce, for example to retry it later. kgo then overwrites the record's partition
// and offset with those of the copy that it has written. If record 1 of 20 becomes offset 20, its commit would skip
// all records that are still unread.

// wasProduced reports whether a record has the offset of such a copy.
func (c *Consumer) wasProduced(r *kgo.Record) bool {
	// Produce sets both fields. A record that the application has built for a commit has no context.
	if r.LeaderEpoch != -1 || r.Context == nil {
		return false
	}

	// Records in old message formats have that epoch too, but only offsets that a poll has passed.
	p := c.partition(r.Topic, r.Partition)
	if p == nil {
		return !c.origins.Knows(r)
	}
	if r.Offset < 0 || r.Offset >= p.Snapshot().Position.Next { // the former is of a failed Produce
		return true
	}
	// A poll may have passed the copy too. Produce sets a timestamp; a record without one was built for a commit, and has a
	// context for its metadata.
	return !r.Timestamp.IsZero() && r.Offset >= p.EpochlessEnd()
}

// withoutProduced leaves rs unchanged.
func (c *Consumer) withoutProduced(rs []*kgo.Record) []*kgo.Record {
	i := slices.IndexFunc(rs, c.wasProduced)
	if i < 0 {
		return rs
	}
	c.report.ignoredRecord(rs[i])
	return slices.DeleteFunc(slices.Clone(rs), c.wasProduced)
}

// checkNotProduced follows addRecords. If a transaction ignored such a record, it would commit the output without its input.
func (t *transaction) checkNotProduced() error {
	for _, r := range t.records {
		truncated := t.offsets[partition.Key{Topic: r.Topic, Partition: r.Partition}].At.Offset <= r.Offset
		if !truncated && t.c.wasProduced(r) {
			return fmt.Errorf("an input of topic %s has lost its offset, because it was passed to Produce; produce a copy", r.Topic)
		}
	}
	return nil
}
