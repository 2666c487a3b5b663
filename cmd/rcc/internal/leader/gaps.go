package leader

// A Fetch that races with Kafka's cleaner can jump over records that are still in the log. That looks like a
// compacted gap at the start of the response, but the next request gets the records. So a cursor passes such a
// gap only if two responses agree on it.

import (
	"context"
	"encoding/binary"
	"errors"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
)

// FirstOffset returns the offset from which a batch is known to hold all records of the log. A proxy may
// rebuild a response as one batch with base offset 0, so the header tells that only if no offset lacks a record.
func FirstOffset(b batchdecode.Batch) int64 {
	if b.RecordCount() <= 0 || pass.IsDense(b) {
		return b.BaseOffset()
	}
	return pass.FirstRecord(b)
}

// head describes the first batch of a response.
type head struct {
	start int64 // at least the fetch offset
	bytes int32
}

// headOf reports false unless the cursor's part of a response begins with a whole batch.
func (cur *Cursor) headOf(result broker.FetchResult) (head, bool) {
	f, err := result.Partition(cur.key())
	if err != nil {
		return head{}, false
	}
	b, _, err := batchdecode.NextUnchecked(f.RecordBatches)
	if err != nil {
		return head{}, false
	}
	start := b.BaseOffset()
	if start < cur.Next || start == 0 { // a rebuilt batch would hide a jump
		start = FirstOffset(b)
	}
	return head{max(start, cur.Next), int32(len(b.Bytes()))}, true
}

// gap is the offsets [from, until), in which a response had no batch.
type gap struct{ from, until int64 }

// gapBeforeCut returns the gap between a response's last whole batch and the truncated one after it, if any.
func gapBeforeCut(raw []byte) gap {
	const baseOffsetBytes = 8
	var from int64
	for len(raw) >= baseOffsetBytes {
		b, rest, err := batchdecode.NextUnchecked(raw)
		if errors.Is(err, batchdecode.ErrTruncated) {
			return gap{from, int64(binary.BigEndian.Uint64(raw))}
		}
		if err != nil {
			break
		}
		from = b.LastOffset() + 1
		raw = rest
	}
	return gap{}
}

// confirmation is a second response for the cursors whose first one begins with a gap.
type confirmation struct {
	result broker.FetchResult
	shared bool // see [Cursor.apply]
	// replaces has the cursors whose gap it does not confirm. They take this response in place of the first.
	replaces map[*Cursor]bool
}

// confirmGaps requests one batch again for each new gap of a response. It sends no request if there is none.
func (r *reader) confirmGaps(ctx context.Context, node int32, spec fetchSpec, batch []*Cursor, first broker.FetchResult) (confirmation, error) {
	var probes []*Cursor
	starts := map[*Cursor]int64{}
	for _, cur := range batch {
		if h, ok := cur.headOf(first); ok && h.start > cur.Next && cur.knownGap != (gap{cur.Next, h.start}) {
			starts[cur] = h.start
			probes = append(probes, &Cursor{Partition: cur.Partition, Next: cur.Next, Size: h.bytes})
		}
	}
	if len(probes) == 0 {
		return confirmation{}, nil
	}
	second, _, err := r.fetchUnthrottled(ctx, node, spec, probes)
	c := confirmation{result: second, shared: second.Bytes > 0 && len(probes) > 1, replaces: map[*Cursor]bool{}}
	for cur, start := range starts {
		// An earlier batch may not have fit, so a response without one confirms nothing.
		h, ok := cur.headOf(second)
		c.replaces[cur] = !ok || h.start < start
	}
	return c, err
}
