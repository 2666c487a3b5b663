package batchdecode

import (
	"errors"
	"fmt"
	"iter"
)

// minRecordLen is the minimum size of a record: one byte each for the length and
// six fields.
const minRecordLen = 7

// minHeaderLen is the minimum size of a record header: two one-byte lengths.
const minHeaderLen = 2

// Record is one record of a batch. Key and Value alias the batch, or the
// decompressor's output if the batch is compressed.
type Record struct {
	// Offset is the record's absolute offset.
	Offset int64

	// Timestamp is in Unix milliseconds. It is the producer's create time, or the
	// broker's append time if [Batch.IsLogAppendTime] is true.
	Timestamp int64

	// Attributes are unused by Kafka.
	Attributes int8

	// Key and Value are nil if null, and non-nil if empty.
	Key, Value []byte

	headers     []byte // validated by Records.Next
	headerCount int
}

// HeaderCount returns the number of headers.
func (r *Record) HeaderCount() int { return r.headerCount }

// Headers iterates over the keys and values of the record's headers, in order. A key is never nil, and may be
// empty or repeated. A null value is nil. Both alias the same bytes as Key and Value.
func (r *Record) Headers() iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		at := 0
		for range r.headerCount {
			key, value, next := nextHeader(r.headers, at)
			if next < 0 || !yield(key, value) { // decoding fails only if the caller overwrote the bytes
				return
			}
			at = next
		}
	}
}

// Records iterates over the records of one batch:
//
//	var r batchdecode.Record
//	for records.Next(&r) {
//		...
//	}
//	if err := records.Err(); err != nil {
//		...
//	}
//
// Iteration does not allocate. The zero value is an empty iterator.
type Records struct {
	batch         Batch
	section       []byte // decompressed
	at            int    // position in section
	count, read   int
	previousDelta int32
	err           error

	// Batch header fields, cached for decoding each record.
	baseOffset, baseTimestamp int64
	lastDelta                 int32
	logAppendTime             bool
	appendTime                int64 // used if logAppendTime is set
}

// Records returns an iterator over the batch's records, using d to decompress
// them if necessary. limit is the maximum decompressed size in bytes; if it is 0
// or less, [DefaultDecompressLimit] applies.
//
// Any error is an [*Error] that wraps one of:
//
//   - [ErrUnsupported] for a legacy message, an unknown codec, or a
//     compressed batch when d is nil
//   - [ErrTooLarge] if the decompressed size exceeds limit
//   - [ErrCorrupt] if decompression fails or the record count is impossible
//     for the payload size
func (b Batch) Records(d Decompressor, limit int) (Records, error) {
	if !b.isV2() {
		return Records{}, b.errorAt(magicAt, "magic", fmt.Errorf("%w: cannot decode records with magic %d", ErrUnsupported, b.Magic()))
	}
	section, err := b.section(d, limit)
	if err != nil {
		return Records{}, err
	}
	count := int(b.RecordCount())
	if count < 0 || count > len(section)/minRecordLen {
		return Records{}, b.errorAt(recordCountAt, "records count", corruptf("%d records cannot fit in %d bytes", count, len(section)))
	}
	if count == 0 && len(section) > 0 {
		return Records{}, b.errorAt(HeaderLen, "records", corruptf("%d bytes after the last record", len(section)))
	}
	return Records{
		batch: b, section: section, count: count, previousDelta: -1,
		baseOffset: b.BaseOffset(), baseTimestamp: b.BaseTimestamp(), lastDelta: b.LastOffsetDelta(),
		logAppendTime: b.IsLogAppendTime(), appendTime: b.MaxTimestamp(),
	}, nil
}

// section returns the decompressed record section.
func (b Batch) section(d Decompressor, limit int) ([]byte, error) {
	codec, err := b.Codec()
	if err != nil {
		return nil, err
	}
	payload := b.Payload()
	// A batch emptied by compaction has no payload, even if it declares a codec.
	if codec == CodecNone || len(payload) == 0 {
		return payload, nil
	}
	if d == nil {
		return nil, b.errorAt(attributesAt, "attributes", fmt.Errorf("%w: codec %s without a decompressor", ErrUnsupported, codec))
	}
	if limit <= 0 {
		limit = DefaultDecompressLimit
	}
	section, err := d.Decompress(codec, payload, limit)
	switch {
	case err != nil:
		return nil, b.errorAt(HeaderLen, codec.String()+" records", classify(err))
	case len(section) > limit:
		return nil, b.errorAt(HeaderLen, codec.String()+" records", fmt.Errorf("%w: more than %d bytes", ErrTooLarge, limit))
	}
	return section, nil
}

// classify wraps an unclassified decompressor error in ErrCorrupt. It also
// converts ErrTruncated to ErrCorrupt: the batch is complete, and a caller that
// treated it as the truncated end of a response would lose its records.
func classify(err error) error {
	switch {
	case errors.Is(err, ErrTruncated):
		return corruptf("%v", err) // %v, so that errors.Is does not match ErrTruncated
	case errors.Is(err, ErrTooLarge), errors.Is(err, ErrUnsupported), errors.Is(err, ErrCorrupt):
		return err
	default:
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
}

// Remaining returns an upper bound on the number of unread records, or 0 after
// an error. The bound is limited by the remaining bytes, so it is safe to use as
// a slice capacity.
func (it *Records) Remaining() int {
	if it.err != nil {
		return 0
	}
	return min(it.count-it.read, (len(it.section)-it.at)/minRecordLen)
}

// Err returns the error that stopped the iteration, if any. It is an [*Error]
// that wraps [ErrCorrupt].
func (it *Records) Err() error { return it.err }

// Next decodes the next record into r, overwriting every field. At the end of
// the batch or on error, it returns false and leaves r in an unspecified state.
//
// Record offsets must increase and lie within the batch's range. If trailing
// bytes follow the last record, Next fails without returning that record.
func (it *Records) Next(r *Record) (ok bool) {
	// Keep this method small enough to be inlined. The compiler then sees that the
	// caller's record is on the stack, and stores the slices without write barriers.
	r.Key, r.Value, ok = it.next(r)
	return ok
}

// nextOther is next at the end of the batch, after an error, and for an unusual record.
func (it *Records) nextOther(r *Record) (key, value []byte, ok bool) {
	ok = it.err == nil && it.read < it.count && it.nextSlow(r)
	return r.Key, r.Value, ok
}

// nextSlow decodes any valid record. For an invalid one it sets it.err.
func (it *Records) nextSlow(r *Record) bool {
	c := cursor{b: it.section, at: it.at}
	length := int(c.varint("length"))
	if length < 0 || length > c.left() {
		c.fail(it.at, "length", corruptf("%d with %d bytes left", length, c.left()))
	}
	if c.err == nil {
		c.b = c.b[:c.at+length]
		it.decode(r, &c)
	}
	if c.err == nil && it.read == it.count-1 && c.at < len(it.section) {
		c.fail(c.at, "end", corruptf("%d bytes after the last record", len(it.section)-c.at))
	}
	if c.err != nil {
		field := fmt.Sprintf("record %d: %s", it.read, c.field)
		it.err = it.batch.errorAt(HeaderLen+c.failedAt, field, c.err)
		return false
	}
	it.at = c.at
	it.read++
	return true
}

// decode reads a record body, which must end exactly at the end of c.
func (it *Records) decode(r *Record, c *cursor) {
	r.Attributes = c.int8("attributes")
	timestampDelta := c.varlong("timestamp delta")
	deltaAt := c.at
	delta := c.varint("offset delta")
	r.Key = c.bytes("key length")
	r.Value = c.bytes("value length")
	it.decodeHeaders(r, c)
	switch {
	case c.err != nil:
		return
	case c.left() > 0:
		c.fail(c.at, "end", corruptf("%d bytes left in the record", c.left()))
		return
	case delta <= it.previousDelta || delta > it.lastDelta:
		c.fail(deltaAt, "offset delta", corruptf("%d after %d, last offset delta is %d", delta, it.previousDelta, it.lastDelta))
		return
	}
	it.previousDelta = delta
	r.Offset = it.baseOffset + int64(delta)
	r.Timestamp = it.baseTimestamp + timestampDelta
	if it.logAppendTime {
		r.Timestamp = it.appendTime
	}
}

// decodeHeaders validates the headers so that Record.Headers cannot fail.
func (it *Records) decodeHeaders(r *Record, c *cursor) {
	countAt := c.at
	count := int(c.varint("header count"))
	if count < 0 || count > c.left()/minHeaderLen {
		c.fail(countAt, "header count", corruptf("%d with %d bytes left", count, c.left()))
		return
	}
	start := c.at
	for i := 0; i < count && c.err == nil; i++ {
		keyAt := c.at
		if key := c.bytes("header key length"); key == nil {
			c.fail(keyAt, "header key length", errNullHeaderKey)
		}
		c.bytes("header value length")
		if c.err != nil {
			c.field = fmt.Sprintf("header %d: %s", i, c.field)
		}
	}
	r.headerCount = count
	r.headers = c.b[start:c.at:c.at]
}

var errNullHeaderKey = corruptf("negative")
