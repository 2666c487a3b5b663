package fetchbuf

import (
	"encoding/binary"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
)

// CompletedFetch is what one Fetch answer brought for a partition, on its way to a poll:
// kept batches, then perhaps an error, then the end of what was scanned.
type CompletedFetch struct {
	Batches []pass.Kept
	End     int64 // one past the last scanned offset
	// EndEpoch is the leader epoch of the last scanned batch, -1 if none.
	EndEpoch int32
	Err      error // handed out once, after all records in front of it

	Reset       bool  // after all of it the position goes to jumpTo, forward or back
	ResetOffset int64 // where reading goes on after a reset
	// ResetEpoch is the leader epoch in front of jumpTo, -1 if not known.
	ResetEpoch int32

	Broker                                          int32 // that sent it
	HighWatermark, LastStableOffset, LogStartOffset int64 // as the answer had them

	Lease    *Lease // nil if no bytes are held
	Bytes    int    // record bytes of this partition in the answer
	Decoded  DecodedBatch
	Extended bool // end and bytes include later responses that had nothing to return
	Resumed  bool // some records of kept[0] were returned before it was decoded again
}

// DecodedBatch is the batch at the front of a piece while its records are handed out.
type DecodedBatch struct {
	Records []*kgo.Record
	Source  pass.Kept
	Unread  bool  // nothing of it has been handed out
	Bytes   int64 // booked in the budget
}

// HasRecords reports whether a batch is decoded and not handed out in full.
func (d *DecodedBatch) HasRecords() bool { return len(d.Records) > 0 }

// RecordOverhead is the memory of a record besides its bytes on the wire:
// sizeof(kgo.Record) and the pointer to it.
const RecordOverhead = 168

// RecordsSize is the memory that decoded records hold, in bytes.
func RecordsSize(records []*kgo.Record) int64 {
	var n int64
	for _, r := range records {
		n += RecordOverhead + int64(len(r.Key)+len(r.Value))
		for _, h := range r.Headers {
			n += int64(len(h.Key)+len(h.Value)) + 40
		}
	}
	return n
}

// Sizes in a Fetch response, in bytes.
const (
	partitionHeaderSize = 48
	abortedEntrySize    = 17
	batchLengthOffset   = 8
	batchPrefixSize     = 12 // base offset and length
)

// RetainedSize returns the memory that a response occupies while it is buffered:
// its bytes on the wire and our index of its batches. A response without records
// is not buffered.
func RetainedSize(resp *kmsg.FetchResponse) int64 {
	framing, data := 0, 0
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			rp := &t.Partitions[i]
			framing += partitionHeaderSize + abortedEntrySize*len(rp.AbortedTransactions)
			if len(rp.RecordBatches) > 0 {
				data += len(rp.RecordBatches) + int(unsafe.Sizeof(CompletedFetch{})) + countBatches(rp.RecordBatches)*int(unsafe.Sizeof(pass.Kept{}))
			}
		}
	}
	if data == 0 {
		return 0
	}
	return int64(framing + data)
}

// countBatches follows the length fields. The scan validates them later.
func countBatches(b []byte) (n int) {
	for ; len(b) >= batchPrefixSize; n++ {
		length := int(int32(binary.BigEndian.Uint32(b[batchLengthOffset:])))
		if length <= 0 || length > len(b)-batchPrefixSize {
			break
		}
		b = b[batchPrefixSize+length:]
	}
	return n
}

// HasRecords reports whether the piece has records to hand out.
func (cf *CompletedFetch) HasRecords() bool {
	return len(cf.Batches) > 0 || cf.Decoded.HasRecords()
}

// Empty reports whether nothing of the piece is left to hand out.
func (cf *CompletedFetch) Empty() bool { return !cf.HasRecords() && cf.Err == nil }

// OnlyError reports whether the piece is nothing but an error.
func (cf *CompletedFetch) OnlyError() bool {
	return cf.Err != nil && !cf.Reset && !cf.HasRecords()
}

// Discard gives back everything the piece holds, and the records that hooks
// were told of.
func (cf *CompletedFetch) Discard(b *Budget) (unbuffered []*kgo.Record) {
	unbuffered = cf.Decoded.Records
	b.AddDecoded(-cf.Decoded.Bytes)
	cf.Decoded = DecodedBatch{}
	cf.ReleaseResponse()
	return unbuffered
}

// ReleaseResponse ends the piece's claim on the answer's bytes.
func (cf *CompletedFetch) ReleaseResponse() {
	cf.Batches = nil // even an empty slice would keep the response reachable
	if cf.Lease != nil {
		cf.Lease.Release()
		cf.Lease = nil
	}
}
