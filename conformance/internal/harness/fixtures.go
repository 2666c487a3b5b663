package harness

import (
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// InterleavedLog is a log that many scenarios use: two transactions that
// overlap, one of them aborted, and a plain record between them.
type InterleavedLog struct {
	Partition                              model.Partition
	committedProducerID, AbortedProducerID int64 // producer IDs
}

// WriteInterleavedLog writes 0..1 p1 | 2 p2 | 3 plain | 4 abort p2 | 5 commit p1, and
// waits until all of it is stable.
func (t *T) WriteInterleavedLog() InterleavedLog {
	p, w1, w2 := t.NewPartition(), t.NewProducer(), t.NewProducer()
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
		t.Inconclusivef("the log of %s is not as it was written: %s", p, l)
	}
	t.ExpectSafe(Must, l.Transactions[0].Outcome == model.Committed && l.Transactions[1].Outcome == model.Aborted, p, 0,
		"transactions end as their producers were told", l.String())
	return out
}

// Sizes for scenarios that write large transactions.
const (
	LargeRecordPadding = 8 << 10   // bytes added to each record
	LargeBatchRecords  = 8         // records per batch
	LargeFetchBytes    = 256 << 10 // fetch size in bytes
)

// BytesBetween is how many bytes the log has between two offsets.
func BytesBetween(l *model.Log, from, to int64) int {
	n := 0
	for i := l.Search(from); i < l.Search(to); i++ {
		n += len(l.Batches[i].Raw)
	}
	return n
}

type Interval struct{ Start, End time.Time }

// FetchSample is what a reader made of one answer: the offsets that it delivered
// from a range of the log, and when it had the answer.
type FetchSample struct {
	From, End int64
	Offsets   []int64
	Received  time.Time
}
