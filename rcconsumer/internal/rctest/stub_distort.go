package rctest

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// Distortion is a value of StubPartition.Distort.
type Distortion func(PartitionFetch, Serve) *kmsg.FetchResponseTopicPartition

func (d Distortion) apply(pf PartitionFetch, serve Serve) *kmsg.FetchResponseTopicPartition {
	if d == nil {
		return serve(pf.Offset)
	}
	return d(pf, serve)
}

// Rebuilding returns the distortion of [batchtest.Rebuild]. base chooses the base offset, given the fetch offset
// and the true one. upstream is the distortion of the broker behind the proxy, or nil.
func Rebuilding(base func(fetchOffset, stored int64) int64, upstream Distortion) Distortion {
	return func(pf PartitionFetch, serve Serve) *kmsg.FetchResponseTopicPartition {
		p := upstream.apply(pf, serve)
		p.RecordBatches = batchtest.Rebuild(p.RecordBatches, pf.Offset, base(pf.Offset, firstBase(p.RecordBatches)))
		return p
	}
}

// These choose a base offset for Rebuilding.
var (
	BaseZero    = func(_, _ int64) int64 { return 0 }
	BaseStored  = func(_, stored int64) int64 { return stored }
	BaseTrimmed = func(fetchOffset, stored int64) int64 { return max(fetchOffset, stored) }
)

// firstBase returns the base offset of the first batch, or -1.
func firstBase(records []byte) int64 {
	if len(records) == 0 {
		return -1
	}
	return int64(binary.BigEndian.Uint64(records))
}

// Racing returns the distortion of a Fetch that races with Kafka's cleaner. Some responses jump over up to 20
// offsets, and some omit their aborted transactions. No offset is in two wrong responses.
func Racing(random *rand.Rand) Distortion {
	var rightBelow int64
	return func(pf PartitionFetch, serve Serve) *kmsg.FetchResponseTopicPartition {
		p := serve(pf.Offset)
		whole := batchtest.WholeBatches(p.RecordBatches)
		if pf.Offset < rightBelow || len(whole) == 0 || random.IntN(3) > 0 {
			return p
		}
		if random.IntN(2) == 0 {
			p.AbortedTransactions = nil
			rightBelow = 1 + firstBase(whole[len(whole)-1])
			return p
		}
		if jumped := serve(firstBase(p.RecordBatches) + 1 + random.Int64N(20)); firstBase(jumped.RecordBatches) >= pf.Offset+2 {
			rightBelow = firstBase(jumped.RecordBatches)
			return jumped
		}
		return p
	}
}

// WithoutTruncation makes a distortion send only whole batches.
func WithoutTruncation(distort Distortion) Distortion {
	return func(pf PartitionFetch, serve Serve) *kmsg.FetchResponseTopicPartition {
		p := distort(pf, serve)
		p.RecordBatches = slices.Concat(batchtest.WholeBatches(p.RecordBatches)...)
		return p
	}
}
