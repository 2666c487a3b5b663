package consume

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/txns"
)

// reinspectAfter is the time between inspections of a partition that stays blocked.
const reinspectAfter = time.Minute

// blockedReporter names the transactions that hold back a read.
type blockedReporter struct {
	app       *cli.App
	inspector txns.Inspector
	reported  map[txns.TopicPartition]txns.Finding
}

// newBlockedReporter returns nil if there is nothing to report. A nil reporter
// does nothing.
func newBlockedReporter(a *cli.App, client *kgo.Client, spec readSpec) *blockedReporter {
	if a.Quiet || spec.uncommitted {
		return nil
	}
	return &blockedReporter{app: a, inspector: txns.Inspector{Client: client, RequestTimeout: a.Config.RequestTimeout}, reported: make(map[txns.TopicPartition]txns.Finding)}
}

// watch reports stalled partitions until stop is called. It runs beside the polls,
// because an inspection can take seconds.
func (b *blockedReporter) watch(ctx context.Context, src source) (stop func()) {
	if b == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		inspected := make(map[txns.TopicPartition]time.Time)
		for contexts.Sleep(ctx, time.Second) {
			var scope []txns.TopicPartition
			for _, l := range src.Lag() {
				tp := txns.TopicPartition{Topic: l.Topic, Partition: l.Partition}
				due := inspected[tp].Before(l.StableSince) || time.Since(inspected[tp]) >= reinspectAfter
				if due && l.HeldBack() > 0 && l.CaughtUp() && time.Since(l.StableSince) >= stallAfter {
					scope = append(scope, tp)
					inspected[tp] = time.Now()
				}
			}
			b.report(ctx, scope)
		}
	})
	return func() { cancel(); wg.Wait() }
}

// reportEnd reports the ranges that ended at an LSO below the high watermark.
func (b *blockedReporter) reportEnd(ctx context.Context, ranges []offsetRange) {
	if b == nil {
		return
	}
	var scope []txns.TopicPartition
	for _, rng := range ranges {
		if rng.lastStable <= rng.until && rng.until < rng.highWatermark {
			scope = append(scope, txns.TopicPartition{Topic: rng.topic, Partition: rng.partition})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(b.inspector.Client))
	defer cancel()
	b.report(ctx, scope)
}

// report prints the findings that changed since the last report.
func (b *blockedReporter) report(ctx context.Context, scope []txns.TopicPartition) {
	if len(scope) == 0 {
		return
	}
	found, err := b.inspector.Blocked(ctx, scope)
	if ctx.Err() == context.Canceled {
		return
	}
	if err != nil && len(found) == 0 {
		b.app.Infof("cannot identify the open transactions: %v", err)
	}
	changed := 0
	for _, f := range found {
		if last := b.reported[f.TopicPartition]; last.Verdict == f.Verdict && last.LastStableOffset == f.LastStableOffset {
			continue
		}
		b.reported[f.TopicPartition] = f
		changed++
		if changed <= maxSummaryLines {
			b.app.Infof("%s", f.Line(b.app.ConnectionFlags()...))
		}
	}
	if changed > maxSummaryLines {
		b.app.Infof("%s; rcc txn blocked lists them", cli.Plural(int64(changed-maxSummaryLines), "more blocked partition"))
	}
}
