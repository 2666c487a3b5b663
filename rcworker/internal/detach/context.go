// Package detach keeps a waiting record, or its context, from retaining the record's Fetch response.
package detach

import (
	"context"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// PoolsHook must be the first hook of a client with kgo.WithPools. A record's context then retains its whole
// batch, and so does any context that a later hook derives from it. PoolsHook lets [Context] cut that link.
type PoolsHook struct{}

// OnFetchRecordBuffered implements kgo.HookFetchRecordBuffered.
func (PoolsHook) OnFetchRecordBuffered(r *kgo.Record) {
	if r.Context != nil {
		link := &poolsLink{Context: context.Background()}
		link.pools.Store(new(r.Context))
		r.Context = link
	}
}

type poolsLink struct {
	context.Context
	pools atomic.Pointer[context.Context] // nil once it is cut
}

type linkKey struct{}

func (l *poolsLink) Value(key any) any {
	switch pools := l.pools.Load(); {
	case key == linkKey{}:
		return l
	case pools == nil:
		return nil
	default:
		return (*pools).Value(key)
	}
}

// Context returns a record's context, which may be nil. It keeps the values of hooks, and loses the pools.
// The record can no longer be recycled.
func Context(ctx context.Context) context.Context {
	if ctx == nil {
		return nil
	}
	if link, ok := ctx.Value(linkKey{}).(*poolsLink); ok {
		link.pools.Store(nil)
	}
	return ctx
}
