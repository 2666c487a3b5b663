package rcconsumer_test

import (
	"example.com/readcommitted/internal/batchtest"
)

const mib = 1 << 20

// singleRecordBatches returns a log with one batch per offset, so that a
// response can start at any offset.
func singleRecordBatches(first, last int64) batchtest.Log {
	var log batchtest.Log
	for o := first; o <= last; o++ {
		log = append(log, batchtest.Data(o, o))
	}
	return log
}

// epochLog returns single-record batches from first to last with the given
// leader epoch.
func epochLog(epoch int32, first, last int64) batchtest.Log {
	var log batchtest.Log
	for o := first; o <= last; o++ {
		log = append(log, batchtest.Data(o, o).LeaderEpoch(epoch))
	}
	return log
}

// batchesOf returns a log of n batches with the given record count and value
// size.
func batchesOf(n, records int64, size int, codec batchtest.Codec) (log batchtest.Log) {
	value := make([]byte, size)
	for i := range n {
		log = append(log, batchtest.Data(i*records, (i+1)*records-1).Codec(codec).Each(func(r batchtest.Record) batchtest.Record {
			r.Value = value
			return r
		}))
	}
	return log
}

// logWithMiddleBatch returns a log with second between valid batches at offsets
// 0-9 and 20-29.
func logWithMiddleBatch(second batchtest.Batch) []batchtest.Entry {
	return []batchtest.Entry{batchtest.Data(0, 9), second, batchtest.Data(20, 29)}
}

// undecodableBatch returns a batch with a valid header and CRC whose records
// cannot be decompressed.
func undecodableBatch() batchtest.Batch {
	return batchtest.Data(10, 19).Codec(batchtest.Zstd).Payload([]byte("these are not zstd frames"))
}
