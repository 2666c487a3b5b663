package rctest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// ConsumedRecord is a record that a [Member] has polled.
type ConsumedRecord struct {
	Key    string // topic and partition
	Offset int64
	Value  string
}

// Member is a group consumer with a background poll loop.
type Member struct {
	*rcconsumer.Consumer
	Name   string
	T      *testing.T
	cancel context.CancelFunc
	done   chan struct{}

	mu   sync.Mutex
	got  []ConsumedRecord
	errs []error
}

// Join starts a member. If work is not nil, the member calls it after each poll.
func (env *Env) Join(work func(*Member, kgo.Fetches), opts ...kgo.Opt) *Member {
	env.T.Helper()
	return env.JoinAs("", work, opts...)
}

// JoinAs is like [Env.Join], and sets the member's Name.
func (env *Env) JoinAs(name string, work func(*Member, kgo.Fetches), opts ...kgo.Opt) *Member {
	env.T.Helper()
	ctx, cancel := context.WithCancel(env.T.Context())
	m := &Member{Name: name, Consumer: env.Consumer(InGroup(opts...)...), T: env.T, cancel: cancel, done: make(chan struct{})}
	go m.run(ctx, work)
	env.T.Cleanup(m.StopPolling)
	return m
}

func (m *Member) run(ctx context.Context, work func(*Member, kgo.Fetches)) {
	defer close(m.done)
	for ctx.Err() == nil {
		fs := m.PollRecords(ctx, 10)
		if fs.NumRecords() == 0 && (ctx.Err() != nil || fs.IsClientClosed()) { // a later commit covers every polled record
			return
		}
		m.record(fs)
		if work != nil {
			work(m, fs)
		}
		m.AllowRebalance()
	}
}

func (m *Member) record(fs kgo.Fetches) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fs.EachRecord(func(r *kgo.Record) {
		m.got = append(m.got, ConsumedRecord{fmt.Sprintf("%s/%d", r.Topic, r.Partition), r.Offset, string(r.Value)})
	})
	fs.EachError(func(_ string, _ int32, err error) { m.errs = append(m.errs, err) })
}

// StopPolling stops the poll loop. The member stays in the group.
func (m *Member) StopPolling() {
	m.cancel()
	<-m.done
}

// Leave stops the poll loop and closes the consumer.
func (m *Member) Leave() {
	m.StopPolling()
	m.Close()
}

// Consumed returns the records polled so far.
func (m *Member) Consumed() []ConsumedRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.got)
}

// PollErrors returns the errors that polls have returned so far.
func (m *Member) PollErrors() []error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.errs)
}

// consumedValues returns the distinct values that the members consumed, in
// numeric order.
func consumedValues(members ...*Member) []string {
	seen := make(map[string]bool)
	for _, m := range members {
		for _, r := range m.Consumed() {
			seen[r.Value] = true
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

// RequireConsumed waits until the members together have consumed exactly the
// values in want.
func RequireConsumed(t *testing.T, want []string, members ...*Member) {
	t.Helper()
	for deadline := time.Now().Add(Timeout); len(consumedValues(members...)) < len(want) && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	require.Equal(t, want, consumedValues(members...))
}
