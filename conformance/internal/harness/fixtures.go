package harness

import (
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// InterleavedLog is a shared fixture with two overlapping transactions, one of
// them aborted, and a non-transactional record.
type InterleavedLog struct {
	Partition                              model.Partition
	committedProducerID, AbortedProducerID int64
}

// WriteInterleavedLog writes 0..1 p1 | 2 p2 | 3 plain | 4 abort p2 | 5 commit p1, and
// waits until all of it is stable.
func (t *T) WriteInterleavedLog() InterleavedLog {
	p := t.NewPartition()
	w1 := t.NewProducer()
	w2 := t.NewProducer()
	out := InterleavedLog{Partition: p, committedProducerID: w1.ID, AbortedProducerID: w2.ID}
	w1.Write(p, 2)
	w2.Write(p, 1)
	t.WriteNonTransactional(p, 1)
	w2.Abort()
	w1.Commit()
	t.WaitStable(p)
	l := t.ReadLog(p)
	ok := l.End == 6 && len(l.Transactions) == 2 && l.Transactions[0].Outcome != model.Open && l.Transactions[1].Marker == 4
	t.Precondition(ok, "the log of %s is %s", p, l)
	if !ok {
		t.Inconclusivef("the log of %s does not match the produced data: %s", p, l)
	}
	t.ExpectSafe(Must, l.Transactions[0].Outcome == model.Committed && l.Transactions[1].Outcome == model.Aborted, p, 0,
		"the transaction outcomes that EndTxn acknowledged", l.String())
	return out
}

// Sizes for scenarios that write large transactions.
const (
	LargeRecordPadding = 8 << 10   // bytes added to each record
	LargeBatchRecords  = 8         // records per batch
	LargeFetchBytes    = 256 << 10 // fetch size in bytes
)

// BytesBetween returns the size of the batches between two offsets.
func BytesBetween(l *model.Log, from, to int64) int {
	n := 0
	for i := l.Search(from); i < l.Search(to); i++ {
		n += len(l.Batches[i].Raw)
	}
	return n
}

// Interval is a time range.
type Interval struct{ Start, End time.Time }

// FetchSample holds the offset range, delivered offsets and arrival time of one
// Fetch response.
type FetchSample struct {
	From, End int64
	Offsets   []int64
	Received  time.Time
}
