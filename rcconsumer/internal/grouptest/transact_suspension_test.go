package grouptest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// initCount is a hook that counts InitProducerId requests.
type initCount struct{ atomic.Int64 }

func (n *initCount) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.InitProducerID.Int16() {
		n.Add(1)
	}
}

// suspension is a way in which a session meets the end of a transaction that has timed out.
type suspension struct {
	produces  bool // another output follows the suspension
	endAfter  bool
	blocks    bool // rebalances
	successor bool // has taken the transactional ID meanwhile
	slow      bool // the first heartbeat after it is late
	version1  bool // of transactions
}

// kfake refuses the abort of a transaction that has timed out, so this needs Kafka.
func TestRealSessionOutlastsASuspension(t *testing.T) {
	t.Parallel()
	for _, s := range []suspension{
		{},
		{produces: true},
		{produces: true, endAfter: true},
		{produces: true, blocks: true},
		{produces: true, slow: true},
		{produces: true, successor: true},
		{produces: true, version1: true},
	} {
		t.Run(fmt.Sprintf("%+v", s), func(t *testing.T) {
			t.Parallel()
			s.test(t, kafkatest.Real(t, kafkatest.Config{}))
		})
	}
}

func (s suspension) test(t *testing.T, c *kafkatest.Cluster) {
	var inits initCount
	opts := []kgo.Opt{kgo.TransactionTimeout(3 * time.Second), kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(time.Second), kgo.WithHooks(&inits)}
	if s.version1 {
		opts = append(opts, kgo.MaxVersions(kversion.V3_9_0()))
	}
	if s.blocks {
		opts = append(opts, kgo.BlockRebalanceOnPoll())
	}
	e := rctest.NewETL(t, c, opts...)
	require.NoError(t, e.Begin())
	input := e.PollRecords(t.Context(), 1).Records()
	require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord("lost")).FirstErr())

	var delayed atomic.Bool
	woken := make(chan struct{})
	e.Link.SetDelay(func(r testnet.Request) time.Duration {
		select {
		case <-woken:
		case <-t.Context().Done():
		}
		if s.slow && r.Key() == kmsg.Heartbeat && !delayed.Swap(true) {
			return 3 * time.Second
		}
		return 0
	})
	c.WaitLSO(t, e.Out, 0, 2)
	kafkatest.Wait(t, "the end of the membership", func(ctx context.Context) (string, bool) {
		groups, err := c.Admin().DescribeGroups(ctx, e.Group)
		return fmt.Sprint(groups, err), err == nil && len(groups[e.Group].Members) == 0
	})
	if s.successor {
		c.Fence(t, e.Group)
	}
	initsBefore := inits.Load()
	close(woken)

	if s.produces {
		require.Error(t, e.ProduceSync(t.Context(), kgo.StringRecord("late")).FirstErr())
	}
	end := func() (bool, error) { return e.End(t.Context(), kgo.TryCommit) }
	if s.endAfter {
		end = func() (bool, error) { return e.EndAfter(t.Context(), input...) }
	}
	committed, err := end()
	require.False(t, committed)
	e.AllowRebalance()

	// Only transaction version 2 accepts the abort of a transaction that has timed out.
	if s.successor || s.version1 || c.TransactionVersion(t) < 2 {
		require.Error(t, err)
	} else {
		require.NoError(t, err)
		// Transactions abort until the member has learned that it must join again.
		kafkatest.Wait(t, "a commit", func(ctx context.Context) (string, bool) {
			require.NoError(t, e.Begin())
			for input = nil; len(input) < 3 && ctx.Err() == nil; e.AllowRebalance() {
				input = append(input, e.PollFetches(ctx).Records()...)
			}
			require.NoError(t, e.ProduceSync(t.Context(), kgo.StringRecord("abc")).FirstErr())
			committed, err = end()
			require.NoError(t, err)
			return "aborted", committed
		})
		e.RequireOutput("abc")
	}
	require.Equal(t, initsBefore, inits.Load(), "a new producer ID would fence a successor")
}

// A member that blocks rebalances and is too slow loses its partitions as a suspended one does. Only the repetition tells them apart.
func TestRealSecondTimeoutInARowIsAnError(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		between func(*rctest.ETL)
		want    error
	}{
		"in a row":                   {func(*rctest.ETL) {}, kerr.InvalidProducerEpoch},
		"after an empty commit":      {func(e *rctest.ETL) { require.NoError(e.T, e.Begin()); e.RequireCommit() }, kerr.InvalidProducerEpoch},
		"after output without input": {func(e *rctest.ETL) { e.Copy(""); e.RequireCommit() }, kerr.InvalidProducerEpoch},
		"after committed output":     {func(e *rctest.ETL) { e.Copy("a"); e.RequireCommit() }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := kafkatest.Real(t, kafkatest.Config{})
			if c.TransactionVersion(t) < 2 {
				t.Skip("the first timeout is an error below transaction.version 2")
			}
			// Without idle commits, the transaction between the timeouts carries the start offset, which acknowledges no input.
			e := rctest.NewETL(t, c, kgo.BlockRebalanceOnPoll(), kgo.TransactionTimeout(3*time.Second), kgo.HeartbeatInterval(200*time.Millisecond),
				kgo.AutoCommitInterval(time.Hour))
			defer e.AllowRebalance() // after a failure, Close would wait for it
			timeOut := func(want error) {
				require.NoError(t, e.Begin())
				e.Poll(1)
				output, err := e.ProduceSync(t.Context(), kgo.StringRecord("slow")).First()
				require.NoError(t, err)
				e.Client().ForceRebalance()
				c.WaitLSO(t, e.Out, 0, output.Offset+2)
				require.Error(t, e.ProduceSync(t.Context(), kgo.StringRecord("late")).FirstErr())
				e.RequireEnd(kgo.TryCommit, false, want)
				e.AllowRebalance()
			}
			timeOut(nil)
			test.between(e)
			timeOut(test.want)
		})
	}
}
