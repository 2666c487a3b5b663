package fetchtest

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// allocationsPerFetch tails six partitions, of which each response has one record. The counts
// include the broker's, so only their difference between clients has a meaning.
func allocationsPerFetch(t *testing.T, start func(*rctest.Env, ...kgo.Opt) rctest.Poller) (objects, bytes float64) {
	const partitions, fetches = 6, 500
	rctest.WithSerialEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			env.Stub(p)
		}
		env.StubFunc(0, func(q rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			return batchtest.Log{batchtest.Data(q.Offset, q.Offset)}.Partition(nil)
		})
		env.Update(func() { env.FetchDelay = time.Millisecond })
		c := start(env, kgo.ConsumeTopics(rctest.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.DisableFetchSessions())
		var before, after runtime.MemStats
		for range 2 { // the first round includes the start
			runtime.ReadMemStats(&before)
			for n := 0; n < fetches; {
				n += c.PollFetches(t.Context()).NumRecords()
			}
			runtime.ReadMemStats(&after)
		}
		objects = float64(after.Mallocs-before.Mallocs) / fetches
		bytes = float64(after.TotalAlloc-before.TotalAlloc) / fetches
	})
	return objects, bytes
}

func TestAllocationsPerFetch(t *testing.T) {
	kafkatest.Slow(t)
	kgotest.SkipUnlessTested(t)
	if bubble.RaceDetector {
		t.Skip("the race detector empties pools at random")
	}
	objects, bytes := allocationsPerFetch(t, func(env *rctest.Env, opts ...kgo.Opt) rctest.Poller { return env.Consumer(opts...) })
	kgoObjects, kgoBytes := allocationsPerFetch(t, func(env *rctest.Env, opts ...kgo.Opt) rctest.Poller { return env.KgoClient(opts...) })
	t.Logf("%.0f objects and %.0f bytes fewer than kgo", kgoObjects-objects, kgoBytes-bytes)
	require.Less(t, objects, kgoObjects-14)
	require.Less(t, bytes, kgoBytes-2000)
}
