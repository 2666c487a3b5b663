package recipes

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// Ledger is the service's state of one partition.
type Ledger interface {
	Post(context.Context, *kgo.Record) error
}

type partition struct {
	topic string
	id    int32
}

// WithLedgers configures a worker that keeps one Ledger for each of its partitions.
func WithLedgers(newLedger func() Ledger) (rcworker.Config, []kgo.Opt) {
	var ledgers sync.Map
	forEach := func(do func(partition)) func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
		return func(_ context.Context, _ *rcconsumer.Consumer, partitions map[string][]int32) {
			for topic, ids := range partitions {
				for _, id := range ids {
					do(partition{topic, id})
				}
			}
		}
	}
	add := forEach(func(p partition) { ledgers.Store(p, newLedger()) })
	drop := forEach(func(p partition) { ledgers.Delete(p) })
	handle := func(ctx context.Context, r *kgo.Record) error {
		ledger, _ := ledgers.Load(partition{r.Topic, r.Partition})
		if ctx.Err() != nil { // it ends before drop runs
			return ctx.Err()
		}
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return ledger.(Ledger).Post(ctx, r)
	}
	return rcworker.Config{Handle: handle, Concurrency: 64, Order: rcworker.ByPartition, Retries: math.MaxInt},
		[]kgo.Opt{rcconsumer.OnPartitionsAssigned(add), rcconsumer.OnPartitionsRevoked(drop), rcconsumer.OnPartitionsLost(drop)}
}
