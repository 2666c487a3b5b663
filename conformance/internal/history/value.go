package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// Value is a self-describing record value. It identifies the producer, the
// transaction and its planned ending, which is enough to detect an aborted
// record or a partial transaction.
type Value struct {
	Run         uint64 // ID of the history
	Producer    uint16 // producer index in the plan
	Incarnation uint16 // number of producer restarts
	Txn         uint32 // producer's transaction number, from 1; 0 if non-transactional
	Ending      Ending // planned ending
	Index       uint16 // index among the transaction's records in this partition
	Count       uint16 // number of the transaction's records in this partition
	Partitions  uint64 // bit i is set if the transaction writes to partition i
	Sequence    uint64 // sequence number per producer and partition, consecutive from 1
}

// An encoded value consists of the magic number, the fields in order, padding,
// and a CRC of all preceding bytes.
const (
	valueMagic   = 0x7c48
	fieldsSize   = 2 + 8 + 2 + 2 + 4 + 1 + 2 + 2 + 8 + 8
	minValueSize = fieldsSize + crc32.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Encode serializes v with the given number of padding bytes.
func (v Value) Encode(padding int) []byte {
	b := make([]byte, 0, minValueSize+padding)
	b = binary.BigEndian.AppendUint16(b, valueMagic)
	b = binary.BigEndian.AppendUint64(b, v.Run)
	b = binary.BigEndian.AppendUint16(b, v.Producer)
	b = binary.BigEndian.AppendUint16(b, v.Incarnation)
	b = binary.BigEndian.AppendUint32(b, v.Txn)
	b = append(b, byte(v.Ending))
	b = binary.BigEndian.AppendUint16(b, v.Index)
	b = binary.BigEndian.AppendUint16(b, v.Count)
	b = binary.BigEndian.AppendUint64(b, v.Partitions)
	b = binary.BigEndian.AppendUint64(b, v.Sequence)
	b = append(b, bytes.Repeat([]byte{'.'}, padding)...)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// Parse decodes and validates a value written by [Value.Encode].
func Parse(b []byte) (v Value, err error) {
	if len(b) < minValueSize {
		return v, fmt.Errorf("value has %d bytes, want at least %d", len(b), minValueSize)
	}
	body := b[:len(b)-crc32.Size]
	sum := binary.BigEndian.Uint32(b[len(b)-crc32.Size:])
	switch {
	case binary.BigEndian.Uint16(b) != valueMagic:
		return v, errors.New("value has the wrong magic number")
	case crc32.Checksum(body, castagnoli) != sum:
		return v, errors.New("value has an invalid CRC")
	}
	v = Value{
		Run:         binary.BigEndian.Uint64(b[2:]),
		Producer:    binary.BigEndian.Uint16(b[10:]),
		Incarnation: binary.BigEndian.Uint16(b[12:]),
		Txn:         binary.BigEndian.Uint32(b[14:]),
		Ending:      Ending(b[18]),
		Index:       binary.BigEndian.Uint16(b[19:]),
		Count:       binary.BigEndian.Uint16(b[21:]),
		Partitions:  binary.BigEndian.Uint64(b[23:]),
		Sequence:    binary.BigEndian.Uint64(b[31:]),
	}
	if v.Ending >= numEndings || v.Index >= v.Count || v.Sequence == 0 {
		return v, errors.New("value has out-of-range fields")
	}
	return v, nil
}

// String describes the record for a report.
func (v Value) String() string {
	if v.Txn == 0 {
		return fmt.Sprintf("record %d of producer %d", v.Sequence, v.Producer)
	}
	return fmt.Sprintf("record %d/%d in transaction %d of producer %d (plan: %s)", v.Index+1, v.Count, v.Txn, v.Producer, v.Ending)
}
