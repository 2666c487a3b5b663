package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// withParked runs test when all partitions are parked. Partition 0 has three records, which
// were returned.
func withParked(t *testing.T, test func(*testing.T, *testEnv, *rcconsumer.Consumer)) {
	t.Helper()
	withEnv(t, 2, 2*sessionPartitions, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b", "c")
		c := env.consumer(kgo.ConsumeTopics(topic))
		read(t, c, 3)
		requireParked(t, c)
		test(t, env, c)
	})
}

func requireParked(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	requireEmptyPoll(t, c, 3*time.Second)
	require.Equal(t, 2*sessionPartitions, rcconsumer.Parked(c))
}

func TestParkedPartitionsStayFreshWithoutListOffsets(t *testing.T) {
	withParked(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
		env.beginTxn(topic, 2, "open")
		requireParked(t, c)
		var before int
		env.locked(func() { before = len(env.listOffsets) })
		for range 5 {
			requireParked(t, c)
			for _, l := range c.Lag() {
				require.Less(t, time.Since(l.UpdatedAt), time.Second)
				require.True(t, l.CaughtUp())
			}
			c.Health()
			c.Metrics()
			require.Equal(t, 2*sessionPartitions, rcconsumer.Parked(c), "reports leave partitions parked")
		}
		env.locked(func() { require.Len(t, env.listOffsets, before) })
	})
}

func TestParkedPartitionAgesWhileItsBrokerIsSilent(t *testing.T) {
	withParked(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
		env.stub(0)
		env.update(func() { env.hangFetch[0], env.hangListOffsets = true, map[int32]bool{0: true} })
		requireEmptyPoll(t, c, 10*time.Second)
		require.Greater(t, time.Since(position(c).UpdatedAt), 9*time.Second)
	})
}

func TestParkedPartitionFollowsChanges(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change func(*testEnv, *rcconsumer.Consumer)
		want   []int64
	}{
		"none":         {func(*testEnv, *rcconsumer.Consumer) {}, []int64{3}},
		"seek":         {func(_ *testEnv, c *rcconsumer.Consumer) { seek(c, 1) }, []int64{1, 2, 3}},
		"lost session": {func(env *testEnv, _ *rcconsumer.Consumer) { env.failSession(nil) }, []int64{3}},
		"new leader": {func(env *testEnv, _ *rcconsumer.Consumer) {
			require.NoError(env.t, env.MoveTopicPartition(topic, 0, 1))
		}, []int64{3}},
		"pause": {func(env *testEnv, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(topic)
			require.Zero(env.t, rcconsumer.Parked(c))
			requireEmptyPoll(env.t, c, time.Second)
			c.ResumeFetchTopics(topic)
		}, []int64{3}},
		"new assignment": {func(_ *testEnv, c *rcconsumer.Consumer) {
			c.RemoveConsumePartitions(map[string][]int32{topic: {0}})
			c.AddConsumePartitions(partition0At(exactly(2)))
		}, []int64{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			withParked(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
				test.change(env, c)
				env.sleep(3 * time.Second)
				env.produce(topic, 0, "d")
				require.Equal(t, test.want, readOffsets(t, c, len(test.want)))
				requireParked(t, c)
			})
		})
	}
}

func TestParkedPartitionsGetANewLimit(t *testing.T) {
	withParked(t, func(t *testing.T, env *testEnv, c *rcconsumer.Consumer) {
		before := env.fetchCount()
		c.UpdateFetchMaxBytes(1000, 100)
		requireParked(t, c)
		require.Equal(t, []int32{100}, env.partitionLimits(before))
	})
}

func TestParkedPartitionsReturnFromAnExpiredFollower(t *testing.T) {
	withEnv(t, 2, sessionPartitions, func(t *testing.T, env *testEnv) {
		env.stubQuietPartitions(sessionPartitions)
		env.stubSessions()
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.Rack(rack), kgo.RecheckPreferredReplicaInterval(10*time.Second),
			rcconsumer.StableOffsetInterval(time.Hour)) // a refresh would unpark them too
		requireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, sessionPartitions, rcconsumer.Parked(c))
		require.EqualValues(t, follower, env.fetchesSince(env.fetchCount() - 1)[0].node)
		requireEmptyPoll(t, c, 7*time.Second)
		require.EqualValues(t, leader, env.fetchesSince(env.fetchCount() - 1)[0].node)
	})
}
