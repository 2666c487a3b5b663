package grouptest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

var patternGroups = map[string][]kgo.Opt{
	"no group": nil,
	"classic":  {kgo.ConsumerGroup("g"), kgo.Balancers(kgo.RangeBalancer())},
	"KIP-848":  {kgo.ConsumerGroup("g"), kip848},
}

// forEachPattern passes the options of a consumer that starts at the end of the topics that match "t".
func forEachPattern(t *testing.T, partitions int32, test func(*testing.T, *rctest.Env, []kgo.Opt)) {
	t.Parallel()
	for name, group := range patternGroups {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				test(t, env, slices.Concat(group, []kgo.Opt{kgo.ConsumeTopics("^t$"), kgo.ConsumeRegex(), rctest.StartAtEnd, kgo.FetchMaxWait(5 * time.Second)}))
			})
		})
	}
}

// produceAged writes one record of each age. Its value is that age.
func produceAged(env *rctest.Env, ages ...time.Duration) {
	cl := env.KgoClient()
	defer cl.Close()
	for _, age := range ages {
		r := &kgo.Record{Topic: rctest.Topic, Value: []byte(age.String()), Timestamp: time.Now().Add(-age)}
		require.NoError(env.T, cl.ProduceSync(env.T.Context(), r).FirstErr())
	}
}

func createAged(env *rctest.Env, ages ...time.Duration) {
	require.NoError(env.T, env.CreateTopic(rctest.Topic, 1, nil))
	produceAged(env, ages...)
}

// To the consumer, these are topics that an ACL reveals.
func TestPatternReadsOnlyTheLastMinutesOfAnOldTopic(t *testing.T) {
	forEachPattern(t, 0, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		c := env.Consumer(opts...)
		env.Sleep(time.Hour + time.Minute) // between two Metadata requests
		createAged(env, 30*time.Minute, 10*time.Minute, time.Minute)
		require.Equal(t, []string{"1m0s"}, valuesAfterDiscovery(env, c))
	})
}

func TestPatternReadsNothingFromBeforeTheConsumer(t *testing.T) {
	forEachPattern(t, 0, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		c := env.Consumer(opts...)
		env.Sleep(time.Minute)
		createAged(env, 2*time.Minute, time.Second)
		require.Equal(t, []string{"1s"}, valuesAfterDiscovery(env, c))
	})
}

func TestFirstMatchStartsAtTheEndWhateverItsTimestamps(t *testing.T) {
	forEachPattern(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		produceAged(env, -time.Hour, time.Hour)
		require.Empty(t, valuesAfterDiscovery(env, env.Consumer(opts...)))
	})
}

func TestPurgedMatchStartsAtTheEnd(t *testing.T) {
	forEachPattern(t, 0, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		c := env.Consumer(append(opts, kgo.MetadataMaxAge(time.Minute), rcconsumer.CommitThroughMarkers(false), kgo.AutoCommitInterval(time.Hour))...)
		env.Sleep(time.Minute + time.Second)
		createAged(env, 0)
		env.Sleep(2 * time.Minute)
		rctest.Purge(c)
		c.AddConsumeTopics(rctest.Topic) // it has no effect with a pattern
		require.Empty(t, valuesAfterDiscovery(env, c))
	})
}

func TestPatternReadsATopicThatReturnsAfterItsDeletion(t *testing.T) {
	forEachPattern(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		c := env.Consumer(append(opts, kgo.MetadataMaxAge(time.Minute))...)
		env.Sleep(time.Minute)
		require.NoError(t, env.DeleteTopic(rctest.Topic))
		valuesAfterDiscovery(env, c)
		createAged(env, 0)
		require.Equal(t, []string{"0s"}, valuesAfterDiscovery(env, c))
	})
}

func TestGroupThatNeverCommitsRepeatsAFoundTopicOnlyAtFirst(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 0, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(append(patternGroups["classic"][:2:2], kgo.ConsumeTopics("^t$"), kgo.ConsumeRegex(), rctest.StartAtEnd, rctest.ManualCommit)...)
		env.Sleep(time.Minute)
		createAged(env, 0)
		require.Len(t, valuesAfterDiscovery(env, c), 1)
		env.Sleep(5 * time.Minute)
		c.ForceRebalance()
		require.Empty(t, valuesAfterDiscovery(env, c))
	})
}

func TestAdjustmentSeesNoCommitInAFoundTopic(t *testing.T) {
	t.Parallel()
	for stored, want := range map[int64][]string{-1: {"1s"}, 0: {"1h0m0s", "1s"}} { // -1 leaves the start as it is
		t.Run(fmt.Sprint(stored), func(t *testing.T) {
			rctest.WithEnv(t, 1, 0, func(t *testing.T, env *rctest.Env) {
				adjust := rctest.AdjustOffsets(func(starts map[string]map[int32]kgo.Offset) {
					if start, ok := starts[rctest.Topic][0]; ok && start.EpochOffset().Offset < stored {
						starts[rctest.Topic][0] = rctest.Exactly(stored)
					}
				})
				c := env.Consumer(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("^t$"), kgo.ConsumeRegex(), rctest.StartAtEnd, adjust)
				env.Sleep(time.Minute)
				createAged(env, time.Hour, time.Second)
				require.Equal(t, want, valuesAfterDiscovery(env, c))
			})
		})
	}
}

func TestSlowRebalanceSkipsNothingOfAFoundTopic(t *testing.T) {
	rctest.WithEnv(t, 1, 0, func(t *testing.T, env *rctest.Env) {
		slow := rcconsumer.OnOffsetsFetched(func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error {
			time.Sleep(40 * time.Second)
			return nil
		})
		c := env.Consumer(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("^t$"), kgo.ConsumeRegex(), rctest.StartAtEnd, kgo.MetadataMaxAge(10*time.Second), slow)
		env.Sleep(time.Minute)
		createAged(env, 0)
		require.Len(t, valuesAfterDiscovery(env, c), 1)
	})
}

func TestRealPatternReadsACreatedTopic(t *testing.T) {
	t.Parallel()
	for name, group := range patternGroups {
		for _, client := range []string{"kgo", "rcconsumer", "session"} {
			if group == nil && client == "session" {
				continue
			}
			t.Run(name+"/"+client, func(t *testing.T) {
				kgotest.SkipControl(t, client)
				t.Parallel()
				kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
					first := cluster.Topic(t, kafkatest.TopicConfig{})
					prefix := first[:strings.LastIndex(first, "-")] // of this test's topics
					opts := append(slices.Clip(group), kgo.ConsumeTopics("^"+prefix+"-.*$"), kgo.ConsumeRegex(), rctest.StartAtEnd,
						kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(2*time.Second))
					if group != nil {
						opts = append(opts, kgo.ConsumerGroup(kafkatest.Name(t)))
					}
					c := newMember(t, cluster, client, opts...)
					firstOffsetRead(t, cluster, c, first, 0)

					created := cluster.Topic(t, kafkatest.TopicConfig{})
					cluster.Produce(t, created, 0, kafkatest.Values(rctest.Values(6)...))
					offset := firstOffsetRead(t, cluster, c, created, 0)
					if client == "kgo" { // it may find the topic before the records
						t.Log("kgo starts at offset", offset)
					} else {
						require.Zero(t, offset)
					}
				})
			})
		}
	}
}
