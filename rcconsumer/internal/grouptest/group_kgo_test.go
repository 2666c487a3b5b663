package grouptest

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRebalanceCallbacksMatchKgo(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	rctest.ForEachBalancer(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		opts = append(opts, kgo.DisableAutoCommit(), kgo.ConsumeTopics(rctest.Topic))
		var ours, ref rctest.CallbackLog
		c := env.Consumer(append(append(opts, ours.Options()...), kgo.ConsumerGroup("rcconsumer"))...)
		cl := env.KgoClient(append(append(opts, ref.KgoOptions()...), kgo.ConsumerGroup("kgo"))...)
		same := func(calls int) {
			rctest.Eventually(t, "the callbacks", func() bool { return len(ours.All()) >= calls && len(ref.All()) >= calls })
			time.Sleep(10 * time.Second)
			require.Equal(t, ref.Summary(), ours.Summary())
		}
		same(1)
		others := make([]*kgo.Client, 0, 2)
		for _, g := range []string{"rcconsumer", "kgo"} {
			others = append(others, env.KgoClient(append(opts, kgo.ConsumerGroup(g))...))
		}
		same(2)
		for _, o := range others {
			o.Close()
		}
		same(3)
		c.Close()
		cl.Close()
		same(4)
	})
}

// randomMember is a kgo.Client or Consumer that pauses, seeks backward and
// commits at random.
type randomMember struct {
	memberAPI
	cancel context.CancelFunc
	done   chan struct{}
}

// randomGroup is a group of randomMembers and the values they consumed.
type randomGroup struct {
	mu      sync.Mutex
	seen    map[string]bool
	members []*randomMember
	rng     *rand.Rand
}

func (g *randomGroup) join(c memberAPI, seed uint64) {
	ctx, cancel := context.WithCancel(context.Background())
	m := &randomMember{memberAPI: c, cancel: cancel, done: make(chan struct{})}
	g.members = append(g.members, m)
	go g.run(ctx, m, rand.New(rand.NewPCG(seed, 1)))
}

func (g *randomGroup) run(ctx context.Context, m *randomMember, rng *rand.Rand) {
	defer close(m.done)
	for ctx.Err() == nil {
		waiting, done := context.WithTimeout(ctx, 300*time.Millisecond) // all assigned partitions may be paused
		fs := m.PollRecords(waiting, 1+rng.IntN(5))
		done()
		fs.EachRecord(func(r *kgo.Record) {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.seen[string(r.Value)] = true
		})
		at := map[string][]int32{rctest.Topic: {int32(rng.IntN(3))}}
		switch rng.IntN(6) {
		case 0:
			m.PauseFetchPartitions(at)
		case 1, 2:
			m.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0, 1, 2}})
		case 3:
			fs.EachPartition(func(p kgo.FetchTopicPartition) {
				if n := len(p.Records); n > 0 {
					back := p.Records[rng.IntN(n)]
					m.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {p.Partition: {Epoch: back.LeaderEpoch, Offset: max(0, back.Offset-int64(rng.IntN(4)))}}})
				}
			})
		}
		time.Sleep(time.Millisecond) // avoids a busy loop when kgo's polls return empty immediately
		_ = m.CommitUncommittedOffsets(context.WithoutCancel(ctx))
		m.AllowRebalance()
	}
	m.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0, 1, 2}})
}

func (m *randomMember) leave() {
	m.cancel()
	<-m.done
	m.CloseAllowingRebalance()
}

// values returns the consumed values, sorted.
func (g *randomGroup) values() (all []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for v := range g.seen {
		all = append(all, v)
	}
	slices.Sort(all)
	return all
}

func TestRandomGroupActivityMatchesKgo(t *testing.T) {
	seed := testseed.Add(t, 3)
	rctest.ForEachBalancerWithCommits(t, 3, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		opts = append(opts, kgo.ConsumeTopics(rctest.Topic), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())
		kinds := map[string]func(...kgo.Opt) memberAPI{
			"rcconsumer": func(o ...kgo.Opt) memberAPI { return env.Consumer(o...) },
			"kgo": func(o ...kgo.Opt) memberAPI {
				return env.KgoClient(append(o, kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
			},
		}
		groups := newRandomGroups(kinds, seed)
		for round := range 10 {
			for group, g := range groups {
				switch {
				case len(g.members) > 1 && g.rng.IntN(2) == 0:
					i := g.rng.IntN(len(g.members))
					g.members[i].leave()
					g.members = slices.Delete(g.members, i, i+1)
				case len(g.members) < 3:
					g.join(kinds[group](append(opts, kgo.ConsumerGroup(group))...), uint64(round))
				}
			}
			env.ProduceNumbers(3, 8*round+1, 8*round+8)
			env.Sleep(2 * time.Second)
		}
		want := rctest.Numbers(1, 80)
		slices.Sort(want)
		for deadline := time.Now().Add(rctest.Timeout); len(groups["rcconsumer"].values())+len(groups["kgo"].values()) < 160 && time.Now().Before(deadline); {
			time.Sleep(10 * time.Millisecond)
		}
		for group, g := range groups {
			if group != "kgo" || kgotest.IsTested() {
				require.Equal(t, want, g.values(), group)
			}
			for _, m := range g.members {
				m.leave()
			}
		}
	})
}

func newRandomGroups(kinds map[string]func(...kgo.Opt) memberAPI, seed uint64) map[string]*randomGroup {
	groups := make(map[string]*randomGroup)
	for group := range kinds {
		groups[group] = &randomGroup{seen: make(map[string]bool), rng: rand.New(rand.NewPCG(seed, 5))}
	}
	return groups
}

// If the underlying kgo client consumed, it would open fetch sessions and send
// extra ListOffsets requests. Neither may happen, even across rebalances.
func TestUnderlyingClientDoesNotFetchInGroup(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		hook := &rctest.CountingHook{}
		c := env.Consumer(rctest.InGroup(append(opts, kgo.WithHooks(hook), kgo.ClientID("member"))...)...)
		env.ProduceNumbers(2, 1, 8)
		require.Len(t, rctest.Read(t, c, 8), 8)
		other := env.KgoClient(rctest.InGroup(append(opts, kgo.DisableAutoCommit())...)...)
		shared := func() bool { return len(rctest.Assignment(c)) == 1 }
		rctest.Eventually(t, "the other member to join", func() bool { rctest.Poll(c, 100*time.Millisecond); return shared() })
		other.Close()
		rctest.Eventually(t, "the other member to leave", func() bool { rctest.Poll(c, 100*time.Millisecond); return len(rctest.Assignment(c)) == 2 })
		time.Sleep(10 * time.Second)
		stats := c.Stats()
		require.NotEmpty(t, stats)
		hook.Locked(func() {
			require.LessOrEqual(t, hook.Written[int16(kmsg.OffsetForLeaderEpoch)], 4, "at most one offset validation per assigned partition")
			require.LessOrEqual(t, hook.Written[int16(kmsg.ListOffsets)], 4, "at most one start and end lookup per partition")
		})
		env.Lock()
		defer env.Unlock()
		require.NotZero(t, hook.Written[int16(kmsg.Fetch)])
		for _, f := range env.Fetches {
			if f.Req.IsolationLevel == 1 { // excludes the other member, which is read_uncommitted
				require.Equal(t, []int32{0, -1}, []int32{f.Req.SessionID, f.Req.SessionEpoch})
			}
		}
	}, "range", "KIP-848")
}
