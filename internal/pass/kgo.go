package pass

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
)

// appendPooled decodes a v2 batch with kgo's decoder, because only records made
// by kgo return their memory to the pools on Recycle.
func (d *Decoder) appendPooled(dst []*kgo.Record, k Kept) ([]*kgo.Record, error) {
	pool := d.bytesPool()
	tee := &teeDecompressor{inner: d.decompressor()}
	if pool != nil && d.Custom == nil { // a custom decompressor gets its own buffers
		tee.inner = pooledCodec{pool}
	}
	err := d.verify(k.Batch, tee)
	section := &decompressed{section: tee.out}
	if err == nil {
		dst, err = d.appendThroughKgo(dst, k, section)
	}
	if pool != nil && !section.taken && cap(tee.out) > 0 {
		putBytes(pool, tee.out)
	}
	return dst, err
}

// appendLegacy decodes a v0 or v1 message with kgo's decoder. Recycle does
// nothing for its records, so they must not use pooled memory.
func (d *Decoder) appendLegacy(dst []*kgo.Record, k Kept) ([]*kgo.Record, error) {
	out, err := d.appendThroughKgo(dst, k, d.legacyDecompressor())
	if k.Batch.IsLogAppendTime() {
		// The broker stamps only the wrapper of a compressed message set. The
		// Java client applies that time to the inner messages; kgo does not.
		attrs := attrsOf(k.Batch)
		appended := time.UnixMilli(k.Batch.MaxTimestamp())
		for _, r := range out[len(dst):] {
			r.Attrs = attrs
			r.Timestamp = appended
		}
	}
	return out, err
}

// appendThroughKgo passes one batch to kgo's decoder. The scan has already
// filtered it, so kgo reads it uncommitted. Given several batches, kgo would
// suppress a decompression error in any but the first.
func (d *Decoder) appendThroughKgo(dst []*kgo.Record, k Kept, decompressor kgo.Decompressor) ([]*kgo.Record, error) {
	b := k.Batch
	opts := kgo.ProcessFetchPartitionOpts{
		KeepControlRecords:   k.Control,
		DisableCRCValidation: b.Magic() == 2 || k.skipCRC, // the scan verifies v2 CRCs; kgo verifies legacy ones
		Offset:               k.From,
		IsolationLevel:       kgo.ReadUncommitted(),
		Topic:                d.Topic,
		Partition:            d.Partition,
		Pools:                d.Pools,
	}

	rp := kmsg.NewFetchResponseTopicPartition()
	rp.Partition = d.Partition
	rp.RecordBatches = b.Bytes()
	fp, next := kgo.ProcessFetchPartition(opts, &rp, decompressor, func(m kgo.FetchBatchMetrics) {
		d.size = int64(m.UncompressedBytes) + int64(m.NumRecords)*RecordSize
		if d.Read != nil {
			d.Read(m)
		}
	})

	if fp.Err != nil {
		Recycle(fp.Records)
		return dst, wrapKgoError(b, fp.Err)
	}
	if next <= b.LastOffset() && b.LastOffset() >= k.From {
		Recycle(fp.Records)
		return dst, wrapKgoError(b, fmt.Errorf("%w: fewer records than declared", batchdecode.ErrCorrupt))
	}
	if n := len(fp.Records); n > 0 && fp.Records[n-1].Offset > b.LastOffset() {
		// The next fetch starts after the wrapper's offset, so records above it
		// would be delivered twice.
		last := fp.Records[n-1].Offset
		Recycle(fp.Records)
		return dst, wrapKgoError(b, fmt.Errorf("%w: offset %d in a message set that ends at %d", batchdecode.ErrCorrupt, last, b.LastOffset()))
	}

	for _, r := range fp.Records {
		d.size += int64(len(r.Headers)) * headerSize
	}
	return append(dst, fp.Records...), nil
}

// verify decodes all records without keeping any. Without this check, kgo would
// allocate as many records as the header declares and return the readable part
// of a corrupt batch.
func (d *Decoder) verify(b batchdecode.Batch, decompressor batchdecode.Decompressor) error {
	records, err := b.Records(decompressor, d.maxBytes())
	if err != nil {
		return err
	}
	var r batchdecode.Record
	for records.Next(&r) {
	}
	return records.Err()
}

// teeDecompressor saves the last output of inner.
type teeDecompressor struct {
	inner batchdecode.Decompressor
	out   []byte
}

func (t *teeDecompressor) Decompress(c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	out, err := t.inner.Decompress(c, src, limit)
	t.out = out
	return out, err
}

// decompressed is a kgo.Decompressor that returns an already decompressed record
// section.
type decompressed struct {
	section []byte
	taken   bool // kgo owns section and will return it to the pool
}

func (d *decompressed) Decompress([]byte, kgo.CompressionCodecType) ([]byte, error) {
	d.taken = true
	return d.section, nil
}

// bytesPool returns the pool that kgo puts decompressed bytes into, or nil.
func (d *Decoder) bytesPool() kgo.PoolDecompressBytes {
	for _, p := range d.Pools {
		if pool, ok := p.(kgo.PoolDecompressBytes); ok {
			return pool
		}
	}
	return nil
}

// putBytes returns a buffer as Recycle does: zeroed and at its full capacity.
func putBytes(pool kgo.PoolDecompressBytes, buf []byte) {
	buf = buf[:cap(buf)]
	clear(buf)
	pool.PutDecompressBytes(buf)
}

// pooledCodec runs the built-in codecs on buffers from a pool. As in kgo, a
// buffer that is too small is dropped, and its replacement is put back later.
type pooledCodec struct{ pool kgo.PoolDecompressBytes }

func (p pooledCodec) Decompress(c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	buf := p.pool.GetDecompressBytes(src, kgo.CompressionCodecType(c))
	out, err := sharedCodec.DecompressInto(buf, c, src, limit)
	if err != nil || len(out) == 0 {
		putBytes(p.pool, buf)
		return nil, err
	}
	return out, nil
}

func (d *Decoder) legacyDecompressor() kgo.Decompressor {
	if d.Custom == nil {
		return builtinDecompressor{d.maxBytes()}
	}
	if pool := d.bytesPool(); pool != nil {
		return copyingDecompressor{d.Custom, pool}
	}
	return d.Custom
}

// copyingDecompressor copies the output of a custom decompressor and returns
// the original to the pool immediately.
type copyingDecompressor struct {
	inner kgo.Decompressor
	pool  kgo.PoolDecompressBytes
}

func (d copyingDecompressor) Decompress(src []byte, c kgo.CompressionCodecType) ([]byte, error) {
	out, err := d.inner.Decompress(src, c)
	if err != nil || cap(out) == 0 {
		return nil, err
	}
	defer putBytes(d.pool, out)
	return bytes.Clone(out), nil
}

// Recycle returns the memory of records to their pools, if they have any.
func Recycle(records []*kgo.Record) {
	for _, r := range records {
		r.Recycle()
	}
}

func wrapKgoError(b batchdecode.Batch, err error) error {
	class := batchdecode.ErrCorrupt
	switch {
	case errors.Is(err, batchdecode.ErrTooLarge), errors.Is(err, kgo.ErrMaxDecompress):
		class = batchdecode.ErrTooLarge
	case errors.Is(err, batchdecode.ErrCorrupt):
		class = nil
	}
	if class != nil {
		err = fmt.Errorf("%w: %w", class, err)
	}
	return &batchdecode.Error{BaseOffset: b.BaseOffset(), LastOffset: b.LastOffset(), Field: "records", Err: err}
}

// builtinDecompressor adapts the built-in codecs to kgo.Decompressor, with a size limit.
type builtinDecompressor struct{ limit int }

func (d builtinDecompressor) Decompress(src []byte, c kgo.CompressionCodecType) ([]byte, error) {
	return sharedCodec.Decompress(batchdecode.Codec(c), src, d.limit)
}
