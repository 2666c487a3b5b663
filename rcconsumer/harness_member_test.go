package rcconsumer_test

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
