package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// inGroup returns the options to consume [topic] in the test group, followed by
// opts.
func inGroup(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic)}, opts...)
}

// committed returns the test group's committed offset, or -1 if there is none.
func (env *testEnv) committed(partition int32) int64 {
	if g := env.GroupInfo("g"); g != nil {
		if c, ok := g.Commits[topic][partition]; ok {
			return c.Offset
		}
	}
	return -1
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

// sleep waits for d on the fake clock, or d/speedup on the real clock.
func (env *testEnv) sleep(d time.Duration) { time.Sleep(env.scaled(d)) }

// scaled returns how long [Env.Sleep] waits for d.
func (env *testEnv) scaled(d time.Duration) time.Duration { return d / max(1, env.speedup) }

type consumedRecord struct {
	key    string // topic and partition
	offset int64
	value  string
}

// member is a group consumer with a background poll loop.
type member struct {
	*rcconsumer.Consumer
	name   string
	t      *testing.T
	cancel context.CancelFunc
	done   chan struct{}

	mu   sync.Mutex
	got  []consumedRecord
	errs []error
}

// join starts a member. If work is not nil, the member calls it after each poll.
func (env *testEnv) join(work func(*member, kgo.Fetches), opts ...kgo.Opt) *member {
	env.t.Helper()
	return env.joinAs("", work, opts...)
}

func (env *testEnv) joinAs(name string, work func(*member, kgo.Fetches), opts ...kgo.Opt) *member {
	env.t.Helper()
	ctx, cancel := context.WithCancel(env.t.Context())
	m := &member{name: name, Consumer: env.consumer(inGroup(opts...)...), t: env.t, cancel: cancel, done: make(chan struct{})}
	go m.run(ctx, work)
	env.t.Cleanup(m.stopPolling)
	return m
}

func (m *member) run(ctx context.Context, work func(*member, kgo.Fetches)) {
	defer close(m.done)
	for {
		fs := m.PollRecords(ctx, 10)
		if ctx.Err() != nil || fs.IsClientClosed() {
			return
		}
		m.record(fs)
		if work != nil {
			work(m, fs)
		}
		m.AllowRebalance()
	}
}

func (m *member) record(fs kgo.Fetches) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fs.EachRecord(func(r *kgo.Record) {
		m.got = append(m.got, consumedRecord{fmt.Sprintf("%s/%d", r.Topic, r.Partition), r.Offset, string(r.Value)})
	})
	fs.EachError(func(_ string, _ int32, err error) { m.errs = append(m.errs, err) })
}

// stopPolling stops the poll loop. The member stays in the group.
func (m *member) stopPolling() {
	m.cancel()
	<-m.done
}

// leave stops the poll loop and closes the consumer.
func (m *member) leave() {
	m.stopPolling()
	m.Close()
}

// consumed returns the records polled so far.
func (m *member) consumed() []consumedRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.got)
}

func (m *member) pollErrors() []error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.errs)
}

// assignment returns the partitions of c as sorted "topic/partition" strings.
func assignment(c *rcconsumer.Consumer) (all []string) {
	for topic, ps := range c.Positions() {
		for id := range ps {
			all = append(all, fmt.Sprintf("%s/%d", topic, id))
		}
	}
	slices.Sort(all)
	return all
}

// numbers returns the integers from first to last, inclusive, as strings.
func numbers(first, last int) (all []string) {
	for n := first; n <= last; n++ {
		all = append(all, fmt.Sprint(n))
	}
	return all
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

// consumedValues returns the distinct values that the members consumed, in
// numeric order.
func consumedValues(members ...*member) []string {
	seen := make(map[string]bool)
	for _, m := range members {
		for _, r := range m.consumed() {
			seen[r.value] = true
		}
	}
	all := make([]string, 0, len(seen))
	for v := range seen {
		all = append(all, v)
	}
	slices.SortFunc(all, func(a, b string) int {
		if len(a) != len(b) {
			return len(a) - len(b)
		}
		return slices.Compare([]byte(a), []byte(b))
	})
	return all
}

// requireConsumed waits until the members together have consumed exactly the
// values in want.
func requireConsumed(t *testing.T, want []string, members ...*member) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); len(consumedValues(members...)) < len(want) && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	require.Equal(t, want, consumedValues(members...))
}

// callbackLog records rebalance callbacks.
type callbackLog struct {
	mu    sync.Mutex
	calls []callbackCall
}

type callbackCall struct {
	kind string
	ids  map[string][]int32
}

func (l *callbackLog) callback(kind string) func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
	return func(_ context.Context, _ *rcconsumer.Consumer, ids map[string][]int32) { l.add(kind, ids) }
}

func (l *callbackLog) add(kind string, ids map[string][]int32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ps := range ids {
		slices.Sort(ps)
	}
	l.calls = append(l.calls, callbackCall{kind, ids})
}

// all returns the calls that had partitions.
func (l *callbackLog) all() (named []callbackCall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.calls {
		if len(c.ids) > 0 {
			named = append(named, c)
		}
	}
	return named
}

// partitions returns the partitions passed to callbacks of one kind.
func (l *callbackLog) partitions(kind string) (ids []int32) {
	for _, c := range l.all() {
		if c.kind == kind {
			for _, ps := range c.ids {
				ids = append(ids, ps...)
			}
		}
	}
	return ids
}

func (l *callbackLog) options() []kgo.Opt {
	return []kgo.Opt{
		rcconsumer.OnPartitionsAssigned(l.callback("assigned")),
		rcconsumer.OnPartitionsRevoked(l.callback("revoked")),
		rcconsumer.OnPartitionsLost(l.callback("lost")),
	}
}

// kinds returns the kind of each call that had partitions.
func (l *callbackLog) kinds() (kinds []string) {
	for _, c := range l.all() {
		kinds = append(kinds, c.kind)
	}
	return kinds
}

// kgoOptions is the equivalent of options for a kgo.Client.
func (l *callbackLog) kgoOptions() []kgo.Opt {
	note := func(kind string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, ids map[string][]int32) { l.add(kind, ids) }
	}
	return []kgo.Opt{
		kgo.OnPartitionsAssigned(note("assigned")), kgo.OnPartitionsRevoked(note("revoked")), kgo.OnPartitionsLost(note("lost")),
	}
}

// summary lists the kind and partition count of each call. It omits the
// partition IDs, which depend on random member IDs.
func (l *callbackLog) summary() string {
	var b strings.Builder
	for _, c := range l.all() {
		fmt.Fprintf(&b, "%s %d; ", c.kind, len(c.ids[topic]))
	}
	return b.String()
}
