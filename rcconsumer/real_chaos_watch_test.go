package rcconsumer_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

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
	synctest.Test(t, func(t *testing.T) {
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
