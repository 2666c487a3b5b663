package lag

import (
	"context"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
)

const (
	maxDecodeBytes = 16 << 20
	// maxClockSkew is how far in the future a timestamp still counts as now.
	maxClockSkew = time.Minute
)

// firstRecord returns the timestamp of a batch's first record from k.From on, which is
// negative if it is unknown. ok is false if compaction has removed all those records.
func firstRecord(k pass.Kept) (timestamp int64, ok bool) {
	b := k.Batch
	whole := k.From <= b.BaseOffset() && int64(k.Records) == k.Last-b.BaseOffset()+1
	switch {
	case whole && b.IsLogAppendTime():
		return b.MaxTimestamp(), true
	case whole && !b.HasDeleteHorizon():
		return b.BaseTimestamp(), true
	}
	decoder := pass.Decoder{MaxBatchBytes: maxDecodeBytes}
	records, err := decoder.Append(nil, k)
	if err != nil || len(records) == 0 {
		return -1, err != nil
	}
	return records[0].Timestamp.UnixMilli(), true
}

// ageOf returns the seconds since a timestamp, or nil if it is unknown.
func ageOf(timestamp int64, now time.Time) *float64 {
	if timestamp < 0 || timestamp > now.Add(maxClockSkew).UnixMilli() {
		return nil
	}
	return new(secondsSince(timestamp, now))
}

// waitsForTransaction reports whether the group will get held-back records only after a
// transaction ends.
func (r *Row) waitsForTransaction() bool {
	return orZero(r.HeldBack) > 0 && r.Readable != nil && r.Status != aboveLSO
}

// loadHeldBackAges sets the age of the first held-back record, where it can be read.
func loadHeldBackAges(ctx context.Context, leaders *leader.Client, topics leader.Topics, rows []*Row) {
	waiting := map[*leader.Partition][]*Row{}
	for _, r := range rows {
		if r.waitsForTransaction() {
			p := topics[r.Topic].Partition(*r.Partition)
			waiting[p] = append(waiting[p], r)
		}
	}
	var cursors []*leader.Cursor
	for p, rows := range waiting {
		cur := &leader.Cursor{Partition: new(*p), Next: max(p.LSO, p.LogStart), End: p.HW, Size: minFetchBytes}
		cur.Consume = func(fetched *leader.Fetched) error {
			result := new(pass.Scanner).Scan(pass.Options{Offset: cur.Next, ReadUncommitted: true}, fetched.RecordBatches, nil)
			for _, k := range result.Kept {
				if timestamp, ok := firstRecord(k); ok {
					for _, r := range rows {
						r.HeldBackSeconds = ageOf(timestamp, time.Now())
					}
					cur.Next = cur.End
					return nil
				}
			}
			cur.Next = result.Next
			return result.Err
		}
		cursors = append(cursors, cur)
	}
	leaders.Read(ctx, broker.ReadUncommitted, cursors)
}
