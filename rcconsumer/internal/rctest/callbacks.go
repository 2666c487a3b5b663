package rctest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// CallbackLog records rebalance callbacks.
type CallbackLog struct {
	mu    sync.Mutex
	calls []CallbackCall
}

// CallbackCall is one call of a rebalance callback. Kind is "assigned", "revoked" or "lost".
type CallbackCall struct {
	Kind       string
	Partitions map[string][]int32
}

// Callback returns a callback that records its calls under kind.
func (l *CallbackLog) Callback(kind string) func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
	return func(_ context.Context, _ *rcconsumer.Consumer, ids map[string][]int32) { l.Add(kind, ids) }
}

// Add records a call.
func (l *CallbackLog) Add(kind string, ids map[string][]int32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ps := range ids {
		slices.Sort(ps)
	}
	l.calls = append(l.calls, CallbackCall{kind, ids})
}

// All returns the calls that had partitions.
func (l *CallbackLog) All() (named []CallbackCall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.calls {
		if len(c.Partitions) > 0 {
			named = append(named, c)
		}
	}
	return named
}

// Partitions returns the partitions passed to callbacks of one kind.
func (l *CallbackLog) Partitions(kind string) (ids []int32) {
	for _, c := range l.All() {
		if c.Kind == kind {
			for _, ps := range c.Partitions {
				ids = append(ids, ps...)
			}
		}
	}
	return ids
}

// Options returns the options that record all of a Consumer's rebalance callbacks.
func (l *CallbackLog) Options() []kgo.Opt {
	return []kgo.Opt{
		rcconsumer.OnPartitionsAssigned(l.Callback("assigned")),
		rcconsumer.OnPartitionsRevoked(l.Callback("revoked")),
		rcconsumer.OnPartitionsLost(l.Callback("lost")),
	}
}

// Kinds returns the kind of each call that had partitions.
func (l *CallbackLog) Kinds() (kinds []string) {
	for _, c := range l.All() {
		kinds = append(kinds, c.Kind)
	}
	return kinds
}

// KgoOptions is the equivalent of [CallbackLog.Options] for a kgo.Client.
func (l *CallbackLog) KgoOptions() []kgo.Opt {
	note := func(kind string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, ids map[string][]int32) { l.Add(kind, ids) }
	}
	return []kgo.Opt{
		kgo.OnPartitionsAssigned(note("assigned")), kgo.OnPartitionsRevoked(note("revoked")), kgo.OnPartitionsLost(note("lost")),
	}
}

// Summary lists the kind and partition count of each call. It omits the
// partition IDs, which depend on random member IDs.
func (l *CallbackLog) Summary() string {
	var b strings.Builder
	for _, c := range l.All() {
		fmt.Fprintf(&b, "%s %d; ", c.Kind, len(c.Partitions[Topic]))
	}
	return b.String()
}
