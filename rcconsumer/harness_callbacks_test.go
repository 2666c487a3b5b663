package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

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
