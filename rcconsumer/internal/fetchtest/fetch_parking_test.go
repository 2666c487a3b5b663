package fetchtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// withParked runs test when all partitions are parked. Partition 0 has three records, which
// were returned.
func withParked(t *testing.T, test func(*testing.T, *rctest.Env, *rcconsumer.Consumer)) {
	t.Helper()
	rctest.WithEnv(t, 2, 2*rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Read(t, c, 3)
		requireParked(t, c)
		test(t, env, c)
	})
}

func requireParked(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	rctest.RequireEmptyPoll(t, c, 3*time.Second)
	require.Equal(t, 2*rctest.SessionPartitions, testhook.Parked(c))
}

func TestParkedPartitionsStayFreshWithoutListOffsets(t *testing.T) {
	withParked(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
		env.BeginTxn(rctest.Topic, 2, "open")
		requireParked(t, c)
		var before int
		env.Locked(func() { before = len(env.ListOffsets) })
		for range 5 {
			requireParked(t, c)
			for _, l := range c.Lag() {
				require.Less(t, time.Since(l.UpdatedAt), time.Second)
				require.True(t, l.CaughtUp())
			}
			c.Health()
			c.Metrics()
			require.Equal(t, 2*rctest.SessionPartitions, testhook.Parked(c), "reports leave partitions parked")
		}
		env.Locked(func() { require.Len(t, env.ListOffsets, before) })
	})
}

func TestParkedPartitionAgesWhileItsBrokerIsSilent(t *testing.T) {
	withParked(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
		env.Stub(0)
		env.Update(func() {
			env.HangFetch[0] = true
			env.HangListOffsets = map[int32]bool{0: true}
		})
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.Greater(t, time.Since(rctest.Position(c).UpdatedAt), 9*time.Second)
	})
}

func TestParkedPartitionFollowsChanges(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		change func(*rctest.Env, *rcconsumer.Consumer)
		want   []int64
	}{
		"none":         {func(*rctest.Env, *rcconsumer.Consumer) {}, []int64{3}},
		"seek":         {func(_ *rctest.Env, c *rcconsumer.Consumer) { rctest.Seek(c, 1) }, []int64{1, 2, 3}},
		"lost session": {func(env *rctest.Env, _ *rcconsumer.Consumer) { env.FailSession(nil) }, []int64{3}},
		"new leader": {func(env *rctest.Env, _ *rcconsumer.Consumer) {
			require.NoError(env.T, env.MoveTopicPartition(rctest.Topic, 0, 1))
		}, []int64{3}},
		"pause": {func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			require.Zero(env.T, testhook.Parked(c))
			rctest.RequireEmptyPoll(env.T, c, time.Second)
			c.ResumeFetchTopics(rctest.Topic)
		}, []int64{3}},
		"new assignment": {func(_ *rctest.Env, c *rcconsumer.Consumer) {
			c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}})
			c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(2)))
		}, []int64{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			withParked(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
				test.change(env, c)
				env.Sleep(3 * time.Second)
				env.Produce(rctest.Topic, 0, "d")
				require.Equal(t, test.want, rctest.ReadOffsets(t, c, len(test.want)))
				requireParked(t, c)
			})
		})
	}
}

func TestParkedPartitionsGetANewLimit(t *testing.T) {
	withParked(t, func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer) {
		before := env.FetchCount()
		c.UpdateFetchMaxBytes(1000, 100)
		requireParked(t, c)
		require.Equal(t, []int32{100}, env.PartitionLimits(before))
	})
}

func TestParkedPartitionsReturnFromAnExpiredFollower(t *testing.T) {
	rctest.WithEnv(t, 2, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		env.StubQuietPartitions(rctest.SessionPartitions)
		env.StubSessions()
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.Rack(rctest.Rack), kgo.RecheckPreferredReplicaInterval(10*time.Second),
			rcconsumer.StableOffsetInterval(time.Hour)) // a refresh would unpark them too
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, rctest.SessionPartitions, testhook.Parked(c))
		require.EqualValues(t, rctest.Follower, env.FetchesSince(env.FetchCount() - 1)[0].Node)
		rctest.RequireEmptyPoll(t, c, 7*time.Second)
		require.EqualValues(t, rctest.Leader, env.FetchesSince(env.FetchCount() - 1)[0].Node)
	})
}
