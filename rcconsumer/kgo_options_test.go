package rcconsumer_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// These tests cover the side effects of the options that the consumer adds to kgo's.

func TestClientFromKgoOptsIsIndependent(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b")
		c := env.consumer(inGroup(manualCommit)...)
		require.Equal(t, []string{"a", "b"}, drain(c))
		second := env.kgoClient(append(slices.Clone(c.Kgo().Opts()), kgo.ConsumerGroup("second"))...)
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{"a", "b"}, drain(second))
		require.Empty(t, drain(c), "the first client must not rewind")
		second.Close()
		env.produce(topic, 0, "c")
		require.Equal(t, []string{"c"}, drain(c), "the first client must keep its partitions")
	})
}

func TestClientFromSessionOptsIsIndependent(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		second, err := kgo.NewClient(e.Client().Kgo().Opts()...)
		require.NoError(t, err)
		second.Close()
		e.copy("abc")
		e.commit()
	})
}

func TestTransactionalIDReportsDisabledAutoCommit(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		for _, opts := range [][]kgo.Opt{inGroup(), inGroup(kgo.TransactionalID("x")), {kgo.TransactionalID("x")}} {
			require.Equal(t, env.kgoClient(opts...).OptValue(kgo.DisableAutoCommit), env.consumer(opts...).OptValue(kgo.DisableAutoCommit))
		}
	})
}

func TestRejectedManualCommitIsLogged(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var log warningLog
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(manualCommit, kgo.WithLogger(&log))...)
		read(t, c, 1)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge})
		require.Error(t, c.CommitUncommittedOffsets(t.Context()))
		require.Contains(t, log.read(), "offset commit was rejected")
	})
}

// Without OnPartitionsAssigned, only a revocation waits for AllowRebalance.
func TestAssignmentWithoutCallbackIgnoresPollGate(t *testing.T) {
	type gatedClient interface {
		poller
		AllowRebalance()
		ForceRebalance()
		GroupMetadata() (string, int32)
	}
	for name, start := range map[string]func(*testEnv, func(), ...kgo.Opt) gatedClient{
		"kgo": func(env *testEnv, onBlocked func(), opts ...kgo.Opt) gatedClient {
			return env.kgoClient(append(opts, kgo.OnPartitionsCallbackBlocked(func(context.Context, *kgo.Client) { onBlocked() }))...)
		},
		"rcconsumer": func(env *testEnv, onBlocked func(), opts ...kgo.Opt) gatedClient {
			return env.consumer(append(opts, rcconsumer.OnPartitionsCallbackBlocked(func(context.Context, *rcconsumer.Consumer) { onBlocked() }))...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				var blocked atomic.Int32
				other := env.kgoClient(inGroup(manualCommit)...)
				c := start(env, func() { blocked.Add(1) }, inGroup(manualCommit, kgo.BlockRebalanceOnPoll())...)
				defer c.AllowRebalance()
				env.sleep(20 * time.Second)
				env.produce(topic, 0, "a")
				env.produce(topic, 1, "b")
				duringSync(env, other.Close)
				require.Len(t, poll(c, 500*time.Millisecond).Records(), 1, "a cooperative member polls during the rejoin")
				env.sleep(10 * time.Second)
				require.Zero(t, blocked.Load())
				require.Len(t, poll(c, 5*time.Second).Records(), 1, "the new partition is fetched before AllowRebalance")

				_, before := c.GroupMetadata()
				c.ForceRebalance()
				env.sleep(10 * time.Second)
				env.produce(topic, 0, "c")
				require.Len(t, poll(c, 5*time.Second).Records(), 1, "the holder can poll again")
				_, generation := c.GroupMetadata()
				require.Equal(t, []int32{before, 1}, []int32{generation, blocked.Load()})
				c.AllowRebalance()
				eventually(t, "the rebalance", func() bool { _, generation := c.GroupMetadata(); return generation > before })
			})
		})
	}
}

// duringSync starts a rebalance and returns while a SyncGroup request is delayed.
func duringSync(env *testEnv, rebalance func()) {
	syncing := make(chan struct{})
	env.ControlKey(int16(kmsg.SyncGroup), func(kmsg.Request) (kmsg.Response, error, bool) {
		env.DropControl()
		close(syncing)
		env.SleepControl(func() { time.Sleep(time.Second) })
		return nil, nil, false
	})
	env.sleep(time.Second)
	rebalance()
	<-syncing
}

func TestLeavingWaitsForRecordsPolledDuringARejoin(t *testing.T) {
	for name, leave := range map[string]func(*rcconsumer.Consumer){
		"Close": (*rcconsumer.Consumer).Close, "LeaveGroup": (*rcconsumer.Consumer).LeaveGroup,
		"nil context": func(c *rcconsumer.Consumer) { _ = c.LeaveGroupContext(noWait) },
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				c := env.consumer(inGroup(manualCommit, kgo.SessionTimeout(10*time.Second), kgo.BlockRebalanceOnPoll())...)
				defer c.AllowRebalance()
				env.produce(topic, 0, "a")
				env.sleep(5 * time.Second)
				duringSync(env, c.ForceRebalance)
				records := read(t, c, 1)
				env.sleep(2 * time.Second)
				go leave(c)
				env.sleep(20 * time.Second) // heartbeats must continue
				require.NoError(t, c.CommitRecords(t.Context(), records...))
				c.AllowRebalance()
				eventually(t, "the leave", func() bool { return len(env.GroupInfo("g").Members) == 0 })
			})
		})
	}
}
