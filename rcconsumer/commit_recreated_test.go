package rcconsumer_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// commitRecorder records the offsets and topic IDs of OffsetCommit requests.
type commitRecorder struct {
	mu      sync.Mutex
	offsets []int64
	ids     [][16]byte
}

func (env *testEnv) recordCommits() *commitRecorder {
	s := new(commitRecorder)
	env.ControlKey(int16(kmsg.OffsetCommit), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, rt := range kreq.(*kmsg.OffsetCommitRequest).Topics {
			for _, rp := range rt.Partitions {
				s.offsets, s.ids = append(s.offsets, rp.Offset), append(s.ids, rt.TopicID)
			}
		}
		return nil, nil, false
	})
	return s
}

func (env *testEnv) recreateTopic() {
	env.t.Helper()
	require.NoError(env.t, env.DeleteTopic(topic))
	require.NoError(env.t, env.CreateTopic(topic, 1, nil))
}

// Offsets of a deleted topic are invalid in a new topic with the same name. From
// OffsetCommit v10 the broker checks the topic ID. With older versions, only the
// consumer can.
func TestOldOffsetsAreNotCommittedToRecreatedTopic(t *testing.T) {
	byName := kversion.Stable()
	byName.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	clusters := map[string][]kfake.Opt{"by ID": nil, "by name": {kfake.MaxVersions(byName)}}
	protocols := map[string][]kgo.Opt{"classic": nil, "KIP-848": {kgo.ServerSideBalancer()}}
	subscriptions := map[string][]kgo.Opt{
		"named": {kgo.ConsumeTopics(topic)}, "regex": {kgo.ConsumeRegex(), kgo.ConsumeTopics("^" + topic + "$")},
	}
	for cluster, fakes := range clusters {
		for protocol, opts := range protocols {
			for subscription, topics := range subscriptions {
				t.Run(cluster+" "+protocol+" "+subscription, func(t *testing.T) {
					withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
						// A blocked commit would also block a classic rebalance.
						testCommitAfterRecreation(t, env, protocol == "KIP-848", append(append([]kgo.Opt{kgo.MetadataMaxAge(2 * commitInterval)}, opts...), topics...))
					}, fakes...)
				})
			}
		}
	}
}

func testCommitAfterRecreation(t *testing.T, env *testEnv, hold bool, opts []kgo.Opt) {
	env.produce(topic, 0, values(9)...)
	all := append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.AutoCommitInterval(commitInterval), kgo.GreedyAutoCommit()}, opts...)
	c := env.consumer(all...)
	readOffsets(t, c, 9)
	eventually(t, "the first commit", func() bool { return env.committed(0) == 9 })

	release := func() commitResult { return commitResult{} }
	if hold {
		release = startBlockedCommit(c, epochOffsets(1, 8))
	}
	env.recreateTopic()
	env.produce(topic, 0, values(3)...)
	seen := env.recordCommits()
	id := env.TopicInfo(topic).TopicID
	time.Sleep(10 * commitInterval)
	require.NotContains(t, release().results, "t/0 <nil>", "the commit for the old topic must fail")
	require.Equal(t, []int64{0, 1, 2}, readIgnoringErrors(t, c, 3))
	eventually(t, "the commit in the new topic", func() bool { return env.committed(0) == 3 })
	time.Sleep(5 * commitInterval)
	require.EqualValues(t, 3, env.committed(0))
	seen.mu.Lock()
	defer seen.mu.Unlock()
	for i := range seen.offsets {
		if seen.ids[i] == id || seen.ids[i] == [16]byte{} {
			require.EqualValues(t, 3, seen.offsets[i])
		}
	}
}
