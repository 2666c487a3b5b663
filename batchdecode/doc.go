// Package batchdecode decodes Kafka record batches, records and control records
// from Fetch responses or log segments.
//
// [Next] returns the first [Batch] in a byte slice. A Batch exposes its header
// fields without decoding any records, and [Batch.Records] iterates over the
// records. The package does no I/O, starts no goroutines and includes no
// compression codecs; the caller supplies a [Decompressor].
//
// It also returns aborted batches. To get only the committed records of your own
// Fetch responses, use [example.com/readcommitted/rcfilter].
//
// # Record batch format (v2)
//
// All numbers are big-endian.
//
//	bytes  field                   type    meaning
//	0-7    base offset             int64   first offset of the batch; preserved by compaction
//	8-11   batch length            int32   bytes after this field; whole batch = 12 + length, at least 61
//	12-15  partition leader epoch  int32   set by the leader, -1 if unknown; not covered by the CRC
//	16     magic                   int8    2
//	17-20  crc                     uint32  CRC-32C over byte 21 to the end of the batch
//	21-22  attributes              int16   see below
//	23-26  last offset delta       int32   last offset = base offset + this; preserved by compaction
//	27-34  base timestamp          int64   milliseconds; the delete horizon if attribute bit 6 is set
//	35-42  max timestamp           int64   milliseconds; the append time if attribute bit 3 is set
//	43-50  producer ID             int64   -1 if none
//	51-52  producer epoch          int16   -1 if none
//	53-56  base sequence           int32   -1 if none
//	57-60  records count           int32   records present; fewer than last offset delta + 1 after compaction
//	61-    records                         compressed as one blob unless attribute bits 0-2 are zero
//
// Attributes: bits 0-2 codec (0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd, others
// unsupported), 3 timestamp type (1 = log append time), 4 transactional,
// 5 control, 6 delete horizon; the other bits are ignored.
//
// # Record format
//
//	length           varint   bytes after this field
//	attributes       int8     unused by Kafka
//	timestamp delta  varlong  added to the base timestamp, 64 bits
//	offset delta     varint   added to the base offset
//	key              varint length, bytes; a negative length is null
//	value            varint length, bytes; a negative length is null
//	headers          varint count, then per header: varint key length >= 0,
//	                 key, varint value length (negative is null), value
//
// Varints are zigzag-encoded and take at most 5 bytes (10 for a varlong). As in
// Kafka, padded encodings are accepted. A varint that overflows is corrupt.
//
// # Legacy messages (v0 and v1)
//
// [Next] checks the magic byte of every batch, so formats can be mixed. It
// returns a legacy message as a Batch with an offset and raw bytes, which the
// caller must decode. [Batch.Records] returns [ErrUnsupported] for it.
//
// # Errors
//
// Every error belongs to one of four classes: [ErrTruncated], [ErrCorrupt],
// [ErrUnsupported] or [ErrTooLarge]. Test for them with [errors.Is]. An error
// in a batch has type [*Error] and identifies the batch, field and byte
// position.
//
// No input causes a panic. Allocations are bounded by the input size, and
// decompressed data by the limit passed to [Batch.Records].
//
// # Aliasing
//
// Returned slices alias the input, or the decompressor's output for compressed
// records, and are valid while that memory is unchanged. Keys, values and
// headers have no spare capacity, so appending to one never overwrites another.
//
// Sources: DefaultRecordBatch, DefaultRecord and ControlRecordType in Kafka,
// KIP-98.
package batchdecode
