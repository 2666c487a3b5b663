package audit

import (
	"context"
	"fmt"
	"math/bits"
	"slices"

	"example.com/readcommitted/internal/broker"
)

// checkLoneRecords applies AU2 to the records that only some replicas hold. The logs are merged up to end.
func (c *comparison) checkLoneRecords(ctx context.Context, end int64) error {
	if c.firstLone.lacking == 0 {
		return nil
	}
	records := c.keys.unexplained()
	clear(c.keys.keys) // to free the memory
	for i := range c.logs {
		if err := c.excuseTombstones(ctx, records, i, end); err != nil {
			return err
		}
	}
	topic := c.result.Topic
	described, _ := broker.DescribeStorage(ctx, c.logs[0].toTarget(), topic) // it needs another ACL
	storage, known := described[topic]
	for _, l := range c.logs {
		l.seek(c.from)
	}
	reported := int64(-1)
	for _, r := range records {
		if r.lacking == 0 || r.offset == reported || r.key == noKey && storage.Compacted { // the cleaner discards records without a key
			continue
		}
		holders, lacking, err := c.rereadLoneRecord(ctx, r)
		if err != nil {
			return err
		}
		if len(lacking) == 0 || !slices.Contains(holders, c.logs[r.holder].replica) {
			continue
		}
		reported = r.offset
		if r.key == noKey && !known {
			c.result.undecided(r.offset, r.offset+1, fmt.Sprintf("broker %d lacks this record without a key, which is a fault unless the topic is compacted; its config cannot be read", lacking[0]))
		} else if err := c.result.add(c.describeLoneRecord(r, holders, lacking, !known || storage.Compacted)); err != nil {
			return err
		}
	}
	c.result.AssumedCompaction = !known
	if known && !storage.Compacted && reported < 0 {
		l := c.logs[bits.TrailingZeros64(uint64(c.firstLone.lacking))]
		c.result.undecided(c.firstLone.offset, c.until, fmt.Sprintf("broker %d lacks records that another replica holds; it has lost them, unless the topic was once compacted", l.replica))
	}
	return nil
}

// excuseTombstones accepts the absence of tombstones from replica i, because they expire. It reads that
// log again to find the exceptions: the keys for which it still holds an earlier value.
func (c *comparison) excuseTombstones(ctx context.Context, records []loneRecord, i int, end int64) error {
	var tombstones []*loneRecord
	for k := range records {
		if r := &records[k]; r.isTombstone() && r.lacking.has(i) {
			tombstones = append(tombstones, r)
		}
	}
	if len(tombstones) == 0 {
		return nil
	}
	l, last := c.logs[i], tombstones[len(tombstones)-1].offset
	alone := &comparison{logs: []*replicaLog{l}, keys: c.keys.pinned(tombstones), open: map[txnKey]*comparedTxn{}} // its range is empty
	l.seek(c.from)
	if err := alone.merge(ctx, end, func() bool { return l.taken < last || alone.keys.writes > 0 }); err != nil {
		return err
	}
	kept := 0 // each costs a request, and a few fill the findings
	for _, r := range tombstones {
		if own := alone.keys.keys[r.key].latest[0]; own.hasValue && own.offset < r.offset && kept < MaxFindings*len(c.logs) {
			l.seek(own.offset)
			state, err := l.holds(ctx, own.offset) // or else its marker may have been another's
			if err != nil {
				return err
			}
			if state == present {
				kept++
				continue
			}
		}
		r.lacking &^= 1 << i
	}
	return nil
}

// rereadLoneRecord returns the brokers that hold a record, and those that lack it without an explanation.
func (c *comparison) rereadLoneRecord(ctx context.Context, r loneRecord) (holders, lacking []int32, err error) {
	for i, l := range c.logs {
		switch state, err := l.holds(ctx, r.offset); {
		case err != nil:
			return nil, nil, err
		case state == present:
			holders = append(holders, l.replica)
		case state == absent && r.lacking.has(i):
			lacking = append(lacking, l.replica)
		}
	}
	return holders, lacking, nil
}

// describeLoneRecord suspects both sides if a later gap in the holder's log may have had a tombstone or an
// abort marker. A majority proves nothing, because a new replica copies a wrong leader.
func (c *comparison) describeLoneRecord(r loneRecord, holders, lacking []int32, compacted bool) Finding {
	f := Finding{
		Rule: "AU2", Broker: lacking[0], Offset: r.offset, Consequence: differentRecords, See: seeDifferent,
		Expected: "every replica holds a committed record until a later one of its key replaces it",
		Observed: fmt.Sprintf("in two reads, brokers %v hold the record and brokers %v lack it, without a later committed record of its key", holders, lacking),
	}
	if r.isTombstone() {
		f.Observed += "; it is a tombstone, but the latter still hold an earlier value"
	}
	if compacted {
		f.Observed += "; a follower can skip records for good if its Fetch races with the cleaner"
	}
	if holder := c.logs[r.holder]; compacted && holder.gapEnd > r.offset && (r.hasValue || r.transactional) {
		f.Broker = holder.replica
		f.Suspects = slices.Sorted(slices.Values(slices.Concat(holders, lacking)))
		f.Observed += ", but the holders may instead have missed a tombstone or an abort marker, so this record cannot tell which side is right"
	}
	return f
}
