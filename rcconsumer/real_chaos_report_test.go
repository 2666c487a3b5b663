package rcconsumer_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/internal/kafkatest"
)

// loadSummary formats the producer section of the report.
func (x *chaos) loadSummary(a *kafkatest.Account) string {
	return fmt.Sprintf(`Apache Kafka %s, %d brokers, %d partitions, seed %d, %v
  written     %d records, %d of them non-transactional, and %d markers
  ended       %d transactions committed, %d aborted; %d with an unknown outcome, of which %d committed; %d producers replaced
  log check   %d mismatches, %d acknowledged records lost, %d torn transactions`,
		x.local().Version(), chaosNodes, chaosPartitions, x.seed, time.Since(x.began).Truncate(time.Second),
		a.Records, a.Plain, a.Markers, a.Committed, a.Aborted, a.Unknown, a.UnknownCommitted, x.load.Replaced(),
		a.Contradictions, a.LostAcknowledged, a.Torn)
}

func (x *chaos) faultCounts() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	counts := map[string]int{}
	for _, f := range x.faults {
		counts[f.kind]++
	}
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		kinds = append(kinds, fmt.Sprintf("%d %s", counts[kind], kind))
	}
	return fmt.Sprintf("  faults      %d: %s", len(x.faults), strings.Join(kinds, ", "))
}

// readerSummary formats one reader's section of the report.
func (x *chaos) readerSummary(r chaosReader, v *deliveryResult) string {
	x.watcher.mu.Lock()
	defer x.watcher.mu.Unlock()
	again := ""
	if v.redeliveries > 0 {
		again = fmt.Sprintf(", %d redelivered from a committed offset", v.redeliveries)
	}
	return fmt.Sprintf(`  %s: %d records delivered, %d dropped%s
    %d leaks, %d losses, %d gaps, %d out of order, %d duplicates
    longest stall %v; on a healthy cluster %v`,
		r.name(), v.delivered, r.dropped(), again, v.leaks, v.losses, v.gaps, v.reorders, v.duplicates,
		x.watcher.longest[r], x.watcher.longestHealthy[r])
}

// logSlowReaders prints the logs of the slowest readers if catching up took 2 s
// or more.
func (x *chaos) logSlowReaders(took time.Duration, last map[chaosReader]string) {
	if took < 2*time.Second {
		return
	}
	for r, where := range last {
		x.t.Logf("%v, caught up %.1f s after all replicas were in sync; %srecent log:\n%s", time.Now().Format(time.TimeOnly), took.Seconds(), where, r.recentLog())
	}
}

// maxProblems limits the number of failures that errorf prints.
const maxProblems = 50

// errorf reports a failure with the current fault and the seed. The run
// continues.
func (x *chaos) errorf(format string, args ...any) {
	during := x.faultContext()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.problems++; x.problems <= maxProblems {
		x.fail("%s (%s, seed %d)", fmt.Sprintf(format, args...), during, x.seed)
	}
}

// faultContext describes the current or most recent fault.
func (x *chaos) faultContext() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	n := len(x.faults)
	if n == 0 {
		return "before the first fault"
	}
	when := "after"
	if x.faults[n-1].ongoing {
		when = "during"
	}
	return fmt.Sprintf("%s #%d %s", when, n, x.faults[n-1].kind)
}

func (x *chaos) faultActive() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	n := len(x.faults)
	return n > 0 && x.faults[n-1].ongoing
}

// faultAt describes the last fault that started before the LSO passed offset.
func (x *chaos) faultAt(partition int32, offset int64) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := len(x.faults) - 1; i >= 0; i-- {
		if x.faults[i].lsos[partition] <= offset {
			return fmt.Sprintf("after the start of #%d %s", i+1, x.faults[i].kind)
		}
	}
	return "before the first fault"
}

// listLSOs requests the LSO of each partition. It omits partitions whose leader
// does not respond.
func (x *chaos) listLSOs(ctx context.Context) map[int32]int64 {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	listed, _ := x.admin.ListCommittedOffsets(ctx, x.topic) // partial results are valid despite an error
	ends := map[int32]int64{}
	for p := range int32(chaosPartitions) {
		if o, ok := listed.Lookup(x.topic, p); ok && o.Err == nil {
			ends[p] = o.Offset
		}
	}
	return ends
}

// trackLSOs refreshes x.lsos until ctx is cancelled. An unresponsive broker
// delays a refresh by at most 2 s.
func (x *chaos) trackLSOs(ctx context.Context) {
	for ctx.Err() == nil {
		ends := x.listLSOs(ctx)
		x.mu.Lock()
		maps.Copy(x.lsos, ends)
		x.mu.Unlock()
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func (x *chaos) knownLSOs() map[int32]int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.lsos)
}

// reached reports whether the LSO of every partition is at least offset.
func (x *chaos) reached(offset int64) bool {
	ends := x.knownLSOs()
	for p := range int32(chaosPartitions) {
		if ends[p] < offset {
			return false
		}
	}
	return true
}

// waitFor is like kafkatest.Wait, with a custom timeout.
func (x *chaos) waitFor(desc string, limit time.Duration, condition func(context.Context) (state string, ok bool)) {
	x.t.Helper()
	ctx, cancel := context.WithTimeout(x.t.Context(), limit)
	defer cancel()
	for {
		state, ok := condition(ctx)
		if ok {
			return
		}
		select {
		case <-ctx.Done():
			x.t.Fatalf("timed out after %v waiting for %s: %s (%s, seed %d)", limit, desc, state, x.faultContext(), x.seed)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
