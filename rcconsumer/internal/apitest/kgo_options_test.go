package apitest

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// These tests cover the side effects of the options that the consumer adds to kgo's.

func TestClientFromKgoOptsIsIndependent(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		require.Equal(t, []string{"a", "b"}, rctest.Drain(c))
		second := env.KgoClient(append(slices.Clone(c.Kgo().Opts()), kgo.ConsumerGroup("second"))...)
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{"a", "b"}, rctest.Drain(second))
		require.Empty(t, rctest.Drain(c), "the first client must not rewind")
		second.Close()
		env.Produce(rctest.Topic, 0, "c")
		require.Equal(t, []string{"c"}, rctest.Drain(c), "the first client must keep its partitions")
	})
}

func TestClientFromSessionOptsIsIndependent(t *testing.T) {
	rctest.WithETL(t, func(t *testing.T, e *rctest.ETL) {
		second, err := kgo.NewClient(e.Client().Kgo().Opts()...)
		require.NoError(t, err)
		second.Close()
		e.Copy("abc")
		e.RequireCommit()
	})
}

// fetchMeter has connection and fetch hooks, as metrics plugins do.
type fetchMeter struct{ batches, buffered, polled atomic.Int64 }

func (*fetchMeter) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) {}
func (m *fetchMeter) OnFetchRecordBuffered(*kgo.Record)             { m.buffered.Add(1) }
func (m *fetchMeter) OnFetchRecordUnbuffered(*kgo.Record, bool)     { m.polled.Add(1) }

func (m *fetchMeter) OnFetchBatchRead(kgo.BrokerMetadata, string, int32, kgo.FetchBatchMetrics) {
	m.batches.Add(1)
}

func TestClientFromSessionOptsKeepsTheFetchHooks(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		var meter fetchMeter
		s, err := rcconsumer.NewGroupTransactSession(append(env.KgoClient().Opts(),
			kgo.ConsumerGroup("g"), kgo.ConsumeTopics("other"), kgo.TransactionalID("x"), kgo.WithHooks(&meter))...)
		require.NoError(t, err)
		defer s.Close()
		second, err := kgo.NewClient(append(s.Client().Kgo().Opts(), kgo.ConsumeTopics(rctest.Topic))...)
		require.NoError(t, err)
		defer second.Close()
		require.Equal(t, []string{"a"}, rctest.Drain(second))
		require.Equal(t, []int64{1, 1, 1}, []int64{meter.batches.Load(), meter.buffered.Load(), meter.polled.Load()})
	})
}

func TestTransactionalIDReportsDisabledAutoCommit(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		for _, opts := range [][]kgo.Opt{rctest.InGroup(), rctest.InGroup(kgo.TransactionalID("x")), {kgo.TransactionalID("x")}} {
			require.Equal(t, env.KgoClient(opts...).OptValue(kgo.DisableAutoCommit), env.Consumer(opts...).OptValue(kgo.DisableAutoCommit))
		}
	})
}

func TestRejectedManualCommitIsLogged(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var log rctest.WarningLog
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit, kgo.WithLogger(&log))...)
		rctest.Read(t, c, 1)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge})
		require.Error(t, c.CommitUncommittedOffsets(t.Context()))
		require.Contains(t, log.Lines(), "offset commit was rejected")
	})
}

// Without OnPartitionsAssigned, only a revocation waits for AllowRebalance.
func TestAssignmentWithoutCallbackIgnoresPollGate(t *testing.T) {
	type gatedClient interface {
		rctest.Poller
		AllowRebalance()
		ForceRebalance()
		GroupMetadata() (string, int32)
	}
	for name, start := range map[string]func(*rctest.Env, func(), ...kgo.Opt) gatedClient{
		"kgo": func(env *rctest.Env, onBlocked func(), opts ...kgo.Opt) gatedClient {
			return env.KgoClient(append(opts, kgo.OnPartitionsCallbackBlocked(func(context.Context, *kgo.Client) { onBlocked() }))...)
		},
		"rcconsumer": func(env *rctest.Env, onBlocked func(), opts ...kgo.Opt) gatedClient {
			return env.Consumer(append(opts, rcconsumer.OnPartitionsCallbackBlocked(func(context.Context, *rcconsumer.Consumer) { onBlocked() }))...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			kgotest.SkipControl(t, name)
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				var blocked atomic.Int32
				other := env.KgoClient(rctest.InGroup(rctest.ManualCommit)...)
				c := start(env, func() { blocked.Add(1) }, rctest.InGroup(rctest.ManualCommit, kgo.BlockRebalanceOnPoll())...)
				defer c.AllowRebalance()
				env.Sleep(20 * time.Second)
				env.Produce(rctest.Topic, 0, "a")
				env.Produce(rctest.Topic, 1, "b")
				duringSync(env, other.Close)
				require.Len(t, rctest.Poll(c, 500*time.Millisecond).Records(), 1, "a cooperative member polls during the rejoin")
				env.Sleep(10 * time.Second)
				require.Zero(t, blocked.Load())
				require.Len(t, rctest.Poll(c, 5*time.Second).Records(), 1, "the new partition is fetched before AllowRebalance")

				_, before := c.GroupMetadata()
				c.ForceRebalance()
				env.Sleep(10 * time.Second)
				env.Produce(rctest.Topic, 0, "c")
				require.Len(t, rctest.Poll(c, 5*time.Second).Records(), 1, "the holder can poll again")
				_, generation := c.GroupMetadata()
				require.Equal(t, []int32{before, 1}, []int32{generation, blocked.Load()})
				c.AllowRebalance()
				rctest.Eventually(t, "the rebalance", func() bool { _, generation := c.GroupMetadata(); return generation > before })
			})
		})
	}
}

// duringSync starts a rebalance and returns while a SyncGroup request is delayed.
func duringSync(env *rctest.Env, rebalance func()) {
	syncing := make(chan struct{})
	env.ControlKey(int16(kmsg.SyncGroup), func(kmsg.Request) (kmsg.Response, error, bool) {
		env.DropControl()
		close(syncing)
		env.SleepControl(func() { time.Sleep(time.Second) })
		return nil, nil, false
	})
	env.Sleep(time.Second)
	rebalance()
	<-syncing
}

func TestLeavingWaitsForRecordsPolledDuringARejoin(t *testing.T) {
	for name, leave := range map[string]func(*rcconsumer.Consumer){
		"Close": (*rcconsumer.Consumer).Close, "LeaveGroup": (*rcconsumer.Consumer).LeaveGroup,
		"nil context": func(c *rcconsumer.Consumer) { _ = c.LeaveGroupContext(rctest.NoWait) },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				c := env.Consumer(rctest.InGroup(rctest.ManualCommit, kgo.SessionTimeout(10*time.Second), kgo.BlockRebalanceOnPoll())...)
				defer c.AllowRebalance()
				env.Produce(rctest.Topic, 0, "a")
				env.Sleep(5 * time.Second)
				duringSync(env, c.ForceRebalance)
				records := rctest.Read(t, c, 1)
				env.Sleep(2 * time.Second)
				go leave(c)
				env.Sleep(20 * time.Second) // heartbeats must continue
				require.NoError(t, c.CommitRecords(t.Context(), records...))
				c.AllowRebalance()
				rctest.Eventually(t, "the leave", func() bool { return len(env.GroupInfo("g").Members) == 0 })
			})
		})
	}
}
