package rcconsumer_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// directClient is the direct assignment API shared by kgo.Client and Consumer.
type directClient interface {
	poller
	AddConsumeTopics(topics ...string)
	AddConsumePartitions(partitions map[string]map[int32]kgo.Offset)
	RemoveConsumePartitions(partitions map[string][]int32)
	PurgeTopicsFromConsuming(topics ...string)
	PurgeTopicsFromClient(topics ...string)
	GetConsumeTopics() []string
	SetOffsets(offsets map[string]map[int32]kgo.EpochOffset)
	PauseFetchPartitions(partitions map[string][]int32) map[string][]int32
	ResumeFetchPartitions(partitions map[string][]int32)
	PauseFetchTopics(topics ...string) []string
	ResumeFetchTopics(topics ...string)
	UpdateFetchMaxBytes(maxBytes, maxPartBytes int32)
	PollRecords(ctx context.Context, n int) kgo.Fetches
	BufferedFetchRecords() int64
	BufferedFetchBytes() int64
	Close()
}

var (
	_ directClient = (*kgo.Client)(nil)
	_ directClient = (*rcconsumer.Consumer)(nil)
)

// forBothClients runs script once with a kgo.Client and once with a Consumer.
// The cluster has [topic] with 3 partitions and "other" with 2. Each partition
// has 4 records with values "topic/partition/offset".
func forBothClients(t *testing.T, script func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient)) {
	t.Helper()
	t.Parallel()
	for _, kind := range []string{"kgo", "rcconsumer"} {
		t.Run(kind, func(t *testing.T) {
			withEnv(t, 2, 3, func(t *testing.T, env *testEnv) {
				require.NoError(t, env.CreateTopic("other", 2, nil))
				for p := range int32(3) {
					env.produceLabelled(topic, p, 0, 4)
				}
				for p := range int32(2) {
					env.produceLabelled("other", p, 0, 4)
				}
				script(t, env, func(opts ...kgo.Opt) directClient {
					opts = append([]kgo.Opt{kgo.MetadataMaxAge(time.Second)}, opts...)
					if kind == "rcconsumer" {
						return env.consumer(opts...)
					}
					return env.kgoClient(append([]kgo.Opt{
						kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500 * time.Millisecond),
					}, opts...)...)
				})
			})
		})
	}
}

// produceLabelled produces the values "topic/partition/offset" for offsets in
// [from, end).
func (env *testEnv) produceLabelled(to string, partition int32, from, end int) {
	env.t.Helper()
	var values []string
	for o := from; o < end; o++ {
		values = append(values, fmt.Sprintf("%s/%d/%d", to, partition, o))
	}
	env.produce(to, partition, values...)
}

// addPartitions increases a topic's partition count to count.
func (env *testEnv) addPartitions(of string, count int) {
	env.t.Helper()
	cl := env.kgoClient()
	defer cl.Close()
	_, err := kadm.NewClient(cl).UpdatePartitions(env.t.Context(), count, of)
	require.NoError(env.t, err)
}

// labels returns the values of a forBothClients partition, starting at offset
// first.
func labels(in string, partition int32, first int) (all []string) {
	for o := first; o < 4; o++ {
		all = append(all, fmt.Sprintf("%s/%d/%d", in, partition, o))
	}
	return all
}

// drain polls until a poll times out. It returns the record values and error
// messages, sorted.
func drain(c poller) []string {
	var got []string
	for {
		fs := poll(c, 5*time.Second)
		if timedOut(fs) {
			slices.Sort(got)
			return got
		}
		fs.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
		fs.EachError(func(topic string, partition int32, err error) {
			got = append(got, fmt.Sprintf("%s %d: %v", topic, partition, err))
		})
	}
}

func partition0At(o kgo.Offset) map[string]map[int32]kgo.Offset {
	return map[string]map[int32]kgo.Offset{topic: {0: o}}
}

func sorted(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return all
}

func exactly(offset int64) kgo.Offset { return kgo.NewOffset().At(offset) }
