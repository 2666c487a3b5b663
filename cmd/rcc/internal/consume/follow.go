package consume

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer"
)

// followInterval is the time between two Metadata requests for added partitions, unless metadata.max.age.ms is lower.
const followInterval = 30 * time.Second

// follower adds the new partitions of whole topics to a read that has neither a group nor an end. Such a partition has
// no record from before the read, so it begins at its log start, whatever --from or --last says. A nil follower
// does nothing.
type follower struct {
	app      *cli.App
	leaders  *leader.Client
	consumer *rcconsumer.Consumer
	verdicts *wrongVerdicts

	mu    sync.Mutex
	added []offsetRange // the consumer has them, but the reader not yet
}

// watch follows the topics until stop is called. It runs beside the polls, because a request can take seconds.
// The ranges must be those of all selected partitions.
func (f *follower) watch(ctx context.Context, spec readSpec, ranges []offsetRange) (stop func()) {
	if f == nil {
		return func() {}
	}
	whole := slices.DeleteFunc(slices.Clone(spec.topics), func(topic string) bool { return len(spec.partitions[topic]) > 0 })
	counts := make(map[string]int32)
	for _, rng := range ranges {
		counts[rng.topic]++
	}
	maxAge := kgovalue.MetadataMaxAge.Of(f.consumer)

	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for contexts.Sleep(ctx, min(maxAge, followInterval)) {
			// A topic that fails has no partitions here. The consumer reports its failure, and the next request retries it.
			for name, topic := range f.leaders.Describe(ctx, whole...) {
				for ; int(counts[name]) < len(topic.Partitions); counts[name]++ {
					f.add(offsetRange{topic: name, partition: counts[name], until: noEnd})
				}
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// add leaves the log start offset to the consumer, which waits for each partition's leader on its own.
func (f *follower) add(rng offsetRange) {
	f.app.Infof("added: %s from its log start", rng.name())
	f.verdicts.begin(rng)
	f.mu.Lock()
	f.added = append(f.added, rng) // first, or the reader could get records of a partition that it does not know
	f.mu.Unlock()
	f.consumer.AddConsumePartitions(map[string]map[int32]kgo.Offset{rng.topic: {rng.partition: kgo.NewOffset().AtStart()}})
}

// takeAdded must be called between a poll and the printing of its records.
func (f *follower) takeAdded() []offsetRange {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	added := f.added
	f.added = nil
	return added
}
