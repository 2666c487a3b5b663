package rctest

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

// InGroup returns the options to consume [Topic] in the test group, followed by
// opts. The result has no spare capacity, so parallel tests can each append to it.
func InGroup(opts ...kgo.Opt) []kgo.Opt {
	return slices.Clip(append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics(Topic)}, opts...))
}

// BalancerOpts maps each partition assignment strategy to its options.
var BalancerOpts = map[string][]kgo.Opt{
	"range":       {kgo.Balancers(kgo.RangeBalancer())},
	"round-robin": {kgo.Balancers(kgo.RoundRobinBalancer())},
	"sticky":      {kgo.Balancers(kgo.StickyBalancer())},
	"cooperative": {kgo.Balancers(kgo.CooperativeStickyBalancer())},
	"KIP-848":     {kgo.ServerSideBalancer()},
}

// ForEachBalancer runs test for the named entries of BalancerOpts, or for all
// entries if names is empty.
func ForEachBalancer(t *testing.T, partitions int32, test func(*testing.T, *Env, []kgo.Opt), names ...string) {
	t.Helper()
	t.Parallel()
	for name, opts := range BalancerOpts {
		if len(names) > 0 && !slices.Contains(names, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			WithEnv(t, 1, partitions, func(t *testing.T, env *Env) { test(t, env, opts) })
		})
	}
}

// ForEachBalancerWithCommits is like ForEachBalancer, for members that may
// commit during a rebalance. The cooperative case uses the real clock, because
// kgo blocks commits on a mutex during a cooperative join, which stops a
// synctest clock.
func ForEachBalancerWithCommits(t *testing.T, partitions int32, test func(*testing.T, *Env, []kgo.Opt)) {
	t.Helper()
	ForEachBalancer(t, partitions, test, "range", "round-robin", "sticky", "KIP-848")
	t.Run("cooperative", func(t *testing.T) {
		t.Parallel()
		env := NewEnv(t, 1, partitions, func() {})
		env.Speedup = 10
		test(t, env, append(BalancerOpts["cooperative"], kgo.HeartbeatInterval(100*time.Millisecond), kgo.AutoCommitInterval(500*time.Millisecond)))
	})
}

// JoinedConsumer returns a consumer that has joined the test group and buffered
// the available records.
func (env *Env) JoinedConsumer(opts ...kgo.Opt) *rcconsumer.Consumer {
	env.T.Helper()
	c := env.Consumer(append(InGroup(kgo.AutoCommitInterval(CommitInterval), kgo.FetchMaxWait(100*time.Millisecond)), opts...)...)
	time.Sleep(5*CommitInterval + SettleTime)
	return c
}

// WaitForBalance waits until each of n partitions has exactly one owner and
// every member owns at least one.
func WaitForBalance(t *testing.T, n int, members ...*rcconsumer.Consumer) {
	t.Helper()
	Eventually(t, "a balanced assignment", func() bool {
		seen := make(map[string]bool)
		for _, m := range members {
			own := Assignment(m)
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

// AdjustOffsets returns an option that lets fn change the offsets that a group has fetched.
func AdjustOffsets(fn func(map[string]map[int32]kgo.Offset)) kgo.Opt {
	return kgo.AdjustFetchOffsetsFn(func(_ context.Context, all map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		fn(all)
		return all, nil
	})
}

// FailOffsetFetch fails the next count OffsetFetch requests for the given
// partitions of [Topic]. A count of -1 fails all of them.
func (env *Env) FailOffsetFetch(err *kerr.Error, count int, partitions ...int32) {
	env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: Topic, Partitions: partitions, Err: err, Count: count})
}
