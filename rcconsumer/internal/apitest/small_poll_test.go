package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// insideBatch returns a member that has polled offsets 0 to 2 of a large batch in partition 0.
func insideBatch(t *testing.T, env *rctest.Env, opts ...kgo.Opt) *rcconsumer.Consumer {
	env.Stub(0, rctest.BatchesOf(1, 2000, 500, batchtest.None)...)
	env.Stub(1)
	c := env.JoinedConsumer(opts...)
	for offset := range int64(3) {
		require.Equal(t, []int64{offset}, rctest.Offsets(c.PollRecords(t.Context(), 1)))
	}
	return c
}

func TestPollWithinABatchAllocatesAtMostItsResult(t *testing.T) {
	rctest.WithSerialEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		c := insideBatch(t, env)
		env.Sleep(time.Second)
		require.Less(t, testing.AllocsPerRun(1000, func() { c.PollRecords(t.Context(), 1) }), 2.0)
		c.Close()
		c = insideBatch(t, env, rcconsumer.ReuseRecords(), kgo.ConsumerGroup("reuses"))
		require.Zero(t, testing.AllocsPerRun(1000, func() { c.PollRecords(t.Context(), 1) }))
	})
}

func TestPollWithinABatchMissesNoEvent(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]func(*testing.T, *rctest.Env, *rcconsumer.Consumer){
		"an auto-commit": func(t *testing.T, env *rctest.Env, _ *rcconsumer.Consumer) {
			env.Sleep(2 * rctest.CommitInterval)
			require.EqualValues(t, 2, env.Committed(0), "the latest poll is not processed yet")
		},
		"a live record": func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
			env.AppendLog(env.Stubs[1], batchtest.Data(0, 0))
			env.Sleep(time.Second)
			require.EqualValues(t, 1, c.PollRecords(t.Context(), 1).Records()[0].Partition)
			require.Equal(t, []int64{3}, rctest.Offsets(c.PollRecords(t.Context(), 1)))
			env.Sleep(2 * rctest.CommitInterval)
			require.EqualValues(t, 1, env.Committed(1))
		},
		"a pause": func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			ctx, cancel := context.WithTimeout(t.Context(), 2*rctest.CommitInterval)
			defer cancel()
			require.Empty(t, c.PollRecords(ctx, 1).Records())
			require.EqualValues(t, 3, env.Committed(0))
		},
		"a seek": func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer) {
			rctest.Seek(c, 1)
			require.Equal(t, []int64{1}, rctest.Offsets(c.PollRecords(t.Context(), 1)))
		},
		"a lost session": func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
			env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID})
			env.Sleep(10 * time.Second)
			require.ErrorIs(t, c.PollRecords(t.Context(), 1).Err(), kerr.UnknownMemberID)
		},
		"a cancelled context": func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			require.ErrorIs(t, c.PollRecords(ctx, 1).Err(), context.Canceled)
		},
		"Close": func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer) {
			c.Close()
			require.True(t, c.PollRecords(t.Context(), 1).IsClientClosed())
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) { test(t, env, insideBatch(t, env)) })
		})
	}
}
