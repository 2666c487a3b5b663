package kafkatest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// transactionalBit marks a batch as part of a transaction (KIP-98).
const transactionalBit = 1 << 4

// crcStart is the position of the first byte that a batch's CRC covers.
const crcStart = 21

// Record is one record to produce.
type Record struct {
	Key, Value []byte // nil is encoded as null
	Headers    []kmsg.Header
}

// Batch is a record batch to produce. It is never split or merged.
type Batch struct {
	Records []Record
	Codec   kgo.CompressionCodec // default: none

	// Timestamp is the first record's timestamp in Unix milliseconds. Each later
	// record adds one millisecond. The default is the current time. Markers use
	// the broker's clock, and a timestamp more than segment.ms after a segment's
	// first record rolls the segment.
	Timestamp int64
}

// Values returns an uncompressed batch with the given values and null keys.
func Values(values ...string) Batch {
	var b Batch
	for _, v := range values {
		b.Records = append(b.Records, Record{Value: []byte(v)})
	}
	return b
}

// With returns a copy of the batch that uses codec.
func (b Batch) With(codec kgo.CompressionCodec) Batch {
	b.Codec = codec
	return b
}

// producerFields holds the batch header fields that depend on the producer.
type producerFields struct {
	id            int64
	epoch         int16
	sequence      int32
	transactional bool
}

// encode serializes the batch with kmsg, independently of the code under test.
func (b Batch) encode(producer producerFields) ([]byte, error) {
	records := b.encodeRecords()
	rb := kmsg.NewRecordBatch()
	rb.PartitionLeaderEpoch = -1
	rb.Magic = 2
	rb.LastOffsetDelta = int32(len(b.Records) - 1)
	rb.FirstTimestamp = b.timestamp()
	rb.MaxTimestamp = rb.FirstTimestamp + int64(rb.LastOffsetDelta)
	rb.ProducerID, rb.ProducerEpoch, rb.FirstSequence = producer.id, producer.epoch, producer.sequence
	rb.NumRecords = int32(len(b.Records))
	if producer.transactional {
		rb.Attributes |= transactionalBit
	}
	compressor, err := kgo.DefaultCompressor(b.Codec)
	if err != nil {
		return nil, fmt.Errorf("codec: %w", err)
	}
	if compressor != nil {
		var codec kgo.CompressionCodecType
		records, codec = compressor.Compress(new(bytes.Buffer), records)
		rb.Attributes |= int16(codec)
	}
	rb.Records = bytes.Clone(records)
	return seal(rb), nil
}

// seal serializes rb and fills in its length and CRC.
func seal(rb kmsg.RecordBatch) []byte {
	raw := rb.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[8:], uint32(len(raw)-12)) // bytes after the length field
	crc := crc32.Checksum(raw[crcStart:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(raw[crcStart-4:], crc)
	return raw
}

func (b Batch) encodeRecords() []byte {
	var out []byte
	for i, r := range b.Records {
		kr := kmsg.NewRecord()
		kr.TimestampDelta64 = int64(i)
		kr.OffsetDelta = int32(i)
		kr.Key, kr.Value, kr.Headers = r.Key, r.Value, r.Headers
		// Encode once to measure the record, excluding the one-byte zero length,
		// then again with the real length.
		kr.Length = int32(len(kr.AppendTo(nil)) - 1)
		out = kr.AppendTo(out)
	}
	return out
}

func (b Batch) timestamp() int64 {
	if b.Timestamp == 0 {
		return time.Now().UnixMilli()
	}
	return b.Timestamp
}
