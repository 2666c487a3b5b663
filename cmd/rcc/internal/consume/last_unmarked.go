package consume

import (
	"context"
	"time"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/txns"
)

// This file gives --last the outcomes that the consumer has for transactions without a marker.

// entryFor returns the entry that covers a batch, or nil.
func (f *lastFinder) entryFor(p *leader.Partition, b batchdecode.Batch) *stated.Outcome {
	for i, o := range f.spec.stated {
		if o.Topic == p.Topic && o.Partition == p.Index && o.Covers(b.ProducerID(), b.BaseOffset(), b.LastOffset()) {
			return &f.spec.stated[i]
		}
	}
	return nil
}

// lookupTimeout is as long as the consumer waits before a hold.
const lookupTimeout = 30 * time.Second

// outcomeFinder returns txnOutcomes.find. The process keeps each result, so the consumer does not read the history again.
func (f *lastFinder) outcomeFinder(ctx context.Context, p *leader.Partition) func(offsetRun) (committed, found bool) {
	if f.spec.markerMode == trustAbortedList {
		return nil
	}
	results := make(map[txns.Unmarked]txns.Result)
	return func(run offsetRun) (committed, found bool) {
		u := txns.Unmarked{TopicPartition: txns.TopicPartition{Topic: p.Topic, Partition: p.Index}, ProducerID: run.producer, ProducerEpoch: run.epoch}
		result, known := results[u]
		if !known {
			ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
			defer cancel()
			var err error
			inspector := txns.Inspector{Client: f.leaders.Kgo, RequestTimeout: f.app.Config.RequestTimeout}
			if result, err = inspector.Outcome(ctx, u, run.first); err != nil {
				result.Doubt = txns.Doubt(err.Error()) // the consumer tries again, and reports that
			}
			results[u] = result
		}
		return result.Committed, result.Doubt == ""
	}
}
