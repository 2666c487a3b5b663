package batchtest

import (
	"bytes"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Attribute bits of a record batch.
const (
	attrLogAppendTime int16 = 1 << 3
	attrTransactional int16 = 1 << 4
	attrControl       int16 = 1 << 5
	attrDeleteHorizon int16 = 1 << 6
)

// headerLen is the size of a batch header, including the offset and length
// fields.
const headerLen = 61

// Batch builds a v2 record batch. Its methods return modified copies, so a Batch
// can be shared.
type Batch struct {
	base, last  int64
	leaderEpoch int32
	attributes  int16
	codec       Codec
	producerID  int64
	epoch       int16
	sequence    int32
	records     []Record
	emptyMax    int64 // max timestamp of a batch without records
	appendTime  int64
	horizon     int64
	payload     []byte // replaces the record section if not nil
	faults      []recordFault
	trailing    int
	overrides   headerOverrides
	mutations   []func([]byte) []byte
}

// Data returns a batch with no producer ID and one record per offset in [base,
// last].
func Data(base, last int64) Batch {
	b := Batch{base: base, last: last, producerID: -1, epoch: -1, sequence: -1, emptyMax: Timestamp(last)}
	for o := base; o <= last; o++ {
		b.records = append(b.records, At(o))
	}
	return b
}

// Empty returns a batch whose records were all removed by compaction. Its header
// still covers [base, last]. Source: MemoryRecords.filterTo.
func Empty(base, last int64) Batch { return Data(base, last).With() }

// Idempotent sets the producer ID. The epoch defaults to 0, as does the sequence
// except in control batches.
func (b Batch) Idempotent(producerID int64) Batch {
	b.producerID = producerID
	if b.epoch == -1 {
		b.epoch = 0
	}
	if b.sequence == -1 && b.attributes&attrControl == 0 {
		b.sequence = 0
	}
	return b
}

// Txn is like [Batch.Idempotent] but also sets the transactional bit.
func (b Batch) Txn(producerID int64) Batch {
	b = b.Idempotent(producerID)
	b.attributes |= attrTransactional
	return b
}

// Control sets the control bit and clears the sequence. [Marker] and
// [ControlBatch] already do this.
func (b Batch) Control() Batch {
	b.attributes |= attrControl
	b.sequence = -1
	return b
}

// Epoch sets the producer epoch.
func (b Batch) Epoch(epoch int16) Batch { b.epoch = epoch; return b }

// Sequence sets the base sequence.
func (b Batch) Sequence(sequence int32) Batch { b.sequence = sequence; return b }

// LeaderEpoch sets the partition leader epoch. The default is 0, and -1 means
// unknown.
func (b Batch) LeaderEpoch(epoch int32) Batch { b.leaderEpoch = epoch; return b }

// Codec compresses the records.
func (b Batch) Codec(c Codec) Batch { b.codec = c; return b }

// Keep simulates compaction by keeping only the records at the given offsets.
// The base and last offsets are unchanged.
func (b Batch) Keep(offsets ...int64) Batch {
	kept := make(map[int64]bool, len(offsets))
	for _, o := range offsets {
		kept[o] = true
	}
	var records []Record
	for _, r := range b.records {
		if kept[r.Offset] {
			records = append(records, r)
		}
	}
	return b.With(records...)
}

// With replaces the records.
func (b Batch) With(records ...Record) Batch { b.records = records; return b }

// Each replaces every record r with change(r).
func (b Batch) Each(change func(Record) Record) Batch {
	records := make([]Record, len(b.records))
	for i, r := range b.records {
		records[i] = change(r)
	}
	return b.With(records...)
}

// Size sets every value to n highly compressible bytes by repeating the default
// value.
func (b Batch) Size(n int) Batch {
	return b.Each(func(r Record) Record {
		v := append(Value(r.Offset), ' ')
		r.Value = bytes.Repeat(v, n/len(v)+1)[:n]
		return r
	})
}

// LogAppendTime sets the broker's append time in milliseconds. A consumer must
// report it for every record, regardless of the timestamp deltas.
func (b Batch) LogAppendTime(ms int64) Batch {
	b.attributes |= attrLogAppendTime
	b.appendTime = ms
	return b
}

// DeleteHorizon stores a delete horizon, in milliseconds, in the base timestamp
// field. Record timestamps are unchanged.
func (b Batch) DeleteHorizon(ms int64) Batch {
	b.attributes |= attrDeleteHorizon
	b.horizon = ms
	return b
}

// Payload replaces the record section with p. The CRC remains valid.
func (b Batch) Payload(p []byte) Batch { b.payload = p; return b }

// Bytes encodes the batch.
func (b Batch) Bytes() []byte {
	baseTimestamp, maxTimestamp := b.timestamps()
	rb := kmsg.RecordBatch{
		FirstOffset:          b.base,
		PartitionLeaderEpoch: b.leaderEpoch,
		Magic:                2,
		Attributes:           b.attributes | b.codec.bits(),
		LastOffsetDelta:      int32(b.last - b.base),
		FirstTimestamp:       baseTimestamp,
		MaxTimestamp:         maxTimestamp,
		ProducerID:           b.producerID,
		ProducerEpoch:        b.epoch,
		FirstSequence:        b.sequence,
		NumRecords:           int32(len(b.records)),
		Records:              b.section(baseTimestamp),
	}
	b.overrides.apply(&rb)
	raw := Seal(rb)
	for _, mutate := range b.mutations {
		raw = mutate(raw)
	}
	return raw
}

// Seal encodes a v2 batch with its true length and CRC.
func Seal(rb kmsg.RecordBatch) []byte {
	rb.Length = int32(len(rb.Records) + headerLen - 12)
	raw := rb.AppendTo(make([]byte, 0, headerLen+len(rb.Records)))
	setCRC(raw)
	return raw
}

// timestamps returns the header's base and max timestamps.
func (b Batch) timestamps() (base, maximum int64) {
	base = -1
	maximum = b.emptyMax
	for i, r := range b.records {
		if i == 0 {
			base = r.Timestamp
			maximum = r.Timestamp
		}
		maximum = max(maximum, r.Timestamp)
	}
	if b.attributes&attrLogAppendTime != 0 {
		maximum = b.appendTime
	}
	if b.attributes&attrDeleteHorizon != 0 {
		base = b.horizon
	}
	return base, maximum
}

// section returns the encoded and compressed records.
func (b Batch) section(baseTimestamp int64) []byte {
	if b.payload != nil {
		return b.payload
	}
	size := b.trailing
	for _, r := range b.records {
		size += len(r.Key) + len(r.Value) + recordOverhead
	}
	plain := make([]byte, 0, size)
	for i, r := range b.records {
		plain = append(plain, b.applyFaults(i, r.encode(b.base, baseTimestamp))...)
	}
	plain = append(plain, make([]byte, b.trailing)...)
	if len(plain) == 0 {
		return nil // the cleaner never compresses an empty batch
	}
	return b.codec.Compress(plain)
}

// sent returns the records as a consumer must decode them.
func (b Batch) sent() []Record {
	if b.attributes&attrControl != 0 {
		return nil
	}
	if b.attributes&attrLogAppendTime == 0 {
		return b.records
	}
	return b.Each(func(r Record) Record { r.Timestamp = b.appendTime; return r }).records
}

func (b Batch) end() int64 { return b.last + 1 }

func (b Batch) isCorrupt() bool {
	return len(b.mutations) > 0 || len(b.faults) > 0 || b.trailing > 0 || b.payload != nil ||
		b.overrides != headerOverrides{} || !b.codec.known()
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Types of control records. Source: ControlRecordType.
const (
	TypeAbort  int16 = 0
	TypeCommit int16 = 1
)

// Commit returns a commit marker.
func Commit(offset, producerID int64) Batch { return Marker(offset, producerID, TypeCommit, 0) }

// Abort returns an abort marker.
func Abort(offset, producerID int64) Batch { return Marker(offset, producerID, TypeAbort, 0) }

// Marker returns a transaction marker as a broker writes it: a 78-byte control
// batch with one record. Source: MemoryRecords.writeEndTransactionalMarker.
func Marker(offset, producerID int64, controlType int16, coordinatorEpoch int32) Batch {
	return ControlBatch(offset, producerID, ControlKey(controlType), EndMarker(coordinatorEpoch))
}

// ControlBatch returns a transactional control batch with one record. A nil key
// or value is encoded as null.
func ControlBatch(offset, producerID int64, key, value []byte) Batch {
	r := At(offset)
	r.Key = key
	r.Value = value
	return Data(offset, offset).Control().Txn(producerID).With(r)
}

// EmptyControl returns a control batch with no records. The log cleaner leaves
// one in place of a marker to preserve the producer epoch. Source:
// MemoryRecords.filterTo.
func EmptyControl(offset, producerID int64) Batch {
	return Empty(offset, offset).Control().Txn(producerID)
}

// ControlKey returns a version 0 control record key.
func ControlKey(controlType int16) []byte {
	key := kmsg.ControlRecordKey{Type: kmsg.ControlRecordKeyType(controlType)}
	return key.AppendTo(nil)
}

// EndMarker returns the version 0 value of an abort or commit marker.
func EndMarker(coordinatorEpoch int32) []byte {
	value := kmsg.EndTxnMarker{CoordinatorEpoch: coordinatorEpoch}
	return value.AppendTo(nil)
}
