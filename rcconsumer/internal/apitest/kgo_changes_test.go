package apitest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// These tests cover what releases of kgo have changed, and the checks that notice further changes.

func TestPartitionLimitCountsAsSetWhateverItsValue(t *testing.T) {
	for name, test := range map[string]struct {
		opts []kgo.Opt
		set  bool
	}{
		"no limit":                {nil, false},
		"only a response's limit": {[]kgo.Opt{kgo.FetchMaxBytes(100)}, false},
		"kgo's default":           {[]kgo.Opt{kgo.FetchMaxPartitionBytes(1 << 20)}, true},
		"one byte":                {[]kgo.Opt{kgo.FetchMaxPartitionBytes(1)}, true},
		"the lower probe":         {[]kgo.Opt{kgo.FetchMaxPartitionBytes(1 << 9)}, true},
	} {
		c, err := rcconsumer.New(test.opts...)
		require.NoError(t, err, name)
		require.Equal(t, test.set, c.OptValue(rcconsumer.ReadAheadConnections) == 0, "%s: a partition's limit turns read-ahead off", name)
		c.Close()
	}
}

func TestDefaultStartReturnsRecordsWithTimestampZero(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		producer := env.KgoClient(kgo.DefaultProduceTopic(rctest.Topic))
		for _, at := range []int64{0, batchtest.Timestamp(1)} {
			require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Timestamp: time.UnixMilli(at)}).FirstErr())
		}
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic)), 2))
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, env.Consumer(rctest.InGroup()...), 2))
	})
}

func TestSetOffsetsOfTheUnderlyingClientRepeatsNoRecord(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(opts...)...)
		require.Equal(t, []string{"a"}, rctest.Drain(c))
		c.Kgo().SetOffsets(rctest.EpochOffsets(-1, 0))
		env.Produce(rctest.Topic, 0, "b")
		require.Equal(t, []string{"b"}, rctest.Drain(c))
	})
}

func TestUnderlyingClientForgetsThePauseOfATopicThatIsGone(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		link := env.NewLink()
		link.Disconnect() // so that the pause precedes the assignment
		c := env.Consumer(rctest.InGroup(link.Option())...)
		c.Kgo().PauseFetchTopics("an earlier topic")
		link.Restore()
		require.Equal(t, []string{"a"}, rctest.Drain(c))
		require.Equal(t, []string{rctest.Topic}, c.Kgo().PauseFetchTopics())
	})
}

func requireIncompatible(t *testing.T, c *rcconsumer.Consumer, change string) {
	t.Helper()
	err := rctest.PollError(t, c).Err
	require.ErrorContains(t, err, change)
	require.ErrorContains(t, err, kgovalue.TestedVersion)
	require.True(t, rcconsumer.NeedsAction(err))
}

func TestRecordsOfTheUnderlyingClientAreAnError(t *testing.T) {
	for name, mode := range map[string]kgo.Opt{"default": kgo.WithHooks(), "BlockRebalanceOnPoll": kgo.BlockRebalanceOnPoll()} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				c := env.Consumer(rctest.InGroup(mode)...)
				defer c.AllowRebalance()
				require.Equal(t, []string{"a"}, rctest.Drain(c))
				c.Kgo().ResumeFetchTopics(rctest.Topic) // like a kgo that fetches despite the pause
				c.Kgo().SetOffsets(rctest.EpochOffsets(-1, 0))
				requireIncompatible(t, c, "the underlying client has fetched records")
			})
		})
	}
}

func TestRebalanceThatPassesKgosGateIsAnError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(kgo.BlockRebalanceOnPoll(), rctest.ManualCommit, kgo.Balancers(kgo.RangeBalancer()))...)
		defer c.AllowRebalance()
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		require.NoError(t, c.CommitUncommittedOffsets(t.Context()))
		c.Kgo().AllowRebalance() // like a kgo in which a cancelled poll takes no gate
		c.ForceRebalance()
		env.Sleep(10 * time.Second)
		requireIncompatible(t, c, "a rebalance before AllowRebalance")
	})
}
