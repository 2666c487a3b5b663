package harness

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// InterleavedLog is a shared fixture with two overlapping transactions, one of
// them aborted, and a non-transactional record.
type InterleavedLog struct {
	Partition model.Partition
	Log       *model.Log
	Aborted   model.AbortedTxn
	Visible   []int64 // offsets of the committed and the non-transactional records
}

// WriteInterleavedLog writes 0..1 p1 | 2 p2 | 3 plain | 4 abort p2 | 5 commit p1, and
// waits until all of it is stable.
func (t *T) WriteInterleavedLog() InterleavedLog {
	p := t.NewPartition()
	w1 := t.NewProducer()
	w2 := t.NewProducer()
	committed := w1.Write(p, 2)
	aborted := model.AbortedTxn{ProducerID: w2.ID, FirstOffset: w2.Write(p, 1)}
	plain := t.WriteNonTransactional(p, 1)
	w2.Abort()
	w1.Commit()
	t.WaitStable(p)
	l := t.ReadLog(p)
	ok := len(l.Transactions) == 2 && l.Transactions[0].Outcome != model.Open && l.Transactions[1].Outcome != model.Open
	t.Precondition(ok, "the log of %s is %s", p, l)
	if !ok {
		t.Inconclusivef("the log of %s does not match the produced data: %s", p, l)
	}
	t.ExpectSafe(Must, l.Transactions[0].Outcome == model.Committed && l.Transactions[1].Outcome == model.Aborted, p, 0,
		"the transaction outcomes that EndTxn acknowledged", l.String())
	return InterleavedLog{Partition: p, Log: l, Aborted: aborted, Visible: []int64{committed, committed + 1, plain}}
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

// DescribeOversized explains an unmet precondition if there is an [OversizedResponse], and
// otherwise returns "".
func DescribeOversized(responses []FetchResult, limit int) string {
	if size := OversizedResponse(responses, limit); size > 0 {
		return fmt.Sprintf("; the broker returned %d bytes for a limit of %d", size, limit)
	}
	return ""
}

// OversizedResponse returns the size of the first response that has more than its first batch
// and the limit allow, or 0. Clients accept such responses.
func OversizedResponse(responses []FetchResult, limit int) int {
	for _, a := range responses {
		size := 0
		for i := range a.Batches {
			size += len(a.Batches[i].Raw)
		}
		if len(a.Batches) > 1 && size > limit {
			return size
		}
	}
	return 0
}
