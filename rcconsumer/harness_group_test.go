package rcconsumer_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// inGroup returns the options to consume [topic] in the test group, followed by
// opts.
func inGroup(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic)}, opts...)
}

// balancerOpts maps each partition assignment strategy to its options.
var balancerOpts = map[string][]kgo.Opt{
	"range":       {kgo.Balancers(kgo.RangeBalancer())},
	"round-robin": {kgo.Balancers(kgo.RoundRobinBalancer())},
	"sticky":      {kgo.Balancers(kgo.StickyBalancer())},
	"cooperative": {kgo.Balancers(kgo.CooperativeStickyBalancer())},
	"KIP-848":     {kgo.ServerSideBalancer()},
}

// forEachBalancer runs test for the named entries of balancerOpts, or for all
// entries if names is empty.
func forEachBalancer(t *testing.T, partitions int32, test func(*testing.T, *testEnv, []kgo.Opt), names ...string) {
	t.Helper()
	t.Parallel()
	for name, opts := range balancerOpts {
		if len(names) > 0 && !slices.Contains(names, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, partitions, func(t *testing.T, env *testEnv) { test(t, env, opts) })
		})
	}
}

// forEachBalancerWithCommits is like forEachBalancer, for members that may
// commit during a rebalance. The cooperative case uses the real clock, because
// kgo blocks commits on a mutex during a cooperative join, which stops a
// synctest clock.
func forEachBalancerWithCommits(t *testing.T, partitions int32, test func(*testing.T, *testEnv, []kgo.Opt)) {
	t.Helper()
	forEachBalancer(t, partitions, test, "range", "round-robin", "sticky", "KIP-848")
	t.Run("cooperative", func(t *testing.T) {
		t.Parallel()
		env := newTestEnv(t, 1, partitions, func() {})
		env.speedup = 10
		test(t, env, append(balancerOpts["cooperative"], kgo.HeartbeatInterval(100*time.Millisecond), kgo.AutoCommitInterval(500*time.Millisecond)))
	})
}

// joinedConsumer returns a consumer that has joined the test group and buffered
// the available records.
func (env *testEnv) joinedConsumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	env.t.Helper()
	c := env.consumer(append(inGroup(kgo.AutoCommitInterval(commitInterval), kgo.FetchMaxWait(100*time.Millisecond)), opts...)...)
	time.Sleep(5*commitInterval + settleTime)
	return c
}

// waitForBalance waits until each of n partitions has exactly one owner and
// every member owns at least one.
func waitForBalance(t *testing.T, n int, members ...*rcconsumer.Consumer) {
	t.Helper()
	eventually(t, "a balanced assignment", func() bool {
		seen := make(map[string]bool)
		for _, m := range members {
			own := assignment(m)
			for _, p := range own {
				if seen[p] {
					return false
				}
				seen[p] = true
			}
			if len(own) == 0 {
				return false
			}
		}
		return len(seen) == n
	})
}

func adjustOffsets(fn func(map[string]map[int32]kgo.Offset)) kgo.Opt {
	return kgo.AdjustFetchOffsetsFn(func(_ context.Context, all map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		fn(all)
		return all, nil
	})
}

// failOffsetFetch fails the next count OffsetFetch requests for the given
// partitions of [topic]. A count of -1 fails all of them.
func (env *testEnv) failOffsetFetch(err *kerr.Error, count int, partitions ...int32) {
	env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: topic, Partitions: partitions, Err: err, Count: count})
}
