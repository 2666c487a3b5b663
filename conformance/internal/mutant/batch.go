package mutant

import (
	"bytes"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Field positions in a v2 batch.
const (
	crcPos           = 17
	attributesLowPos = 22 // low byte of the attributes
	producerIDPos    = 43
	epochPos         = 51
	sequencePos      = 53
	countPos         = 57
	recordsPos       = 61
)

// Masks for the low byte of the attributes.
const (
	codecMask        = 0x07
	transactionalBit = 1 << 4
)

// flipped returns the marker with COMMIT and ABORT swapped.
func flipped(b model.Batch) []byte {
	return withRecord(b, func(r *kmsg.Record) {
		r.Key = bytes.Clone(r.Key)
		r.Key[3] ^= 1 // 0 is ABORT, 1 is COMMIT
	})
}

// withoutValue returns the marker with a null record value.
func withoutValue(b model.Batch) []byte {
	return withRecord(b, func(r *kmsg.Record) { r.Value = nil })
}

// emptied returns the control batch without its record, as compaction leaves it.
// The result ends no transaction.
func emptied(b model.Batch) []byte {
	raw := bytes.Clone(b.Raw[:recordsPos])
	binary.BigEndian.PutUint32(raw[countPos:], 0)
	model.Seal(raw)
	return raw
}

// withEpoch returns the batch with a different producer epoch.
func withEpoch(b model.Batch, epoch int16) []byte {
	raw := bytes.Clone(b.Raw)
	binary.BigEndian.PutUint16(raw[epochPos:], uint16(epoch))
	model.Seal(raw)
	return raw
}

// withRecord returns a single-record batch with change applied to the record.
func withRecord(b model.Batch, change func(*kmsg.Record)) []byte {
	var r kmsg.Record
	if r.ReadFrom(b.Raw[recordsPos:]) != nil {
		return b.Raw
	}
	change(&r)
	r.Length = 0
	r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
	raw := r.AppendTo(bytes.Clone(b.Raw[:recordsPos]))
	model.Seal(raw)
	return raw
}

// withBaseOffset returns a copy of b at a new base offset, which the CRC does
// not cover.
func withBaseOffset(b model.Batch, base int64) model.Batch {
	b.Raw = append([]byte(nil), b.Raw...)
	binary.BigEndian.PutUint64(b.Raw, uint64(base))
	b.Last += base - b.Base
	b.Base = base
	return b
}
