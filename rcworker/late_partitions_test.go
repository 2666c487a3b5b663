package rcworker_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// The only commit lists so many failing keys that its metadata is full. A partition is added before the next member starts.
func TestRealDescriptionCarriesTheFirstCount(t *testing.T) {
	t.Parallel()
	const records = 2001
	for name, balancer := range map[string]kgo.Opt{"classic": kgo.Balancers(kgo.RangeBalancer()), "KIP-848": kgo.ServerSideBalancer()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
				f := &fixture{cluster, t}
				topic, group := f.Topic(t, kafkatest.TopicConfig{}), kafkatest.Name(t)
				opts := []kgo.Opt{balancer, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}
				awaitMetadata := func(prefix string) (metadata string) {
					kafkatest.Wait(t, "a commit", func(ctx context.Context) (string, bool) {
						commits, err := f.Admin().FetchOffsets(ctx, group)
						metadata = commits[topic][0].Metadata
						return fmt.Sprint(metadata, err), metadata != "" && strings.HasPrefix(metadata, prefix)
					})
					return metadata
				}

				cfg := rcworker.Config{Handle: failEverySecond, Retries: math.MaxInt, IsolateKeys: true}
				first := f.start(cfg, opts...)
				awaitMetadata("")
				f.Produce(t, topic, 0, keyedRecords(records, 1<<20, "first"))
				f.await("the other keys", func() bool { return first.Stats().Handled == records/2+1 })
				require.ErrorContains(t, first.stop(), "do not fit the metadata")
				metadata := awaitMetadata("rcworker/1:")
				require.Regexp(t, "^[^;]+;partitions=1$", metadata)
				require.Greater(t, len(metadata), 4000)
				require.NotContains(t, first.log.String(), "offset.metadata.max.bytes")

				_, err := f.Admin().UpdatePartitions(t.Context(), 2, topic)
				require.NoError(t, err)
				f.Partition(t, topic, 1)
				f.Produce(t, topic, 1, batchOf("abc"))
				var second journal
				f.start(rcworker.Config{Handle: second.handle, IsolateKeys: true}, opts...)
				f.await("all records", func() bool { return len(second.of(1)) == 3 && len(second.of(0)) >= records/2 })
				require.NotContains(t, second.of(0), int64(2), "the description says that it is finished")
			})
		})
	}
}
