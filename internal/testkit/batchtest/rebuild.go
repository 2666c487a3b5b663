package batchtest

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Rebuild returns the whole batches of a response as a proxy may rebuild them. The first batch loses its records
// below the fetch offset, takes those of its producer's next batches, and gets the given base offset. All
// records keep their offsets. The batches must be uncompressed, and base must not be above their records.
//
// Source: the example filter FetchResponseTransformation of Kroxylicious 0.18.0, whose base offset is 0.
func Rebuild(response []byte, fetchOffset, base int64) []byte {
	batches := WholeBatches(response)
	if len(batches) == 0 {
		return nil
	}

	first := mustRead(batches[0])
	merged := first
	merged.FirstOffset = base
	merged.NumRecords = 0
	merged.Records = nil
	for i, raw := range batches {
		const controlBit = 0x20
		b := mustRead(raw)
		if i > 0 && (b.ProducerID != first.ProducerID || b.ProducerEpoch != first.ProducerEpoch || (b.Attributes|first.Attributes)&controlBit != 0) {
			break
		}
		appendRecords(&merged, &b, fetchOffset)
		batches[i] = nil
	}
	batches[0] = Seal(merged)
	return slices.Concat(batches...)
}

// appendRecords moves the end of merged to that of b, and adds the records of b from an offset on.
func appendRecords(merged, b *kmsg.RecordBatch, from int64) {
	merged.LastOffsetDelta = int32(b.FirstOffset-merged.FirstOffset) + b.LastOffsetDelta
	for rest := b.Records; len(rest) > 0; {
		length, n := binary.Varint(rest)
		var r kmsg.Record
		if err := r.ReadFrom(rest); err != nil {
			panic(err)
		}
		rest = rest[n+int(length):]
		if offset := b.FirstOffset + int64(r.OffsetDelta); offset >= from {
			r.OffsetDelta = int32(offset - merged.FirstOffset)
			merged.Records = append(merged.Records, EncodeRecord(r)...)
			merged.NumRecords++
		}
	}
}

func mustRead(raw []byte) (b kmsg.RecordBatch) {
	if err := b.ReadFrom(raw); err != nil {
		panic(err)
	}
	return b
}

// WholeBatches splits a response, and leaves out a truncated last batch.
func WholeBatches(response []byte) (batches [][]byte) {
	const lengthAt, prefix = 8, 12
	for len(response) >= prefix {
		size := prefix + int(binary.BigEndian.Uint32(response[lengthAt:]))
		if size > len(response) {
			break
		}
		batches = append(batches, response[:size])
		response = response[size:]
	}
	return batches
}
