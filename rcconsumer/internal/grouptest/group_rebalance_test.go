package grouptest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// commitPolled commits the polled records, like a poll loop with manual commits.
func commitPolled(m *rctest.Member, _ kgo.Fetches) { _ = m.CommitUncommittedOffsets(m.T.Context()) }

// requireNoDuplicates requires that no record was consumed twice. This holds for
// members that commit before they allow a rebalance.
func requireNoDuplicates(t *testing.T, members ...*rctest.Member) {
	t.Helper()
	seen := make(map[string]bool)
	for i, m := range members {
		for _, r := range m.Consumed() {
			at := fmt.Sprintf("%s@%d", r.Key, r.Offset)
			require.False(t, seen[at], "member %d read %s again", i, at)
			seen[at] = true
		}
	}
}

func TestRebalancesDeliverEachRecordOnce(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancerWithCommits(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		opts = append(opts, kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())
		a := env.Join(commitPolled, opts...)
		env.ProduceNumbers(4, 1, 40)
		rctest.RequireConsumed(t, rctest.Numbers(1, 40), a)
		b := env.Join(commitPolled, opts...)
		rctest.WaitForBalance(t, 4, a.Consumer, b.Consumer)
		env.ProduceNumbers(4, 41, 60)
		c := env.Join(commitPolled, opts...)
		env.ProduceNumbers(4, 61, 80)
		rctest.RequireConsumed(t, rctest.Numbers(1, 80), a, b, c)
		rctest.WaitForBalance(t, 4, a.Consumer, b.Consumer, c.Consumer)
		a.Leave()
		env.ProduceNumbers(4, 81, 100)
		rctest.RequireConsumed(t, rctest.Numbers(1, 100), a, b, c)
		rctest.WaitForBalance(t, 4, b.Consumer, c.Consumer)
		b.Leave()
		env.ProduceNumbers(4, 101, 110)
		rctest.RequireConsumed(t, rctest.Numbers(1, 110), a, b, c)
		requireNoDuplicates(t, a, b, c)
		for p := range int32(4) {
			rctest.Eventually(t, "the commits", func() bool { return env.Committed(p) == env.PartitionInfo(rctest.Topic, p).HighWatermark })
		}
		for _, m := range []*rctest.Member{a, b, c} {
			require.Empty(t, m.PollErrors())
		}
	})
}

// With auto-commit and without BlockRebalanceOnPoll, a crash still loses no
// records.
func TestMemberCrashRedeliversOnlyUncommittedRecords(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancer(t, 3, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		opts = append(opts, kgo.SessionTimeout(6*time.Second), kgo.RebalanceTimeout(3*time.Second))
		env.SetGroupConfigs("g", map[string]string{"consumer.session.timeout.ms": "6000"})
		link := env.NewLink()
		a := env.Join(nil, append(opts, link.Option(), kgo.RetryTimeout(time.Second))...)
		env.ProduceNumbers(3, 1, 30)
		rctest.RequireConsumed(t, rctest.Numbers(1, 30), a)
		time.Sleep(11 * time.Second) // two auto-commits
		at := make(map[string]int64)
		for p := range int32(3) {
			at[fmt.Sprintf("%s/%d", rctest.Topic, p)] = env.Committed(p)
			require.Equal(t, env.PartitionInfo(rctest.Topic, p).HighWatermark, env.Committed(p))
		}
		env.ProduceNumbers(3, 31, 45)
		rctest.RequireConsumed(t, rctest.Numbers(1, 45), a)
		link.Disconnect()
		a.StopPolling()
		b := env.Join(nil, opts...)
		rctest.RequireConsumed(t, rctest.Numbers(31, 45), b)
		for _, r := range b.Consumed() {
			require.GreaterOrEqual(t, r.Offset, at[r.Key])
		}
	}, "range", "sticky", "KIP-848")
}

func TestRegexGroupConsumesNewTopic(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t.*"), kgo.ConsumeExcludeTopics("^t-no"), kgo.MetadataMaxAge(2*time.Second))
		a, b := env.Join(nil, opts...), env.Join(nil, opts...)
		env.Produce(rctest.Topic, 0, "1")
		rctest.RequireConsumed(t, []string{"1"}, a, b)
		require.NoError(t, env.CreateTopic("t-later", 2, nil))
		require.NoError(t, env.CreateTopic("t-no", 1, nil))
		env.Produce("t-no", 0, "never")
		env.BeginTxn("t-later", 0, "2")(true)
		env.Produce("t-later", 1, "3")
		rctest.RequireConsumed(t, rctest.Numbers(1, 3), a, b)
		rctest.WaitForBalance(t, 3, a.Consumer, b.Consumer)
	})
}

// Source: KIP-345.
func TestStaticMemberRejoinsWithoutRebalance(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancer(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var log rctest.CallbackLog
		other := env.Join(nil, append(append(opts, log.Options()...), kgo.InstanceID("stays"))...)
		rctest.WaitForBalance(t, 4, other.Consumer)
		restartOpts := append(opts, kgo.InstanceID("returns")) // joins only once, so its metadata is the same after the restart
		before := env.Join(nil, restartOpts...)
		rctest.WaitForBalance(t, 4, other.Consumer, before.Consumer)
		env.ProduceNumbers(4, 1, 20)
		rctest.RequireConsumed(t, rctest.Numbers(1, 20), other, before)
		own := rctest.Assignment(before.Consumer)
		time.Sleep(11 * time.Second) // wait for auto-commit
		calls := len(log.All())
		before.Leave()
		after := env.Join(nil, restartOpts...)
		rctest.Eventually(t, "the static member to rejoin", func() bool { return len(rctest.Assignment(after.Consumer)) > 0 })
		require.Equal(t, own, rctest.Assignment(after.Consumer))
		env.ProduceNumbers(4, 21, 40)
		rctest.RequireConsumed(t, rctest.Numbers(1, 40), other, before, after)
		requireNoDuplicates(t, other, before, after)
		require.Len(t, log.All(), calls)
	})
}

// ownershipTracker tracks the owner of each partition from its assignment to the
// end of its revocation.
type ownershipTracker struct {
	mu         sync.Mutex
	owners     map[string]string
	violations []string
}

func (o *ownershipTracker) options(name string) []kgo.Opt {
	return []kgo.Opt{
		rcconsumer.OnPartitionsAssigned(o.callback(name, true)),
		rcconsumer.OnPartitionsRevoked(o.callback(name, false)),
	}
}

func (o *ownershipTracker) callback(name string, assigned bool) func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
	return func(ctx context.Context, c *rcconsumer.Consumer, ids map[string][]int32) {
		if !assigned {
			_ = c.CommitUncommittedOffsets(ctx)
			time.Sleep(50 * time.Millisecond)
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		for topic, ps := range ids {
			for _, p := range ps {
				k := fmt.Sprintf("%s/%d", topic, p)
				switch owner := o.owners[k]; {
				case assigned && owner != "":
					o.violations = append(o.violations, fmt.Sprintf("%s was assigned %s, which %s still owns", name, k, owner))
				case assigned:
					o.owners[k] = name
				case owner == name:
					delete(o.owners, k)
				}
			}
		}
	}
}

func TestPartitionHasOneOwnerAtATime(t *testing.T) {
	seed := testseed.Add(t, 7)
	rctest.ForEachBalancerWithCommits(t, 5, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		tracker := &ownershipTracker{owners: make(map[string]string)}
		opts = append(opts, kgo.DisableAutoCommit())
		rng := rand.New(rand.NewPCG(seed, 7))
		work := func(m *rctest.Member, fs kgo.Fetches) {
			fs.EachRecord(func(r *kgo.Record) {
				// With kgo.BlockRebalanceOnPoll, the member still owns every polled
				// partition.
				tracker.mu.Lock()
				defer tracker.mu.Unlock()
				if k := fmt.Sprintf("%s/%d", r.Topic, r.Partition); tracker.owners[k] != m.Name {
					tracker.violations = append(tracker.violations, fmt.Sprintf("%s consumed %s, which %q owns", m.Name, k, tracker.owners[k]))
				}
			})
		}
		var all, active []*rctest.Member
		join := func(i int) {
			name := fmt.Sprint("m", i)
			m := env.JoinAs(name, work, append(append(opts, kgo.BlockRebalanceOnPoll()), tracker.options(name)...)...)
			all = append(all, m)
			active = append(active, m)
		}
		join(0)
		for i := 1; i <= 8; i++ {
			if len(active) > 1 && rng.IntN(2) == 0 {
				k := rng.IntN(len(active))
				active[k].Leave()
				active = append(active[:k], active[k+1:]...)
			} else {
				join(i)
			}
			env.ProduceNumbers(5, 5*i-4, 5*i)
			env.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
		}
		rctest.RequireConsumed(t, rctest.Numbers(1, 40), all...)
		tracker.mu.Lock()
		defer tracker.mu.Unlock()
		require.Empty(t, tracker.violations)
	})
}

// memberCalls returns a call of each method that is safe to use at any time.
func memberCalls(ctx context.Context, c *rcconsumer.Consumer) []func() {
	at := map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: -1, Offset: 1}, 9: {Offset: 1}}}
	ids := map[string][]int32{rctest.Topic: {0, 1}}
	ignore := func(*rcconsumer.Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {}
	var mu sync.Mutex
	var last []*kgo.Record
	keep := func(fs kgo.Fetches) {
		mu.Lock()
		defer mu.Unlock()
		last = fs.Records()
	}
	kept := func() []*kgo.Record {
		mu.Lock()
		defer mu.Unlock()
		return last
	}
	soon := func() context.Context {
		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		context.AfterFunc(ctx, cancel)
		return ctx
	}
	return []func(){
		func() { keep(c.PollFetches(soon())) },
		func() { keep(c.PollRecords(rctest.NoWait, 3)) },
		c.AllowRebalance, c.ForceRebalance,
		func() { c.SetOffsets(at) },
		func() { c.PauseFetchTopics(rctest.Topic); c.ResumeFetchTopics(rctest.Topic) },
		func() { c.PauseFetchPartitions(ids); c.ResumeFetchPartitions(ids) },
		func() { c.MarkCommitRecords(kept()...) },
		func() { c.MarkCommitOffsets(at) },
		func() { _ = c.CommitRecords(ctx, kept()...) },
		func() { _ = c.CommitMarkedOffsets(ctx) },
		func() { _ = c.CommitUncommittedOffsets(ctx) },
		func() { c.CommitOffsets(ctx, at, ignore) },
		func() { c.CommitOffsetsSync(ctx, at, ignore) },
		func() { c.UncommittedOffsets(); c.CommittedOffsets(); c.MarkedOffsets() },
		func() { c.Position(rctest.Topic, 0); c.Positions(); c.Stats(); c.GroupMetadata() },
		func() { c.UpdateFetchMaxBytes(1<<20, 1<<20) },
	}
}

// This test looks for data races and deadlocks.
func TestConcurrentCallsDuringRebalances(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]kgo.Opt{
		"auto":                 {kgo.ServerSideBalancer()},
		"BlockRebalanceOnPoll": {kgo.BlockRebalanceOnPoll(), rcconsumer.MaxPollInterval(time.Second)},
		"marks":                {kgo.AutoCommitMarks(), kgo.Balancers(kgo.RangeBalancer())},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := rctest.NewEnv(t, 1, 3, func() {})
			opts := append(opts, kgo.HeartbeatInterval(50*time.Millisecond), kgo.AutoCommitInterval(100*time.Millisecond), kgo.RebalanceTimeout(2*time.Second))
			env.ProduceNumbers(3, 1, 20)
			c := env.Consumer(rctest.InGroup(opts...)...)
			ctx, cancel := context.WithCancel(t.Context())
			var busy sync.WaitGroup
			for _, fn := range memberCalls(ctx, c) {
				busy.Go(func() {
					for ctx.Err() == nil {
						fn()
						time.Sleep(time.Duration(rand.IntN(20)) * time.Millisecond)
					}
				})
			}
			for i := range 4 {
				m := env.Join(nil, opts...)
				env.ProduceNumbers(3, 21+i, 21+i)
				time.Sleep(200 * time.Millisecond)
				m.Leave()
			}
			c.CloseAllowingRebalance()
			time.Sleep(100 * time.Millisecond)
			cancel()
			busy.Wait()
			require.True(t, c.PollFetches(t.Context()).IsClientClosed())
		})
	}
}

// To a group leader without an assignment, a topic recreated with more
// partitions looks like added partitions.
func TestIdleGroupLeaderSeesNewPartitionsOnRebalance(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var members []*rctest.Member
		for _, id := range []string{"z", "a"} { // z leads, a gets the only partition
			members = append(members, env.Join(nil, kgo.ClientID(id), kgo.Balancers(kgo.RangeBalancer()), rctest.ManualCommit))
			env.Sleep(20 * time.Second)
		}
		require.Empty(t, rctest.Assignment(members[0].Consumer))
		env.AddPartitions(rctest.Topic, 4)
		members[1].ForceRebalance()
		rctest.WaitForBalance(t, 4, members[0].Consumer, members[1].Consumer)
	})
}
