package segment

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/pass"
)

// Batch is a record batch with its role in a transaction.
type Batch struct {
	batchdecode.Batch
	Kind abortset.Kind
	// FirstOffset and Count equal BaseOffset and RecordCount, but are also valid for
	// message formats v0 and v1.
	FirstOffset, Count int64

	File     string // empty for a fetched batch
	Position int64  // in File, in bytes
}

// NewBatch decodes only markers and messages in formats v0 and v1.
func NewBatch(raw batchdecode.Batch) (b Batch, err error) {
	b = Batch{Batch: raw, FirstOffset: raw.BaseOffset(), Count: int64(raw.RecordCount())}
	if raw.Magic() == 2 {
		b.Kind, err = pass.KindOf(raw)
		return b, err
	}
	records, err := b.Decode(0)
	b.Count = int64(len(records))
	if b.Count > 0 {
		b.FirstOffset = records[0].Offset
	}
	return b, err
}

// Decode returns the records at or above an offset. They may alias the batch.
func (b *Batch) Decode(from int64) ([]*kgo.Record, error) {
	d := pass.NewDecoder("", -1)
	defer d.Release()
	return d.Append(nil, pass.Kept{Batch: b.Batch, From: from})
}

// Compacted reports whether records were removed from the batch's offset range.
func (b *Batch) Compacted() bool { return b.Count <= b.LastOffset()-b.FirstOffset }

// countFrom returns the number of records at or above an offset.
func (b *Batch) countFrom(offset int64) int64 {
	if offset > b.FirstOffset && offset <= b.LastOffset() && b.Compacted() {
		if records, err := b.Decode(offset); err == nil {
			return int64(len(records))
		}
	}
	return max(0, min(b.Count, b.LastOffset()+1-max(offset, b.FirstOffset)))
}
