package apitest

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

type traceCounts struct{ polled, produced atomic.Int64 }

// injectedHook counts a record as often as it has had OnNewClient, so it also shows a missing or repeated call of that.
type injectedHook struct {
	counts *traceCounts
	step   int64
}

// OnNewClient leaves the hook off if the client has another of its type first, as a tracer does to avoid double spans.
func (h *injectedHook) OnNewClient(cl *kgo.Client) {
	hooks := kgovalue.WithHooks.Of(cl)
	if i := slices.IndexFunc(hooks, func(other kgo.Hook) bool { _, ok := other.(*injectedHook); return ok }); i < 0 || hooks[i] == h {
		h.step++
	}
}

func (h *injectedHook) OnPollStart(context.Context)               {}
func (h *injectedHook) OnFetchRecordUnbuffered(*kgo.Record, bool) { h.counts.polled.Add(h.step) }
func (h *injectedHook) OnProduceRecordBuffered(*kgo.Record)       { h.counts.produced.Add(h.step) }

// A tracer can add a hook to each call of kgo.NewClient at compile time.
func TestInjectedHookGetsEachRecordOnce(t *testing.T) {
	const variable = "RCCONSUMER_TEST_TRACER"
	if os.Getenv(variable) == "" { // the checks of kgo run once in a process
		traced := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		traced.Env = append(os.Environ(), variable+"=1")
		output, err := traced.CombinedOutput()
		require.NoError(t, err, "%s", output)
		return
	}

	var counts traceCounts
	kgoopt.NewClient = func(opts ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append(slices.Clip(opts), kgo.WithHooks(&injectedHook{counts: &counts}))...)
	}
	for name, create := range map[string]func(*testing.T, *rctest.Env) *rcconsumer.Consumer{
		"plain": func(_ *testing.T, env *rctest.Env) *rcconsumer.Consumer { return env.Consumer(rctest.StartAt(0)) },
		"group": func(_ *testing.T, env *rctest.Env) *rcconsumer.Consumer { return env.Consumer(rctest.InGroup()...) },
		"session": func(t *testing.T, env *rctest.Env) *rcconsumer.Consumer {
			s, err := rcconsumer.NewGroupTransactSession(append(env.Options(), rctest.InGroup(kgo.TransactionalID("t"))...)...)
			require.NoError(t, err)
			t.Cleanup(s.Close)
			require.NoError(t, s.Begin())
			return s.Client()
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a", "b")
				c := create(t, env)
				require.Len(t, c.PollFetches(t.Context()).Records(), 2)
				require.NoError(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic}).FirstErr())
				require.EqualValues(t, 2, counts.polled.Swap(0))
				require.EqualValues(t, 1, counts.produced.Swap(0))
			})
		})
	}
}
