package programs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// summary describes the cluster, the broker restarts and the produced load.
func (x *swapTest) summary(a *kafkatest.Comparison, ran time.Duration) string {
	version := "kfake"
	if local := x.cluster.Local(); local != nil {
		version = fmt.Sprintf("Apache Kafka %s, %d brokers", local.Version(), len(local.Nodes()))
	}
	return fmt.Sprintf(`%s, %d partitions, seed %d, %v under load, %d clean broker restarts
  written  %d records (%d non-transactional), %d markers; %d transactions committed, %d aborted; %d commits unconfirmed (%d succeeded); %d producers replaced`,
		version, servicePartitions, x.seed, ran.Truncate(time.Second), x.restarts,
		a.Records, a.Plain, a.Markers, a.Committed, a.Aborted, a.Unknown, a.UnknownCommitted, x.load.Replaced())
}

// report summarizes the results of one variant.
func (g *serviceGroup) report(v *verification, lag int64, ledger *kafkatest.Ledger) string {
	var events []string
	for _, message := range slices.Sorted(maps.Keys(g.events)) {
		events = append(events, fmt.Sprintf("%d %q", g.events[message], message))
	}
	return fmt.Sprintf(`  %-6s %d processes, %d sessions, %d lines, %d redelivered; final lag %d
    %d not committed, %d altered, %d lost, %d misplaced, %d duplicated
    latency from commit to output: %v
    %d partition pauses; logged: %s`,
		g.variant, len(g.started), len(g.log.starts), v.records, v.redelivered, lag,
		v.uncommitted, v.altered, v.lost, v.misplaced, v.duplicated, g.latencies(ledger), g.pauses, strings.Join(events, ", "))
}

// latencies holds, for each record, the time from the producer's acknowledged
// commit or non-transactional write to the first output line.
type latencies struct {
	all     []time.Duration // sorted
	longest outputLine
}

func (g *serviceGroup) latencies(ledger *kafkatest.Ledger) latencies {
	first := map[int32]map[int64]outputLine{}
	for _, lines := range g.log.lines {
		for _, l := range lines {
			if first[l.Partition] == nil {
				first[l.Partition] = map[int64]outputLine{}
			}
			if before, seen := first[l.Partition][l.Offset]; !seen || l.At.Before(before.At) {
				first[l.Partition][l.Offset] = l
			}
		}
	}
	var w latencies
	longest := time.Duration(-1)
	for p, lines := range first {
		for offset, since := range ledger.Confirmed(p) {
			took := max(0, lines[offset].At.Sub(since)) // the acknowledgement can arrive after the output
			w.all = append(w.all, took)
			if took > longest {
				longest = took
				w.longest = lines[offset]
			}
		}
	}
	slices.SortFunc(w.all, cmp.Compare[time.Duration])
	return w
}

func (w latencies) String() string {
	n := len(w.all)
	if n == 0 {
		return "no samples"
	}
	at := func(share int) time.Duration { return w.all[(n-1)*share/1000].Round(time.Millisecond) }
	return fmt.Sprintf("p50 %v, p99 %v, p99.9 %v, max %v (partition %d, offset %d, at %s)",
		at(500), at(990), at(999), w.all[n-1].Round(time.Millisecond), w.longest.Partition, w.longest.Offset, w.longest.At.Format(time.TimeOnly))
}
