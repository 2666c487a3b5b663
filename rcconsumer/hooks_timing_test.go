package rcconsumer_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// atSecondRecord is a hook that runs while a poll returns offset 1.
type atSecondRecord func()

func (h atSecondRecord) OnFetchRecordUnbuffered(r *kgo.Record, polled bool) {
	if polled && r.Offset == 1 {
		h()
	}
}

func TestRecordsSurvivesAPanicInAHook(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c", "d")
		c := env.Consumer(rctest.StartAt(0), kgo.WithHooks(atSecondRecord(func() { panic("a bug") })))
		require.Panics(t, func() { c.Records(t.Context())(func(*kgo.Record, error) bool { return true }) })
		require.Equal(t, []int64{2, 3}, rctest.ReadOffsets(t, c, 2))
	})
}

func TestResumeDuringAHookReachesPolls(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		var c *rcconsumer.Consumer
		c = env.Consumer(rctest.StartAt(0), kgo.WithHooks(atSecondRecord(func() {
			c.PauseFetchTopics(rctest.Topic)
			c.PollFetches(rctest.NoWait)
			c.ResumeFetchTopics(rctest.Topic)
		})))
		env.Sleep(time.Second)
		env.Produce(rctest.Topic, 0, "c", "d")
		env.Sleep(time.Second)
		c.Records(t.Context())(func(r *kgo.Record, _ error) bool { return r.Offset < 1 })
		require.Equal(t, []int64{2, 3}, rctest.Offsets(c.PollFetches(rctest.NoWait)))
	})
}

type atFetchError func()

func (h atFetchError) OnFetchError(string, int32, error) { h() }

func TestSlowErrorHookDoesNotDelayMetadata(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var fail atomic.Bool
		env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if fail.Load() {
				return rctest.ErrorPartition(kerr.NotLeaderForPartition)
			}
			return rctest.EmptyPartition(0, 0)
		})
		link := env.NewLink()
		inHook, leave := make(chan struct{}), make(chan struct{})
		defer close(leave)
		env.Consumer(rctest.StartAt(0), link.Option(), rcconsumer.WithHooks(atFetchError(sync.OnceFunc(func() {
			close(inHook)
			<-leave
		}))))
		env.Sleep(7 * time.Second)
		before := link.Traffic().Requests[kmsg.Metadata]
		fail.Store(true)
		<-inHook
		env.Sleep(500 * time.Millisecond)
		require.Greater(t, link.Traffic().Requests[kmsg.Metadata], before)
	})
}
