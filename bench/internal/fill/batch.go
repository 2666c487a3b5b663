package fill

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/internal/testkit/batchtest"
)

const (
	transactional    = 0x10 // a batch's attribute bit for transactions
	batchHeaderBytes = 61
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

// encodePool compresses the shape's distinct batches as kgo's producer does.
func encodePool(s dataset.Shape) ([]kmsg.RecordBatch, error) {
	compressor, err := kgo.DefaultCompressor(codecs[s.Codec])
	if err != nil {
		return nil, err
	}
	var pool []kmsg.RecordBatch
	for _, records := range s.Pool() {
		b := encode(records...)
		if compressor != nil {
			compressed, codec := compressor.Compress(new(bytes.Buffer), b.Records)
			b.Records = compressed
			b.Attributes = int16(codec)
		}
		pool = append(pool, b)
	}
	return pool, nil
}

// LogBytes returns the size of the topic's data batches.
func LogBytes(s dataset.Shape) (total int64, err error) {
	pool, err := encodePool(s)
	if err != nil {
		return 0, err
	}
	for batch := range s.Batches() {
		for p := range s.Partitions {
			total += batchHeaderBytes + int64(len(pool[s.PoolIndex(p, batch)].Records))
		}
	}
	return total, nil
}

func encode(records ...kmsg.Record) kmsg.RecordBatch {
	n := int32(len(records))
	b := kmsg.RecordBatch{Magic: 2, NumRecords: n, LastOffsetDelta: n - 1, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}
	for i, r := range records {
		r.OffsetDelta = int32(i)
		b.Records = append(b.Records, batchtest.EncodeRecord(r)...)
	}
	return b
}

// seal sets the batch's timestamps, length and CRC.
func seal(partition int32, b kmsg.RecordBatch) kmsg.ProduceRequestTopicPartition {
	b.FirstTimestamp = time.Now().UnixMilli()
	b.MaxTimestamp = b.FirstTimestamp
	return kmsg.ProduceRequestTopicPartition{Partition: partition, Records: batchtest.Seal(b)}
}
