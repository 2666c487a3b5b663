package rckgo

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// Client replaces [kgo.Client] and has all of its methods.
type Client = rcconsumer.Consumer

// NewClient is like [kgo.NewClient] but returns a [Client]. See [rcconsumer.New].
func NewClient(opts ...kgo.Opt) (*Client, error) { return rcconsumer.New(opts...) }

// ValidateOpts returns the error that [NewClient] would return for opts. Unlike
// [kgo.ValidateOpts], it also rejects options that the consumer does not support.
func ValidateOpts(opts ...kgo.Opt) error { return rcconsumer.ValidateOpts(opts...) }

// AbortingFirstErrPromise is like [kgo.AbortingFirstErrPromise] but takes a
// [Client].
func AbortingFirstErrPromise(cl *Client) *kgo.FirstErrPromise {
	return kgo.AbortingFirstErrPromise(cl.Kgo())
}

// OnPartitionsAssigned is like [kgo.OnPartitionsAssigned], but the callback
// receives a [Client]. See [rcconsumer.OnPartitionsAssigned].
func OnPartitionsAssigned(onAssigned func(context.Context, *Client, map[string][]int32)) kgo.GroupOpt {
	return rcconsumer.OnPartitionsAssigned(onAssigned)
}

// OnPartitionsRevoked is like [kgo.OnPartitionsRevoked], but the callback
// receives a [Client]. See [rcconsumer.OnPartitionsRevoked].
func OnPartitionsRevoked(onRevoked func(context.Context, *Client, map[string][]int32)) kgo.GroupOpt {
	return rcconsumer.OnPartitionsRevoked(onRevoked)
}

// OnPartitionsLost is like [kgo.OnPartitionsLost], but the callback receives a
// [Client]. See [rcconsumer.OnPartitionsLost].
func OnPartitionsLost(onLost func(context.Context, *Client, map[string][]int32)) kgo.GroupOpt {
	return rcconsumer.OnPartitionsLost(onLost)
}

// OnPartitionsCallbackBlocked is like [kgo.OnPartitionsCallbackBlocked], but the
// callback receives a [Client]. See [rcconsumer.OnPartitionsCallbackBlocked].
func OnPartitionsCallbackBlocked(fn func(context.Context, *Client)) kgo.GroupOpt {
	return rcconsumer.OnPartitionsCallbackBlocked(fn)
}

// OnOffsetsFetched is like [kgo.OnOffsetsFetched], but the callback receives a
// [Client]. See [rcconsumer.OnOffsetsFetched].
func OnOffsetsFetched(onFetched func(context.Context, *Client, *kmsg.OffsetFetchResponse) error) kgo.GroupOpt {
	return rcconsumer.OnOffsetsFetched(onFetched)
}

// AutoCommitCallback is like [kgo.AutoCommitCallback], but the callback receives
// a [Client]. See [rcconsumer.AutoCommitCallback].
func AutoCommitCallback(fn func(*Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error)) kgo.GroupOpt {
	return rcconsumer.AutoCommitCallback(fn)
}

// ShareAckCallback exists so that code that uses [kgo.ShareAckCallback]
// compiles. Share groups are not supported: [NewClient] rejects this option
// unless fn is nil, and fn is never called.
func ShareAckCallback(fn func(*Client, kgo.ShareAckResults)) kgo.GroupOpt {
	if fn == nil {
		return kgo.ShareAckCallback(nil)
	}
	return kgo.ShareAckCallback(func(*kgo.Client, kgo.ShareAckResults) {})
}

type (
	// HookNewClient is like [kgo.HookNewClient] but receives a [Client]. Hooks
	// that implement kgo's interface are also called, with the underlying kgo
	// client. See [rcconsumer.HookNewClient].
	HookNewClient = rcconsumer.HookNewClient

	// HookClientClosed is like [kgo.HookClientClosed] but receives a [Client].
	// Hooks that implement kgo's interface are also called, with the underlying
	// kgo client. See [rcconsumer.HookClientClosed].
	HookClientClosed = rcconsumer.HookClientClosed
)

// WithHooks is like [kgo.WithHooks] but accepts both kgo and rcconsumer hooks.
// See [rcconsumer.WithHooks].
func WithHooks(hooks ...kgo.Hook) kgo.Opt { return rcconsumer.WithHooks(hooks...) }
