package rctest

import (
	"math/rand/v2"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// MiB is a mebibyte.
const MiB = 1 << 20

// SingleRecordBatches returns a log with one batch per offset, so that a
// response can start at any offset.
func SingleRecordBatches(first, last int64) batchtest.Log {
	var log batchtest.Log
	for o := first; o <= last; o++ {
		log = append(log, batchtest.Data(o, o))
	}
	return log
}

// EpochLog returns single-record batches from first to last with the given
// leader epoch.
func EpochLog(epoch int32, first, last int64) batchtest.Log {
	var log batchtest.Log
	for o := first; o <= last; o++ {
		log = append(log, batchtest.Data(o, o).LeaderEpoch(epoch))
	}
	return log
}

// BatchesOf returns a log of n batches with the given record count and value
// size.
func BatchesOf(n, records int64, size int, codec batchtest.Codec) (log batchtest.Log) {
	value := make([]byte, size)
	for i := range n {
		log = append(log, batchtest.Data(i*records, (i+1)*records-1).Codec(codec).Each(func(r batchtest.Record) batchtest.Record {
			r.Value = value
			return r
		}))
	}
	return log
}

// LogWithMiddleBatch returns a log with second between valid batches at offsets
// 0-9 and 20-29.
func LogWithMiddleBatch(second batchtest.Batch) []batchtest.Entry {
	return []batchtest.Entry{batchtest.Data(0, 9), second, batchtest.Data(20, 29)}
}

// UndecodableBatch returns a batch with a valid header and CRC whose records
// cannot be decompressed.
func UndecodableBatch() batchtest.Batch {
	return batchtest.Data(10, 19).Codec(batchtest.Zstd).Payload([]byte("these are not zstd frames"))
}

// NewRandom returns the source of a seed's history.
func NewRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 1)) }
