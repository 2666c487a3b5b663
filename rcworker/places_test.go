package rcworker_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

type editingHook func(*kgo.Record)

func (h editingHook) OnFetchRecordUnbuffered(r *kgo.Record, _ bool) { h(r) }

func TestHookThatChangesTheTopicOrTheOffsetStopsRun(t *testing.T) {
	for name, hook := range map[string]editingHook{"topic": func(r *kgo.Record) { r.Topic = "renamed" }, "offset": func(r *kgo.Record) { r.Offset++ }} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "abc")
				m := f.start(rcworker.Config{Handle: new(journal).handle}, kgo.WithHooks(hook))
				f.await("the stop", func() bool { return m.Consumer().Context().Err() != nil })
				require.ErrorContains(t, m.wait(), "do that in the handler")
				require.Zero(t, m.Stats().Handled)
				require.EqualValues(t, -1, f.committed(0))
			})
		})
	}
}

func TestHookMayChangeThePartition(t *testing.T) {
	hook := kgo.WithHooks(editingHook(func(r *kgo.Record) {
		r.Partition = 7
		r.Topic = strings.Clone(r.Topic)
	}))
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.leaveDescription() // its erasure is a commit of its own
		f.produce(0, "z")
		m := f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			require.EqualValues(t, 7, r.Partition)
			return failAt("z")(ctx, r)
		}}, hook)
		f.awaitCommit(0, 6)
		var failure *rcworker.HandlerError
		require.ErrorAs(t, m.wait(), &failure)
		require.Zero(t, failure.Partition)
	})
}
