package batchtest

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// headerOverrides holds replacements for header fields. A nil field keeps the correct
// value.
type headerOverrides struct {
	count, lastDelta *int32
	magic            *int8
}

func (c headerOverrides) apply(rb *kmsg.RecordBatch) {
	if c.count != nil {
		rb.NumRecords = *c.count
	}
	if c.lastDelta != nil {
		rb.LastOffsetDelta = *c.lastDelta
	}
	if c.magic != nil {
		rb.Magic = *c.magic
	}
}

// OverrideLength overrides the length field, which the CRC does not cover.
func (b Batch) OverrideLength(n int32) Batch {
	return b.withMutation(func(raw []byte) []byte { return setLength(raw, n) })
}

// OverrideCount overrides the record count. The CRC remains valid.
func (b Batch) OverrideCount(n int32) Batch { b.overrides.count = &n; return b }

// OverrideLastOffsetDelta overrides the last offset delta. The CRC remains valid.
func (b Batch) OverrideLastOffsetDelta(n int32) Batch { b.overrides.lastDelta = &n; return b }

// OverrideMagic overrides the magic byte.
func (b Batch) OverrideMagic(n int8) Batch { b.overrides.magic = &n; return b }

// Cut drops the last n bytes, as a broker does at the end of a response.
func (b Batch) Cut(n int) Batch {
	return b.withMutation(func(raw []byte) []byte { return Cut(raw, n) })
}

// Flip inverts the lowest bit of the byte at pos without updating the CRC. A
// negative pos is relative to the end.
func (b Batch) Flip(pos int) Batch {
	return b.withMutation(func(raw []byte) []byte { return Flip(raw, pos) })
}

// Set overwrites the bytes at pos without updating the CRC. A negative pos is
// relative to the end.
func (b Batch) Set(pos int, data ...byte) Batch {
	return b.withMutation(func(raw []byte) []byte { return Set(raw, pos, data...) })
}

// FixCRC recomputes the CRC after [Batch.Flip] or [Batch.Set].
func (b Batch) FixCRC() Batch { return b.withMutation(FixCRC) }

func (b Batch) withMutation(mutate func([]byte) []byte) Batch {
	b.mutations = append(slices.Clone(b.mutations), mutate)
	return b
}

// Fault is a way to corrupt one record.
type Fault string

// Record faults. The batch header and CRC remain valid.
const (
	FaultLength      Fault = "record-length" // record length is 1,000 bytes too high
	FaultBody        Fault = "record-body"   // record has one unused trailing byte
	FaultOffset      Fault = "offset-delta"  // record offset is above the batch's last offset
	FaultHeaderCount Fault = "header-count"  // header count is -1; requires a record without headers
	FaultHeaderKey   Fault = "header-key"    // header key length is -1; requires a record without headers
)

type recordFault struct {
	kind  Fault
	index int
}

// InjectFault injects a fault into the record at the zero-based index, before
// compression.
func (b Batch) InjectFault(kind Fault, index int) Batch {
	b.faults = append(slices.Clone(b.faults), recordFault{kind, index})
	return b
}

// Trailing appends n zero bytes after the last record, before compression.
func (b Batch) Trailing(n int) Batch { b.trailing = n; return b }

func (b Batch) applyFaults(index int, wire []byte) []byte {
	for _, s := range b.faults {
		if s.index == index {
			wire = s.kind.apply(wire, b.records[index], b.last-b.base)
		}
	}
	return wire
}

func (s Fault) apply(wire []byte, r Record, lastDelta int64) []byte {
	_, used := kbin.Varint(wire)
	body := wire[used:]
	switch s {
	case FaultLength:
		return prefixed(int32(len(body)+1000), body)
	case FaultBody:
		return prefixed(int32(len(body)+1), append(slices.Clone(body), 0))
	case FaultOffset:
		return Record{Offset: lastDelta + 1, Key: r.Key, Value: r.Value}.encode(0, 0)
	case FaultHeaderCount:
		body = kbin.AppendVarint(slices.Clone(body[:len(body)-1]), -1)
	case FaultHeaderKey:
		body = kbin.AppendVarint(slices.Clone(body[:len(body)-1]), 1)
		body = kbin.AppendVarint(kbin.AppendVarint(body, -1), -1)
	default:
		panic(fmt.Sprintf("unknown fault %q", string(s)))
	}
	return prefixed(int32(len(body)), body)
}

// Cut returns a copy of raw without its last n bytes. n is clamped to [0,
// len(raw)].
func Cut(raw []byte, n int) []byte { return slices.Clone(raw[:max(0, len(raw)-max(0, n))]) }

// Flip returns a copy of raw with the lowest bit of the byte at pos inverted. A
// negative pos is relative to the end.
func Flip(raw []byte, pos int) []byte {
	raw = slices.Clone(raw)
	raw[resolvePos(raw, pos)] ^= 1
	return raw
}

// Set returns a copy of raw with the bytes at pos overwritten. A negative pos is
// relative to the end.
func Set(raw []byte, pos int, data ...byte) []byte {
	raw = slices.Clone(raw)
	copy(raw[resolvePos(raw, pos):], data)
	return raw
}

func resolvePos(raw []byte, pos int) int {
	if pos < 0 {
		return len(raw) + pos
	}
	return pos
}

func setLength(raw []byte, n int32) []byte {
	return Set(raw, 8, binary.BigEndian.AppendUint32(nil, uint32(n))...)
}

// FixCRC returns a copy of one batch or message with its CRC recomputed. For v2
// this is a CRC-32C starting at the attributes, and for v0 and v1 a CRC-32
// starting at the magic byte. FixCRC panics if the header is too short.
func FixCRC(raw []byte) []byte {
	raw = slices.Clone(raw)
	setCRC(raw)
	return raw
}

func setCRC(raw []byte) {
	if raw[16] < 2 {
		binary.BigEndian.PutUint32(raw[12:], crc32.ChecksumIEEE(raw[16:]))
		return
	}
	binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], castagnoli))
}
