package pass

import (
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/codec"
)

// sharedCodec is the default decompressor. It is safe for concurrent use.
var sharedCodec = codec.New()

// DefaultMaxBatchBytes matches kgo's default for MaxDecompressBatchBytes.
const DefaultMaxBatchBytes = 1 << 30

// Decoder decodes the batches that a scan kept into kgo records. The zero value
// uses the built-in codecs and [DefaultMaxBatchBytes]. A Decoder is not safe for
// concurrent use.
type Decoder struct {
	Topic     string
	Partition int32

	// Custom replaces the built-in codecs if it is not nil.
	Custom kgo.Decompressor
	// MaxBatchBytes caps the decompressed size of one batch, in bytes;
	// <= 0 means DefaultMaxBatchBytes. As in kgo, it does not apply to Custom.
	MaxBatchBytes int
	// Pools, if set, supply the memory for records, so that kgo.Record.Recycle
	// works as it does in kgo.
	Pools []kgo.Pool
	// Read, if not nil, is called for every decoded batch.
	Read func(kgo.FetchBatchMetrics)

	iter    batchdecode.Records
	tee     teeDecompressor
	headers []batchdecode.Header // reused for each record
}

// slabRecords is the maximum number of records per allocation. The record count
// in a batch header is untrusted and must not size an allocation by itself.
const slabRecords = 1024

// Append decodes the records of k and appends those at or above k.From to dst.
// On error it returns dst unchanged, so a corrupt batch is never partially
// delivered. Errors wrap one of the batchdecode error classes.
//
// Keys, values and header values alias the batch or its decompressed form, and
// have no spare capacity.
func (d *Decoder) Append(dst []*kgo.Record, k Kept) ([]*kgo.Record, error) {
	if k.Batch.Magic() < 2 {
		return d.appendLegacy(dst, k)
	}
	if len(d.Pools) > 0 {
		return d.appendPooled(dst, k)
	}
	var err error
	tee := &d.tee
	*tee = teeDecompressor{inner: d.decompressor()}
	if d.iter, err = k.Batch.Records(tee, d.maxBytes()); err != nil {
		return dst, err
	}
	defer func() { d.iter, d.tee = batchdecode.Records{}, teeDecompressor{} }() // do not retain the batch

	kept, left := dst, d.iter.Remaining()
	proto := d.prototype(k)
	var slab []kgo.Record
	var r batchdecode.Record
	for d.iter.Next(&r) {
		if r.Offset < k.From {
			continue
		}
		if len(slab) == 0 {
			slab = make([]kgo.Record, max(1, min(slabRecords, left)))
		}
		rec := &slab[0]
		slab, left = slab[1:], left-1
		d.fill(rec, &proto, &r)
		kept = append(kept, rec)
	}
	if err := d.iter.Err(); err != nil {
		clear(kept[len(dst):])
		return dst, err
	}
	d.reportMetrics(k, tee.out)
	return kept, nil
}

// reportMetrics calls d.Read for a decoded batch. As in kgo, the sizes exclude the batch
// header.
func (d *Decoder) reportMetrics(k Kept, decompressed []byte) {
	if d.Read == nil {
		return
	}
	m := kgo.FetchBatchMetrics{
		NumRecords:        int(k.Batch.RecordCount()),
		CompressedBytes:   len(k.Batch.Payload()),
		UncompressedBytes: len(k.Batch.Payload()),
	}
	if c, _ := k.Batch.Codec(); c != batchdecode.CodecNone {
		m.CompressionType, m.UncompressedBytes = uint8(c), len(decompressed)
	}
	d.Read(m)
}

func (d *Decoder) decompressor() batchdecode.Decompressor {
	if d.Custom != nil {
		return codec.FromKgo(d.Custom)
	}
	return sharedCodec
}

func (d *Decoder) maxBytes() int {
	if d.Custom != nil {
		return math.MaxInt
	}
	if d.MaxBatchBytes > 0 {
		return d.MaxBatchBytes
	}
	return DefaultMaxBatchBytes
}

// prototype returns a record with the fields shared by all records of the batch.
func (d *Decoder) prototype(k Kept) kgo.Record {
	b := k.Batch
	opts := kgo.RecordAttrsOpts{Transactional: b.IsTransactional(), Control: b.IsControl()}
	if c, err := b.Codec(); err == nil {
		opts.Codec = kgoCodecs[c]
	}
	if b.IsLogAppendTime() {
		opts.TimestampType = 1
	}
	return kgo.Record{
		Topic:         d.Topic,
		Partition:     d.Partition,
		Attrs:         kgo.NewRecordAttrs(opts),
		ProducerID:    b.ProducerID(),
		ProducerEpoch: b.ProducerEpoch(),
		LeaderEpoch:   b.PartitionLeaderEpoch(),
	}
}

var kgoCodecs = map[batchdecode.Codec]kgo.CompressionCodecType{
	batchdecode.CodecNone:   kgo.CodecNone,
	batchdecode.CodecGzip:   kgo.CodecGzip,
	batchdecode.CodecSnappy: kgo.CodecSnappy,
	batchdecode.CodecLZ4:    kgo.CodecLz4,
	batchdecode.CodecZstd:   kgo.CodecZstd,
}

// fill populates the zeroed record rec. It assigns fields individually because
// copying the struct would trigger the garbage collector's bulk write barrier.
func (d *Decoder) fill(rec, proto *kgo.Record, r *batchdecode.Record) {
	rec.Topic, rec.Partition, rec.Attrs = proto.Topic, proto.Partition, proto.Attrs
	rec.ProducerID, rec.ProducerEpoch, rec.LeaderEpoch = proto.ProducerID, proto.ProducerEpoch, proto.LeaderEpoch
	rec.Offset = r.Offset
	rec.Timestamp = time.UnixMilli(r.Timestamp)
	rec.Key, rec.Value = r.Key, r.Value
	if r.HeaderCount() == 0 {
		return
	}
	d.headers = r.AppendHeaders(d.headers[:0])
	rec.Headers = make([]kgo.RecordHeader, len(d.headers))
	for i, h := range d.headers {
		rec.Headers[i] = kgo.RecordHeader{Key: string(h.Key), Value: h.Value}
	}
	clear(d.headers)
}

// minRecordBytes is the size of the smallest record.
const minRecordBytes = 7

// SizeHint estimates the number of records in the batch, for use as a slice
// capacity. It caps the declared count at slabRecords and at the number that
// fits in the payload, assuming one record per byte if the payload is compressed.
func (k Kept) SizeHint() int {
	if k.Batch.Magic() < 2 {
		return 1
	}
	maxRecords := len(k.Batch.Payload())
	if c, err := k.Batch.Codec(); err == nil && c == batchdecode.CodecNone {
		maxRecords /= minRecordBytes
	}
	return min(int(k.Batch.RecordCount()), slabRecords, maxRecords)
}

// BatchOffsets returns the base and last offsets of the batch that caused err. Each
// is -1 if unknown.
func BatchOffsets(err error) (base, last int64) {
	var e *batchdecode.Error
	if errors.As(err, &e) {
		return e.BaseOffset, e.LastOffset
	}
	return -1, -1
}

// IsTooLarge reports whether err means that a batch exceeded the decompression
// limit.
func IsTooLarge(err error) bool { return errors.Is(err, batchdecode.ErrTooLarge) }
