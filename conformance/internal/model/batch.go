package model

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kind classifies a batch for read_committed filtering.
type Kind int8

// Batch kinds.
const (
	Data         Kind = iota
	CommitMarker      // control type 1
	AbortMarker       // control type 0
	OtherControl      // any other control type
	EmptyControl      // control batch whose record was removed by compaction
)

func (k Kind) String() string {
	return [...]string{"data", "commit marker", "abort marker", "control", "empty control"}[k]
}

// Batch is a v2 record batch: its decoded header and its raw bytes.
type Batch struct {
	Base, Last    int64 // offsets, both inclusive
	ProducerID    int64
	Epoch         int16
	BaseSequence  int32
	LeaderEpoch   int32
	Attributes    int16
	Count         int32 // record count declared in the header
	BaseTimestamp int64
	MaxTimestamp  int64
	Kind          Kind
	Marker        Marker // set for control batches that have a record
	CRC           uint32
	CRCValid      bool
	Raw           []byte // the whole batch; aliases the input of Parse
}

// Marker holds the decoded key and value of a control record.
type Marker struct {
	KeyVersion       int16
	Type             int16
	ValueLength      int
	ValueVersion     int16
	CoordinatorEpoch int32
}

// Batch attribute bits (KIP-98).
const (
	codecBits        = 0x07
	appendTimeBit    = 1 << 3 // the timestamp type is LogAppendTime
	transactionalBit = 1 << 4
	controlBit       = 1 << 5
)

const (
	batchHeaderSize = 61 // size of a v2 batch header
	logOverhead     = 12 // base offset and length fields, which the length excludes
	magicPos        = 16
	crcPos          = 17
	attributesPos   = 21
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Transactional reports whether the batch is part of a transaction.
func (b *Batch) Transactional() bool { return b.Attributes&transactionalBit != 0 }

// Control reports whether the batch holds a control record instead of data.
func (b *Batch) Control() bool { return b.Attributes&controlBit != 0 }

// LogAppendTime reports whether the timestamp type is LogAppendTime, in which case
// every record has the batch's MaxTimestamp.
func (b *Batch) LogAppendTime() bool { return b.Attributes&appendTimeBit != 0 }

// Codec returns the compression codec ID, or 0 if the batch is uncompressed.
func (b *Batch) Codec() int8 { return int8(b.Attributes & codecBits) }

// FormatError describes a malformed batch.
type FormatError struct {
	Position int   // byte position of the batch in the input
	Offset   int64 // base offset of the batch, or -1 if unknown
	Reason   string
}

func (p *FormatError) Error() string {
	return fmt.Sprintf("byte %d, offset %d: %s", p.Position, p.Offset, p.Reason)
}

// Parse splits the record data of a Fetch response into batches. tail is the
// size of a trailing partial batch, which brokers may return. Parse stops at the
// first malformed batch and returns the earlier batches with the error. A CRC
// mismatch is not an error; see [Batch.CRCValid].
func Parse(raw []byte) (batches []Batch, tail int, parseErr *FormatError) {
	for pos := 0; pos < len(raw); {
		rest := raw[pos:]
		if len(rest) < magicPos+1 {
			return batches, len(rest), nil
		}
		base := int64(binary.BigEndian.Uint64(rest))
		size := int64(int32(binary.BigEndian.Uint32(rest[8:]))) + logOverhead
		switch {
		case rest[magicPos] != 2:
			return batches, 0, &FormatError{pos, base, fmt.Sprintf("magic %d, want 2", rest[magicPos])}
		case size < batchHeaderSize:
			return batches, 0, &FormatError{pos, base, fmt.Sprintf("batch size %d is less than the header size %d", size, batchHeaderSize)}
		case size > int64(len(rest)):
			return batches, len(rest), nil
		}
		b, reason := parseBatch(rest[:size])
		if reason != "" {
			return batches, 0, &FormatError{pos, base, reason}
		}
		batches = append(batches, b)
		pos += int(size)
	}
	return batches, 0, nil
}

// CutLegacy removes the v0 and v1 messages from the record data of a Fetch response.
// They cannot be transactional. end is the offset after the last one, or -1. A
// message with a wrong CRC stays, so that [Parse] rejects it.
func CutLegacy(raw []byte) (rest []byte, end int64) {
	end = -1
	for len(raw) > magicPos {
		size := int64(binary.BigEndian.Uint32(raw[8:])) + logOverhead
		legacy := raw[magicPos] < 2
		switch {
		case size > int64(len(raw)) && legacy:
			return rest, end
		case size <= magicPos, size > int64(len(raw)):
			return append(rest, raw...), end
		case legacy && crc32.ChecksumIEEE(raw[magicPos:size]) == binary.BigEndian.Uint32(raw[logOverhead:]):
			end = int64(binary.BigEndian.Uint64(raw)) + 1
		default:
			rest = append(rest, raw[:size]...)
		}
		raw = raw[size:]
	}
	return rest, end
}

func parseBatch(raw []byte) (b Batch, reason string) {
	header := kmsg.NewRecordBatch()
	if err := header.UnsafeReadFrom(raw); err != nil {
		return b, "malformed batch header"
	}
	b = Batch{
		Base: header.FirstOffset, Last: header.FirstOffset + int64(header.LastOffsetDelta),
		ProducerID: header.ProducerID, Epoch: header.ProducerEpoch, BaseSequence: header.FirstSequence,
		LeaderEpoch: header.PartitionLeaderEpoch, Attributes: header.Attributes, Count: header.NumRecords,
		BaseTimestamp: header.FirstTimestamp, MaxTimestamp: header.MaxTimestamp,
		CRC: uint32(header.CRC), CRCValid: crc32.Checksum(raw[attributesPos:], castagnoli) == uint32(header.CRC),
		Raw: raw,
	}
	reason = b.validateHeader(header.LastOffsetDelta)
	if reason == "" && b.Control() {
		reason = b.parseMarker()
	}
	return b, reason
}

// minRecordSize is the size of the smallest record: one byte each for the
// length, attributes, timestamp delta, offset delta, key length, value length
// and header count.
const minRecordSize = 7

// validateHeader describes the first invalid header field, or returns "". Other
// code relies on its guarantees: Last+1 does not overflow, and Count does not
// exceed the number of records that could fit in the batch.
func (b *Batch) validateHeader(lastDelta int32) string {
	offsets := b.Last - b.Base + 1
	capacity := len(b.Raw) - batchHeaderSize
	if b.Codec() != 0 {
		capacity = maxDecompressed
	}
	switch {
	case b.Base < 0:
		return fmt.Sprintf("invalid base offset %d", b.Base)
	case lastDelta < 0, b.Last < b.Base, b.Last == math.MaxInt64:
		return fmt.Sprintf("invalid last offset delta %d", lastDelta)
	case b.Count < 0 || int64(b.Count) > offsets:
		return fmt.Sprintf("header declares %d records in %d offsets", b.Count, offsets)
	case int(b.Count) > capacity/minRecordSize:
		return fmt.Sprintf("header declares %d records in %d bytes", b.Count, capacity)
	}
	return ""
}

// parseMarker decodes the control record, unless compaction removed it.
func (b *Batch) parseMarker() (reason string) {
	if b.Count == 0 {
		b.Kind = EmptyControl
		return ""
	}
	records, err := b.Records()
	switch {
	case err != nil:
		return "control record: " + err.Error()
	case len(records) == 0 || len(records[0].Key) < 4:
		return "control record key is shorter than 4 bytes"
	}
	key, value := records[0].Key, records[0].Value
	b.Marker.KeyVersion = int16(binary.BigEndian.Uint16(key))
	b.Marker.Type = int16(binary.BigEndian.Uint16(key[2:]))
	b.Marker.ValueLength = len(value)
	if len(value) >= 6 {
		b.Marker.ValueVersion = int16(binary.BigEndian.Uint16(value))
		b.Marker.CoordinatorEpoch = int32(binary.BigEndian.Uint32(value[2:]))
	}
	switch b.Marker.Type {
	case 0:
		b.Kind = AbortMarker
	case 1:
		b.Kind = CommitMarker
	default:
		b.Kind = OtherControl
	}
	return ""
}
