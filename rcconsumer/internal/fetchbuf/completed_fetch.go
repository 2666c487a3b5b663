package fetchbuf

import (
	"encoding/binary"
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
)

// CompletedFetch is one partition's buffered data from one Fetch response. Polls
// return its batches, advance the position to End, return Err if it is set, and
// finally apply the offset reset, if any.
type CompletedFetch struct {
	Batches []pass.Kept
	End     int64 // one past the last scanned offset
	// EndEpoch is the leader epoch of the last scanned batch, -1 if none.
	EndEpoch int32
	Err      error // returned once, after the records

	Reset       bool  // the position finally moves to ResetOffset
	ResetOffset int64 // may be lower than End
	// ResetEpoch is the leader epoch of the record before ResetOffset, or -1.
	ResetEpoch int32

	Broker                                          int32 // the broker that sent the response
	HighWatermark, LastStableOffset, LogStartOffset int64 // from the response

	Lease    *Lease // nil if no bytes are held
	Bytes    int    // record bytes of this partition in the response
	Decoded  DecodedBatch
	Extended bool // End and Bytes include later responses that had nothing to return
	Resumed  bool // some records of Batches[0] were returned before an eviction
}

// DecodedBatch holds the remaining records of the batch that polls are returning.
type DecodedBatch struct {
	Records []*kgo.Record
	Source  pass.Kept
	Unread  bool  // no record has been returned yet
	Bytes   int64 // charged to the budget
}

// HasRecords reports whether any decoded records remain.
func (d *DecodedBatch) HasRecords() bool { return len(d.Records) > 0 }

// RecordOverhead is the size of a kgo.Record and a pointer to it, in bytes.
const RecordOverhead = 168

// RecordsSize returns the memory that decoded records hold, in bytes.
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
// its bytes on the wire and the index of its batches. A response without records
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

// HasRecords reports whether any batches or decoded records remain.
func (cf *CompletedFetch) HasRecords() bool {
	return len(cf.Batches) > 0 || cf.Decoded.HasRecords()
}

// Empty reports whether neither records nor an error remain.
func (cf *CompletedFetch) Empty() bool { return !cf.HasRecords() && cf.Err == nil }

// OnlyError reports whether cf has an error but no records or offset reset.
func (cf *CompletedFetch) OnlyError() bool {
	return cf.Err != nil && !cf.Reset && !cf.HasRecords()
}

// Discard releases all memory to the budget and returns the remaining decoded
// records, which the caller must recycle or pass to hooks.
func (cf *CompletedFetch) Discard(b *Budget) (unbuffered []*kgo.Record) {
	unbuffered = cf.Decoded.Records
	b.AddDecoded(-cf.Decoded.Bytes)
	cf.Decoded = DecodedBatch{}
	cf.ReleaseResponse()
	return unbuffered
}

// ReleaseResponse drops the batches and the reference to the Fetch response.
func (cf *CompletedFetch) ReleaseResponse() {
	cf.Batches = nil // even an empty slice would keep the response reachable
	if cf.Lease != nil {
		cf.Lease.Release()
		cf.Lease = nil
	}
}
