package rckgo

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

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
