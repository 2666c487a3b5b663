package rckgo

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// GroupTransactSession replaces [kgo.GroupTransactSession] and has all of its
// methods. Its Client method returns a [Client].
type GroupTransactSession = rcconsumer.GroupTransactSession

// NewGroupTransactSession is like [kgo.NewGroupTransactSession] but returns a
// [GroupTransactSession]. See [rcconsumer.NewGroupTransactSession].
func NewGroupTransactSession(opts ...kgo.Opt) (*GroupTransactSession, error) {
	return rcconsumer.NewGroupTransactSession(opts...)
}
