package kafkatest

import (
	"bytes"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// transactionalBit marks a batch as part of a transaction (KIP-98).
const transactionalBit = 1 << 4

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
	rb.ProducerID = producer.id
	rb.ProducerEpoch = producer.epoch
	rb.FirstSequence = producer.sequence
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
	return batchtest.Seal(rb), nil
}

func (b Batch) encodeRecords() (out []byte) {
	for i, r := range b.Records {
		record := kmsg.Record{TimestampDelta64: int64(i), OffsetDelta: int32(i), Key: r.Key, Value: r.Value, Headers: r.Headers}
		out = append(out, batchtest.EncodeRecord(record)...)
	}
	return out
}

func (b Batch) timestamp() int64 {
	if b.Timestamp == 0 {
		return time.Now().UnixMilli()
	}
	return b.Timestamp
}
