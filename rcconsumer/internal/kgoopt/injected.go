package kgoopt

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// A tracer can rewrite a program at compile time, so that each kgo.NewClient gets one more hook. But none of the consumer's
// clients consumes. So the consumer keeps the hook of the client from Inspect, calls that one in its polls, and passes it to
// the client that produces.

// NewClient is kgo.NewClient. It is a call and not the function's value, because a tracer rewrites only calls. A test
// replaces it to imitate one.
var NewClient = func(opts ...kgo.Opt) (*kgo.Client, error) { return kgo.NewClient(opts...) }

// NewUntracedClient gets no injected hook. Beside a second hook of its kind, a tracer may turn off the one that gets the polls.
var NewUntracedClient = kgo.NewClient

// InjectedHooks takes the hooks of a client from [Inspect], and returns those that no option has set.
func InjectedHooks(hooks []kgo.Hook) []kgo.Hook {
	first, end := probesIn(hooks)
	return slices.Concat(hooks[:first], hooks[end+1:])
}

// onlyLifecycle returns hooks that get only OnNewClient and OnClientClosed. An injected hook may need the former
// before its first poll. It must get no produced record, because the client's own injected hook does.
func onlyLifecycle(hooks []kgo.Hook) (filtered []kgo.Hook) {
	for _, h := range hooks {
		all := lifecycleHook{filteredHook{h}}
		filtered = append(filtered, struct {
			kgo.HookNewClient
			kgo.HookClientClosed
		}{all, all})
	}
	return filtered
}

// InjectedForProducer returns injected hooks as a client from NewUntracedClient or of a kgo.GroupTransactSession needs them. Such a
// client has an injected hook of its own only if the tracer also rewrites kgo.
func InjectedForProducer(injected []kgo.Hook) []kgo.Hook {
	if len(injected) == 0 {
		return nil
	}
	hasOwn := false
	read := func(cl *kgo.Client) { hasOwn = len(InjectedHooks(kgovalue.WithHooks.Of(cl))) > 0 }
	create := func(opts ...kgo.Opt) (*kgo.GroupTransactSession, error) { return kgo.NewGroupTransactSession(opts...) }
	_ = inspect(create, read, []kgo.Opt{kgo.ConsumerGroup("probe"), kgo.TransactionalID("probe")}) // the real session reports any error
	if hasOwn {
		return onlyLifecycle(injected)
	}
	return injected
}
