package rctest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
)

// DirectClient is the direct assignment API shared by kgo.Client and Consumer.
type DirectClient interface {
	Poller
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
	_ DirectClient = (*kgo.Client)(nil)
	_ DirectClient = (*rcconsumer.Consumer)(nil)
)

// ForBothClients runs script once with a kgo.Client and once with a Consumer.
// The cluster has [Topic] with 3 partitions and "other" with 2. Each partition
// has 4 records with values "topic/partition/offset".
func ForBothClients(t *testing.T, script func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient)) {
	t.Helper()
	t.Parallel()
	for _, kind := range []string{"kgo", "rcconsumer"} {
		t.Run(kind, func(t *testing.T) {
			kgotest.SkipControl(t, kind)
			WithEnv(t, 2, 3, func(t *testing.T, env *Env) {
				require.NoError(t, env.CreateTopic("other", 2, nil))
				for p := range int32(3) {
					env.ProduceLabelled(Topic, p, 0, 4)
				}
				for p := range int32(2) {
					env.ProduceLabelled("other", p, 0, 4)
				}
				script(t, env, func(opts ...kgo.Opt) DirectClient {
					opts = append([]kgo.Opt{kgo.MetadataMaxAge(time.Second)}, opts...)
					if kind == "rcconsumer" {
						return env.Consumer(opts...)
					}
					return env.KgoClient(append([]kgo.Opt{
						kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500 * time.Millisecond),
					}, opts...)...)
				})
			})
		})
	}
}
