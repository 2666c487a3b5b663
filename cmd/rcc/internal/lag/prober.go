package lag

import (
	"context"
	"fmt"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
)

// lookupsPerCollection limits the requests to a broker, apart from the one at first sight. It dates one
// commit per partition that is hours behind. That must not wait, because one low age ends an alert.
const lookupsPerCollection = 8

// prober fills the time indexes during one collection. A failure only leaves the ages lower.
type prober struct {
	leaders *leader.Client
	now     time.Time
	// failed has the partitions that get no further request, because each would fail as slowly.
	failed map[*logMemory]bool
	// err is nil if failed is empty. Otherwise it is the failure whose text sorts first, so that it
	// stays the same while the problem does.
	err error
}

// probe is the next lookup in a partition.
type probe struct {
	partition *leader.Partition
	query     int64
	ratio     float64 // as of [timeIndex.nextQuery]
}

// lookUp sends at most n requests to each leader. Each serves a partition's position whose age is the
// least certain.
func (pr *prober) lookUp(ctx context.Context, positions []position, n int) {
	for range n {
		probes := map[*logMemory]probe{}
		for _, pos := range positions {
			if pos.tail == nil || pos.tail.decided() || !pos.predatesHistory() || pr.failed[pos.log] {
				continue
			}
			query, ratio, ok := pos.log.times.nextQuery(pos.offset(), pos.log.history.begins(), pr.now)
			if ok && ratio > probes[pos.log].ratio {
				probes[pos.log] = probe{pos.partition, query, ratio}
			}
		}
		if len(probes) == 0 {
			return
		}
		pr.send(ctx, probes)
	}
}

// send sends one request to each leader, and adds the results to the indexes.
func (pr *prober) send(ctx context.Context, probes map[*logMemory]probe) {
	queries := make(map[*leader.Partition]int64, len(probes))
	for log, p := range probes {
		p.partition = new(*p.partition) // a failure must not fail the rows
		probes[log] = p
		queries[p.partition] = p.query
	}
	results := pr.leaders.LookUpTimes(ctx, queries)
	for log, p := range probes {
		if result, ok := results[p.partition]; ok {
			log.times.add(p.query, result, p.partition.HW)
		} else {
			pr.fail(log, p.partition)
		}
	}
}

func (pr *prober) fail(log *logMemory, p *leader.Partition) {
	if pr.failed == nil {
		pr.failed = map[*logMemory]bool{}
	}
	pr.failed[log] = true
	err := fmt.Errorf("%s: %w", p, p.Err)
	if pr.err == nil || err.Error() < pr.err.Error() {
		pr.err = err
	}
}
