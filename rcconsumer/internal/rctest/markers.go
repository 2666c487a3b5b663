package rctest

import (
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Fate is what becomes of the aborted record at offset 0 of partition 0.
type Fate string

// The fates.
const (
	Leaked  Fate = "leaked"
	Dropped Fate = "dropped"
	Held    Fate = "held"
)

// DistantEnd has one aborted record, which no list names, and plain records before its end. That is a marker if the
// record is to be dropped, and else the proof that none was written.
func DistantEnd(megabytes int64, want Fate) (log batchtest.Log) {
	log = append(log, RecordOf(0, 7))
	n := megabytes * 4
	for offset := int64(1); offset <= n; offset++ {
		log = append(log, batchtest.Data(offset, offset).Size(250_000))
	}
	if want == Dropped {
		return append(log, batchtest.Abort(n+1, 7), batchtest.Data(n+2, n+2))
	}
	return append(log, RecordOf(n+1, 7).Epoch(1), batchtest.Commit(n+2, 7).Epoch(2))
}

// The options that change the wait for markers.
var (
	RequireMarkers = rcconsumer.RequireMarkers()
	TrustList      = rcconsumer.TrustAbortedList()
)

// RecordOf returns a batch with one record of a producer's transaction.
func RecordOf(offset, producer int64) batchtest.Batch {
	return batchtest.Data(offset, offset).Txn(producer)
}
