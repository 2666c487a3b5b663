package kgoopt

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"example.com/readcommitted/internal/kgovalue"
)

// ProducerOptions returns opts without those for consuming and groups. source is a
// client that has opts applied.
func ProducerOptions(source *kgo.Client, opts []kgo.Opt) []kgo.Opt {
	opts = slices.DeleteFunc(slices.Clone(opts), func(opt kgo.Opt) bool {
		switch opt.(type) {
		case kgo.ConsumerOpt, kgo.GroupOpt:
			return true
		}
		return false
	})
	return append(opts,
		kgo.Rack(kgovalue.Rack.Of(source)),                   // for RackAwarePartitioning
		kgo.FetchMaxBytes(kgovalue.FetchMaxBytes.Of(source))) // must not exceed BrokerMaxReadBytes
}

// SecondClientOptions returns opts for a client that shares its hooks and SASL
// mechanisms with another, which initializes and closes them.
func SecondClientOptions(source *kgo.Client, opts []kgo.Opt, hooks []kgo.Hook) []kgo.Opt {
	mechanisms := func(cl *kgo.Client) []sasl.Mechanism { return kgovalue.SASL.Of(cl) }
	opts = without(opts, func(cl *kgo.Client) bool { return len(mechanisms(cl)) > 0 })
	opts = append(opts, sharedSASL(source)...)
	return ReplaceHooks(opts, withoutLifecycle(hooks))
}

// without returns a copy of opts without those for which sets is true, given a client
// with only that option. It keeps an option that is invalid in isolation.
func without(opts []kgo.Opt, sets func(*kgo.Client) bool) []kgo.Opt {
	return slices.DeleteFunc(slices.Clone(opts), func(opt kgo.Opt) (drop bool) {
		_ = Inspect(func(cl *kgo.Client) { drop = sets(cl) }, opt)
		return drop
	})
}
