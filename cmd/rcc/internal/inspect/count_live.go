package inspect

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/segment"
)

// countLive adds every partition that can be read, and returns the gravest failure.
func (r *countReport) countLive(ctx context.Context, t *target, client *kgo.Client) error {
	lt, err := t.openTopic(ctx, client)
	if err != nil {
		return err
	}
	// unmarked counts the records without a marker in transactions that began below the
	// LSO, which the broker therefore regards as ended.
	unmarked := map[*leader.Partition]*int64{}
	plan := func(l *live) (scanSpec, error) {
		records := new(int64)
		unmarked[l.at] = records
		return scanSpec{needed: l.sampled.hw, visitor: segment.Visitor{Transaction: func(t *segment.Transaction) error {
			if t.Outcome == segment.Undecided && max(t.FirstOffset, l.sampled.start) < l.sampled.lso {
				*records += t.Records
			}
			return nil
		}}}, nil
	}
	var failed cli.Failures
	for i, result := range lt.scanAll(ctx, plan) {
		p := lt.partitions[i]
		if result.err == nil && *unmarked[p] > 0 { // a broker reads its HW and LSO one after the other
			lt.resample(ctx, p)
			result = lt.finishScan(ctx, p, lt.scanAlone(ctx, p, plan), plan)
		}
		if result.err != nil {
			failed.Add(fmt.Errorf("%s: %w", p, result.err))
			continue
		}
		if n := *unmarked[p]; n > 0 {
			t.app.Warnf("%s: a transaction below the LSO has no marker; its outcome is unknown", p)
			result.summary.Open -= n
			result.summary.Unknown += n
			t.problems.Undecided = true
		}
		r.add(origin{topic: p.Topic, partition: p.Index}, result.summary)
	}
	return failed.Err()
}
