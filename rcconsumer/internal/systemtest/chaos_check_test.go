package systemtest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// assignmentRun holds the records that a consumer received during one assignment
// of a partition. A direct consumer has one run per partition, and one more per seek.
type assignmentRun struct {
	member string
	start  int64 // expected start offset
	got    []kafkatest.Entry
}

// deliveryResult tallies a reader's deliveries and violations.
type deliveryResult struct {
	delivered, leaks, losses, gaps, reorders, duplicates int
	redeliveries                                         int // delivered again in a later assignment
	lines                                                []string
	describe                                             offsetDescriber
}

// offsetDescriber describes when, relative to the faults, an offset was written.
type offsetDescriber func(partition int32, offset int64) string

func (d offsetDescriber) at(partition int32, offset int64) string {
	if d == nil {
		return ""
	}
	return d(partition, offset)
}

func (res *deliveryResult) violations() int {
	return res.leaks + res.losses + res.gaps + res.reorders + res.duplicates
}

// partitionChecker compares one reader's records from one partition with the log.
type partitionChecker struct {
	*deliveryResult
	partition int32
	log       []kafkatest.LogRecord
	expected  []kafkatest.LogRecord // records that the reader must receive
	seen      []int                 // delivery count of each expected record
}

// check verifies one partition and adds the findings to res. Each run must contain
// consecutive visible records from its start offset, and the runs together must
// cover the log.
func (res *deliveryResult) check(partition int32, log []kafkatest.LogRecord, uncommitted bool, runs []assignmentRun) {
	c := partitionChecker{deliveryResult: res, partition: partition, log: log}
	for _, l := range log {
		if uncommitted || l.Visible() {
			c.expected = append(c.expected, l)
		}
	}
	c.seen = make([]int, len(c.expected))
	for _, run := range runs {
		c.checkRun(run)
	}
	for i, n := range c.seen {
		if n == 0 {
			c.add(&c.losses, 1, "lost", c.expected[i].Entry, "never delivered")
		}
	}
}

// add records a violation that affects n records, starting at e.
func (c *partitionChecker) add(count *int, n int, kind string, e kafkatest.Entry, format string, args ...any) {
	*count += n
	if len(c.lines) < kafkatest.MaxFindings {
		c.lines = append(c.lines, fmt.Sprintf("%s: partition %d offset %d (%v): %s; written %s",
			kind, c.partition, e.Offset, e.Stamp, fmt.Sprintf(format, args...), c.describe.at(c.partition, e.Offset)))
	}
}

func (c *partitionChecker) checkRun(run assignmentRun) {
	next, _ := kafkatest.Find(c.expected, run.start)
	last := run.start - 1
	for _, e := range run.got {
		c.delivered++
		i, found := kafkatest.Find(c.expected, e.Offset)
		switch {
		case !found || c.expected[i].Stamp != e.Stamp:
			c.add(&c.leaks, 1, "leaked", e, "delivered to %s; %s", run.member, c.inLog(e))
			continue
		case e.Offset <= last && i < next && c.seen[i] > 0:
			c.add(&c.duplicates, 1, "duplicate", e, "delivered to %s after offset %d; the assignment started at %d", run.member, last, run.start)
			continue
		case e.Offset <= last:
			c.add(&c.reorders, 1, "out of order", e, "delivered to %s after offset %d; the assignment started at %d", run.member, last, run.start)
		case i > next:
			c.add(&c.gaps, i-next, "gap", c.expected[next].Entry, "first of %d missing before offset %d, which was delivered to %s; the assignment started at %d",
				i-next, e.Offset, run.member, run.start)
		}
		c.seen[i]++
		if c.seen[i] > 1 {
			c.redeliveries++
		}
		next = i + 1
		last = e.Offset
	}
}

// inLog describes the log's content at the offset of a leaked record.
func (c *partitionChecker) inLog(e kafkatest.Entry) string {
	i, found := kafkatest.Find(c.log, e.Offset)
	if !found {
		return "the log has no record there"
	}
	if l := c.log[i]; l.Stamp == e.Stamp {
		return fmt.Sprintf("its outcome in the log is %q, producer ID %d", l.Outcome, l.ProducerID)
	}
	return fmt.Sprintf("the log has a different record there (%v)", c.log[i].Stamp)
}

// loggedRecord builds a log entry for testing the checker.
func loggedRecord(offset int64, writer, index uint16, txn uint32, outcome kafkatest.TxnOutcome) kafkatest.LogRecord {
	stamp := kafkatest.Stamp{Writer: writer, Index: index, Txn: txn}
	return kafkatest.LogRecord{Entry: kafkatest.Entry{Offset: offset, Stamp: stamp}, ProducerID: int64(writer) + 6, Outcome: outcome}
}

func TestChaosCheckerDetectsEachViolation(t *testing.T) {
	// Offsets 0, 1 and 5 are committed, 2 is aborted, 4 is non-transactional, and
	// 3 and 6 are markers.
	log := []kafkatest.LogRecord{
		loggedRecord(0, 1, 0, 1, kafkatest.Committed),
		loggedRecord(1, 1, 1, 1, kafkatest.Committed),
		loggedRecord(2, 2, 0, 1, kafkatest.Aborted),
		loggedRecord(4, 3, 0, 0, kafkatest.Plain),
		loggedRecord(5, 1, 2, 1, kafkatest.Committed),
	}
	pick := func(start int64, offsets ...int64) assignmentRun {
		run := assignmentRun{member: "m", start: start}
		for _, o := range offsets {
			e := loggedRecord(o, 9, 9, 9, kafkatest.Plain).Entry
			if i, ok := kafkatest.Find(log, o); ok {
				e = log[i].Entry
			}
			run.got = append(run.got, e)
		}
		return run
	}
	wrongStamp := pick(0, 0, 1, 4, 5)
	wrongStamp.got[1].Txn++
	tests := []struct {
		name string
		runs []assignmentRun
		want deliveryResult
	}{
		{"correct", []assignmentRun{pick(0, 0, 1, 4, 5)}, deliveryResult{delivered: 4}},
		{"aborted record", []assignmentRun{pick(0, 0, 1, 2, 4, 5)}, deliveryResult{delivered: 5, leaks: 1}},
		{"no record in the log", []assignmentRun{pick(0, 0, 1, 3, 4, 5)}, deliveryResult{delivered: 5, leaks: 1}},
		{"wrong record", []assignmentRun{wrongStamp}, deliveryResult{delivered: 4, leaks: 1, losses: 1, gaps: 1}},
		{"gap", []assignmentRun{pick(0, 0, 4, 5)}, deliveryResult{delivered: 3, losses: 1, gaps: 1}},
		{"end missing", []assignmentRun{pick(0, 0, 1)}, deliveryResult{delivered: 2, losses: 2}},
		{"duplicate", []assignmentRun{pick(0, 0, 1, 1, 4, 5)}, deliveryResult{delivered: 5, duplicates: 1}},
		{"reordered", []assignmentRun{pick(0, 0, 4, 1, 5)}, deliveryResult{delivered: 4, reorders: 1, gaps: 2}},
		{"below the start", []assignmentRun{pick(0, 0, 1), pick(4, 1, 4, 5)}, deliveryResult{delivered: 5, duplicates: 1}},
		{"redelivery from the committed offset", []assignmentRun{pick(0, 0, 1), pick(1, 1, 4, 5)}, deliveryResult{delivered: 5, redeliveries: 1}},
		{"commit beyond the delivered records", []assignmentRun{pick(0, 0), pick(3, 4, 5)}, deliveryResult{delivered: 3, losses: 1}},
		{"gap filled by another assignment", []assignmentRun{pick(0, 0, 4), pick(1, 1, 4, 5)}, deliveryResult{delivered: 5, gaps: 1, redeliveries: 1}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var got deliveryResult
			got.check(0, log, false, test.runs)
			require.Equal(t, got.violations() > 0, len(got.lines) > 0)
			got.lines = nil
			require.Equal(t, test.want, got)
		})
	}
}

// stall is the time that a reader took to reach an LSO.
type stall struct {
	took      time.Duration
	partition int32
	target    int64
	during    string
}

func (s stall) String() string {
	if s.took == 0 {
		return "none"
	}
	return fmt.Sprintf("%.1f s (partition %d, offset %d, seen %s)", s.took.Seconds(), s.partition, s.target, s.during)
}

// catchUpTarget is an LSO that a reader has not reached yet.
type catchUpTarget struct {
	target       int64 // 0 if the reader is caught up
	seen         time.Time
	during       string
	healthySince time.Time // start of the fault-free part of the wait
	reported     bool
}

// stallWatcher measures the time from observing an LSO until each reader reaches
// it.
type stallWatcher struct {
	x       *chaos
	readers []chaosReader

	mu             sync.Mutex
	waits          map[chaosReader]map[int32]*catchUpTarget
	longest        map[chaosReader]stall // including time during faults
	longestHealthy map[chaosReader]stall // excluding time before the last fault ended
}

// stallLimit is the longest time that a reader may take to reach an LSO on a
// healthy cluster.
const stallLimit = 30 * time.Second

func newStallWatcher(x *chaos, readers []chaosReader) *stallWatcher {
	w := &stallWatcher{
		x: x, readers: readers, waits: map[chaosReader]map[int32]*catchUpTarget{},
		longest: map[chaosReader]stall{}, longestHealthy: map[chaosReader]stall{},
	}
	for _, r := range readers {
		w.waits[r] = map[int32]*catchUpTarget{}
	}
	return w
}

// run samples the readers' positions until ctx is cancelled.
func (w *stallWatcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		ends := w.x.knownLSOs()
		for _, r := range w.readers {
			for p := range int32(chaosPartitions) {
				w.observe(r, p, r.next(p), ends[p])
			}
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func (w *stallWatcher) observe(r chaosReader, partition int32, next, stable int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := w.waits[r][partition]
	if at == nil {
		at = &catchUpTarget{}
		w.waits[r][partition] = at
	}
	now := time.Now()
	if at.target > 0 {
		w.recordWait(r, partition, next, now, at)
	}
	if at.target == 0 && stable > next {
		*at = catchUpTarget{target: stable, seen: now, during: w.x.faultContext()}
	}
}

// recordWait updates the longest stalls and reports a stall that exceeds
// stallLimit.
func (w *stallWatcher) recordWait(r chaosReader, partition int32, next int64, now time.Time, at *catchUpTarget) {
	if w.x.faultActive() {
		at.healthySince = time.Time{}
	} else if at.healthySince.IsZero() {
		at.healthySince = now
	}
	keepLongest(w.longest, r, stall{now.Sub(at.seen), partition, at.target, at.during})
	if !at.healthySince.IsZero() {
		healthy := now.Sub(at.healthySince)
		keepLongest(w.longestHealthy, r, stall{healthy, partition, at.target, at.during})
		if healthy > stallLimit && !at.reported {
			at.reported = true
			w.x.errorf("%s: partition %d is stalled at %d below LSO %d, readable for %v (%s)",
				r.name(), partition, next, at.target, now.Sub(at.seen), at.during)
		}
	}
	if next >= at.target {
		*at = catchUpTarget{}
	}
}

func keepLongest(of map[chaosReader]stall, r chaosReader, s stall) {
	if s.took > of[r].took {
		of[r] = s
	}
}

// fixedReader is a chaosReader whose position the test sets.
type fixedReader struct {
	chaosReader
	at int64
}

func (r *fixedReader) name() string     { return "fixed" }
func (r *fixedReader) next(int32) int64 { return r.at }

func TestChaosWatcherReportsStall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var failures []string
		x := &chaos{t: t, fail: func(format string, args ...any) { failures = append(failures, fmt.Sprintf(format, args...)) }}
		r := &fixedReader{at: 5}
		w := newStallWatcher(x, []chaosReader{r})
		observe := func() { w.observe(r, 3, r.at, 10) }
		observe()
		time.Sleep(20 * time.Second)
		r.at = 10
		observe()
		require.Empty(t, failures)
		require.Equal(t, stall{20 * time.Second, 3, 10, "before the first fault"}, w.longest[r])

		r.at = 9
		x.faults = []faultRecord{{fault: fault{kind: killLeader}, ongoing: true}}
		observe()
		time.Sleep(time.Minute)
		observe()
		require.Empty(t, failures, "stalls during a fault are allowed")
		x.faults[0].ongoing = false
		for range 32 {
			observe()
			time.Sleep(time.Second)
		}
		require.Len(t, failures, 1)
		require.Contains(t, failures[0], "fixed: partition 3 is stalled at 9 below LSO 10")
		require.Contains(t, failures[0], killLeader)
		require.Equal(t, 31*time.Second, w.longestHealthy[r].took)
	})
}
