package share

import (
	"fmt"
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
)

// startInsideAbortedBatch runs G-10.
func startInsideAbortedBatch(t *harness.T) {
	for _, move := range startMovers {
		q := newQueue(t, queueOptions{})
		q.NewProducer().WriteTxn(false, 2)
		q.WriteNonTransactional(1)
		move(q, q.Txns[0].Offsets[1])
		q.join().drain()
	}
}

// longAbort runs G-11. The transaction exceeds 10,000 records, the largest value of
// group.share.partition.max.record.locks.
func longAbort(t *harness.T) {
	q := newQueue(t, queueOptions{})
	q.NewProducer().WriteTxn(false, slices.Repeat([]int{500}, 21)...)
	q.WriteNonTransactional(1)
	q.join().drain()
}

// tail runs G-12.
func tail(t *harness.T) {
	q := newQueue(t, queueOptions{})
	m := q.join()
	w := q.NewProducer()
	var progress harness.ShareProgress
	for _, commit := range []bool{true, false} {
		w.WriteTxn(commit, 3, 2)
		progress = m.drainUntil("lag 0", func(p harness.ShareProgress) bool { return p.Lag == 0 })
	}

	// Apache Kafka stores the start offset from before an acknowledgement, so it takes one more.
	end := q.want.End
	if progress.StartOffset < end {
		t.Notef("at lag 0, the stored start offset is %d and the log ends at %d", progress.StartOffset, end)
		q.WriteNonTransactional(1)
	}
	m.drainUntil(fmt.Sprintf("a start offset between %d and the end of the log", end), func(p harness.ShareProgress) bool {
		return end <= p.StartOffset && p.StartOffset <= q.want.End
	})
}

// drainUntil drains the queue until the group's stored state is as expected, or stops the scenario.
func (m *member) drainUntil(expected string, ok func(harness.ShareProgress) bool) (got harness.ShareProgress) {
	q, t := m.q, m.q.t
	q.sync()
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), expected, func() bool {
		m.drain()
		got = q.group.Progress(q.Partition)
		return ok(got)
	}) {
		if got.Lag < 0 {
			t.InconclusiveCausef(harness.CausePrecondition, "the cluster does not know the lag of %s", q.group.Name)
		}
		t.ReportAs(harness.Live, q.Partition, q.want.End, expected, fmt.Sprintf("start offset %d and lag %d", got.StartOffset, got.Lag))
		t.Stop(harness.Fail, "")
	}
	return got
}
