package rckgo

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// GroupTransactSession is an alias for [kgo.GroupTransactSession]. It uses kgo's
// consumer and kgo's filtering of aborted records, and its Client method returns
// a *kgo.Client. Prefer [TransactSession].
type GroupTransactSession = kgo.GroupTransactSession

// NewGroupTransactSession is like [kgo.NewGroupTransactSession], but the
// isolation level defaults to read_committed.
//
// Because the session uses a kgo client, it rejects options that apply only to a
// [Client]: this package's callbacks, and rcconsumer's hooks and options. The
// error names them. Hooks and callbacks from package kgo are supported.
//
// Deprecated: Use [NewTransactSession]. This function still returns kgo's session,
// which can return aborted records: a Kafka replica can omit an aborted transaction
// from its responses, and kgo trusts them. See docs/kafka-faults.md.
func NewGroupTransactSession(opts ...kgo.Opt) (*GroupTransactSession, error) {
	if err := rcconsumer.CheckKgoOptions(opts...); err != nil {
		return nil, fmt.Errorf("GroupTransactSession uses a kgo client; call NewTransactSession, or use callbacks from package kgo and remove rcconsumer options: %w", err)
	}
	committed := kgo.FetchIsolationLevel(kgo.ReadCommitted())
	return kgo.NewGroupTransactSession(append([]kgo.Opt{committed}, opts...)...)
}

// TransactSession replaces [kgo.GroupTransactSession] and has all of its methods.
// Its Client method returns a [Client].
type TransactSession = rcconsumer.GroupTransactSession

// NewTransactSession is like [kgo.NewGroupTransactSession] but returns a
// [TransactSession]. See [rcconsumer.NewGroupTransactSession].
func NewTransactSession(opts ...kgo.Opt) (*TransactSession, error) {
	return rcconsumer.NewGroupTransactSession(opts...)
}
