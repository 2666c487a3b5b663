// Package dataset defines the contents of the benchmark's topics. They are
// deterministic, so the expected checksums are known without a consumer.
package dataset

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/checksum"
)

// TxnBatches is the default number of batches that a transaction writes to each partition.
const TxnBatches = 10

// poolBytes is the size of the distinct values that a topic repeats.
const poolBytes = 2 << 20

// A topic with varied sizes alternates between runs of large and small values.
const (
	runBytes  = 6_000_000 // of the values in each run
	sizeRatio = 100
)

// Shape describes a topic.
type Shape struct {
	Partitions   int32
	Records      int // in all partitions, aborted ones included, before rounding up
	BatchRecords int
	ValueBytes   int
	Headers      int // on each record, at most four
	Codec        string
	Aborted      int  // percentage of transactions; with 0 there are no transactions
	Tiered       bool // all records are in remote storage only
	Varied       bool // every second run has values of a hundredth of ValueBytes

	// A transaction has TxnBatches batches in each partition. Producers, if set, interleave their transactions.
	// Such a topic is written as segment files, from [Shape.Log].
	Producers, TxnBatches int
}

// BatchesPerTxn returns TxnBatches, or its default.
func (s Shape) BatchesPerTxn() int { return cmp.Or(s.TxnBatches, TxnBatches) }

// Scaled returns the shape with factor times as many records.
func (s Shape) Scaled(factor float64) Shape {
	s.Records = max(1, int(float64(s.Records)*factor))
	return s
}

// Topic returns a name that differs between shapes.
func (s Shape) Topic() string {
	return fmt.Sprintf("compare-%s-%08x", s.Codec, crc32.ChecksumIEEE(fmt.Append(nil, s)))
}

// Batches returns the number of batches in each partition.
func (s Shape) Batches() int {
	unit := 1
	if s.Aborted > 0 {
		unit = 10 * s.BatchesPerTxn() // keeps an aborted percentage in tens exact
	}
	return ((s.Records-1)/(int(s.Partitions)*s.BatchRecords*unit) + 1) * unit
}

// Offset returns the base offset of a batch, unless producers interleave.
// Offset(Batches()) is always the end offset.
func (s Shape) Offset(batch int) int64 {
	markers := 0
	if s.Aborted > 0 {
		markers = batch / s.BatchesPerTxn()
	}
	return int64(batch*s.BatchRecords + markers)
}

// Committed reports whether a batch is delivered. Aborts are evenly spaced. The last
// transaction commits, so a client has to read the whole topic.
func (s Shape) Committed(batch int) bool {
	fromEnd := (s.Batches() - 1 - batch) / s.BatchesPerTxn()
	return (fromEnd+1)*s.Aborted/100 == fromEnd*s.Aborted/100
}

// Pool returns the distinct batches of the topic.
func (s Shape) Pool() [][]kmsg.Record {
	random := rand.New(rand.NewPCG(1, 2))
	sizes := slices.Repeat([]int{s.ValueBytes}, s.poolSize())
	if s.Varied {
		sizes = append(sizes, slices.Repeat([]int{s.ValueBytes / sizeRatio}, s.poolSize())...)
	}
	pool := make([][]kmsg.Record, len(sizes))
	for i, size := range sizes {
		for range s.BatchRecords {
			r := kmsg.Record{Key: fmt.Appendf(nil, "%08x", random.Uint32()), Value: Value(random, size)}
			if s.Headers > 0 {
				r.Headers = TracingHeaders(random)[:s.Headers]
			}
			pool[i] = append(pool[i], r)
		}
	}
	return pool
}

func (s Shape) poolSize() int { return poolBytes/(s.BatchRecords*s.ValueBytes) + 1 }

// PoolIndex returns the index in the pool of a partition's batch.
func (s Shape) PoolIndex(partition int32, batch int) int {
	index := (int(partition)*s.Batches() + batch) % s.poolSize()
	if s.isSmall(batch) {
		return s.poolSize() + index
	}
	return index
}

func (s Shape) isSmall(batch int) bool {
	large := max(1, runBytes/(s.BatchRecords*s.ValueBytes)) // batches in a run
	return s.Varied && batch%(large+sizeRatio*large) >= large
}

// MeanValueBytes returns the mean size of a value.
func (s Shape) MeanValueBytes() float64 {
	total := 0
	for batch := range s.Batches() {
		if s.isSmall(batch) {
			total += s.ValueBytes / sizeRatio
		} else {
			total += s.ValueBytes
		}
	}
	return float64(total) / float64(s.Batches())
}

// Sums returns what a client must deliver and what a command-line tool must print.
func (s Shape) Sums() (delivered, printed checksum.Sum) {
	pool := s.Pool()
	for p := range s.Partitions {
		for batch, base := range s.baseOffsets(p) {
			if !s.Committed(batch) {
				continue
			}
			for i, r := range pool[s.PoolIndex(p, batch)] {
				c := checksum.Of(r.Key, r.Value)
				for _, h := range r.Headers {
					c = c.Header(len(h.Key), h.Value)
				}
				delivered.Add(p, base+int64(i), c)
				printed.AddLine(r.Value)
			}
		}
	}
	return delivered, printed
}

// baseOffsets returns the base offset of each data batch of a partition.
func (s Shape) baseOffsets(partition int32) []int64 {
	offsets := make([]int64, s.Batches())
	if s.Producers == 0 {
		for batch := range offsets {
			offsets[batch] = s.Offset(batch)
		}
		return offsets
	}
	for _, e := range s.Log(partition) {
		if !e.Marker {
			offsets[e.Batch] = e.Offset
		}
	}
	return offsets
}
