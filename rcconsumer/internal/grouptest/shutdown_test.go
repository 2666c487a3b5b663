package grouptest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// markTwoOfThree returns a member that has polled and marked two records, and then polled a third.
func markTwoOfThree(t *testing.T, env *rctest.Env, opts ...kgo.Opt) *rcconsumer.Consumer {
	env.Produce(rctest.Topic, 0, "a", "b")
	c := env.Consumer(rctest.InGroup(opts...)...)
	c.MarkCommitRecords(rctest.Read(t, c, 2)...)
	env.Produce(rctest.Topic, 0, "c")
	rctest.Read(t, c, 1)
	return c
}

func TestShutdownCommitsLeavesAndCloses(t *testing.T) {
	noCommit := rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {})
	for name, tt := range map[string]struct {
		opts []kgo.Opt
		want int64
	}{
		"default":      {nil, 2},
		"greedy":       {[]kgo.Opt{kgo.GreedyAutoCommit()}, 3},
		"manual":       {[]kgo.Opt{kgo.DisableAutoCommit()}, -1},
		"marks":        {[]kgo.Opt{kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll()}, 2},
		"own callback": {[]kgo.Opt{kgo.AutoCommitMarks(), noCommit}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				c := markTwoOfThree(t, env, append(opts, tt.opts...)...)
				require.NoError(t, c.Shutdown(rctest.OneSecondContext(t)))
				require.Equal(t, tt.want, env.Committed(0))
				require.True(t, c.PollFetches(t.Context()).IsClientClosed())
				if g := env.GroupInfo("g"); g != nil {
					require.Empty(t, g.Members)
				}
				require.NoError(t, c.Shutdown(t.Context()), "a second call")
			}, "range", "KIP-848")
		})
	}
}

func TestShutdownWithoutAGroupCloses(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(rctest.StartAt(0))
		require.NoError(t, c.Shutdown(t.Context()))
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
	})
}

func TestShutdownReturnsAFailedCommit(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := markTwoOfThree(t, env, kgo.AutoCommitMarks())
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.GroupAuthorizationFailed, Count: -1})
		require.ErrorIs(t, c.Shutdown(t.Context()), kerr.GroupAuthorizationFailed)
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
	})
}

func TestShutdownKeepsItsDeadline(t *testing.T) {
	for lost, want := range map[kmsg.Key]string{kmsg.OffsetCommit: "the final commit", kmsg.LeaveGroup: "leaving the group"} {
		t.Run(lost.Name(), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				link := env.NewLink()
				c := markTwoOfThree(t, env, kgo.AutoCommitMarks(), link.Option())
				link.SetDelay(func(r testnet.Request) time.Duration {
					if r.Key() == lost {
						return 5 * time.Second
					}
					return 0
				})
				began := time.Now()
				err := c.Shutdown(rctest.OneSecondContext(t))
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorContains(t, err, want)
				require.Equal(t, time.Second, time.Since(began))
			})
		})
	}
}
