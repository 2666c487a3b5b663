package model

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ProduceBatch describes a batch to produce. Its fields are encoded without validation.
type ProduceBatch struct {
	ProducerID    int64 // -1 for none
	Epoch         int16
	BaseSequence  int32
	Transactional bool
	Values        [][]byte
	Keys          [][]byte  // nil if all keys are null
	Timestamp     time.Time // applies to all records; defaults to the current time
	Codec         kgo.CompressionCodec
}

// Encode returns the batch in the v2 wire format.
func (w ProduceBatch) Encode() ([]byte, error) {
	if w.Timestamp.IsZero() {
		w.Timestamp = time.Now()
	}
	b := kmsg.NewRecordBatch()
	b.PartitionLeaderEpoch = -1
	b.Magic = 2
	b.LastOffsetDelta = int32(len(w.Values) - 1)
	b.NumRecords = int32(len(w.Values))
	b.FirstTimestamp = w.Timestamp.UnixMilli()
	b.MaxTimestamp = w.Timestamp.UnixMilli()
	b.ProducerID = w.ProducerID
	b.ProducerEpoch = w.Epoch
	b.FirstSequence = w.BaseSequence
	if w.Transactional {
		b.Attributes |= transactionalBit
	}
	b.Records = w.encodeRecords()
	compressor, err := kgo.DefaultCompressor(w.Codec)
	if err != nil {
		return nil, fmt.Errorf("codec: %w", err)
	}
	if compressor != nil {
		compressed, codec := compressor.Compress(new(bytes.Buffer), b.Records)
		b.Records = bytes.Clone(compressed)
		b.Attributes |= int16(codec)
	}
	raw := b.AppendTo(nil)
	Seal(raw)
	return raw, nil
}

// Split returns an uncompressed batch for each record from an offset on. Its bytes do not depend on the
// other records of b, so it has no sequence number.
func (b *Batch) Split(from int64) ([]Batch, error) {
	records, err := b.Records()
	if err != nil {
		return nil, err
	}
	var raw []byte
	for _, r := range records {
		if r.Offset < from {
			continue
		}
		single := kmsg.RecordBatch{
			FirstOffset: r.Offset, PartitionLeaderEpoch: b.LeaderEpoch, Magic: 2, Attributes: b.Attributes & transactionalBit,
			FirstTimestamp: r.Timestamp, MaxTimestamp: r.Timestamp, ProducerID: b.ProducerID, ProducerEpoch: b.Epoch, FirstSequence: -1,
			NumRecords: 1, Records: appendRecord(nil, kmsg.Record{Key: r.Key, Value: r.Value, Headers: r.Headers}),
		}
		start := len(raw)
		raw = single.AppendTo(raw)
		Seal(raw[start:])
	}
	singles, _, _ := Parse(raw) // they are well formed
	return singles, nil
}

// Seal recomputes the length and CRC fields of an encoded batch in place.
func Seal(raw []byte) {
	binary.BigEndian.PutUint32(raw[logOverhead-4:], uint32(len(raw)-logOverhead))
	binary.BigEndian.PutUint32(raw[crcPos:], crc32.Checksum(raw[attributesPos:], castagnoli))
}

func (w ProduceBatch) encodeRecords() (out []byte) {
	for i, value := range w.Values {
		r := kmsg.NewRecord()
		r.OffsetDelta = int32(i)
		r.Value = value
		if w.Keys != nil {
			r.Key = w.Keys[i]
		}
		out = appendRecord(out, r)
	}
	return out
}

func appendRecord(out []byte, r kmsg.Record) []byte {
	// Encode the record once to measure it. The length excludes the length
	// field, which takes one byte while it is 0.
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	return r.AppendTo(out)
}
