package offsettest

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// follow polls in the background until the test ends. A size of 0 selects the iterator.
func follow(t *testing.T, c *rcconsumer.Consumer, pollSize int, each func(*kgo.Record)) {
	var polling sync.WaitGroup
	t.Cleanup(polling.Wait)
	polling.Go(func() {
		for pollSize > 0 && t.Context().Err() == nil {
			c.PollRecords(t.Context(), pollSize).EachRecord(each)
		}
		for r, err := range c.Records(t.Context()) {
			if err == nil {
				each(r)
			}
		}
	})
}

func startWait(t *testing.T, c *rcconsumer.Consumer, end rcconsumer.End) <-chan error {
	result := make(chan error, 1)
	go func() { result <- c.WaitProcessed(t.Context(), end) }()
	return result
}

func TestWaitProcessedWaitsForTheHandlerOfTheLastRecord(t *testing.T) {
	for name, pollSize := range map[string]int{"Records": 0, "polls of 1": 1, "polls of 100": 100} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
				var handled atomic.Int64
				follow(t, c, pollSize, func(*kgo.Record) {
					env.Sleep(time.Second)
					handled.Add(1)
				})
				for round := range int64(3) {
					env.Produce(rctest.Topic, 0, "a", "b")
					env.Produce(rctest.Topic, 1, "c")
					require.NoError(t, c.WaitProcessed(t.Context(), rcconsumer.ToHighWatermark))
					require.Equal(t, 3*(round+1), handled.Load())
				}
			})
		})
	}
}

func TestOnlyAWaitForTheHighWatermarkWaitsForAnOpenTransaction(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		follow(t, c, 0, func(*kgo.Record) {})
		endTxn := env.BeginTxn(rctest.Topic, 0, "open")
		whole := startWait(t, c, rcconsumer.ToHighWatermark)
		rctest.RequireStillWaiting(t, whole, 2*time.Second)
		require.NoError(t, rctest.WaitResult(t, startWait(t, c, rcconsumer.ToLastStableOffset), time.Second))

		err := c.WaitProcessed(rctest.OneSecondContext(t), rcconsumer.ToHighWatermark)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "an open transaction begins at offset 0")

		env.BeginTxn(rctest.Topic, 0, "later")
		endTxn(true)
		require.NoError(t, rctest.WaitResult(t, whole, 2*time.Second))
	})
}

func TestWaitProcessedOfAQuietConsumerTakesOneRoundTrip(t *testing.T) {
	rctest.WithEnv(t, 3, 6, func(t *testing.T, env *rctest.Env) {
		const roundTrip = 100 * time.Millisecond
		link := env.NewLink()
		link.SetShape(testnet.Shape{RoundTrip: roundTrip})
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), link.Option())
		follow(t, c, 0, func(*kgo.Record) {})
		var took time.Duration
		for range 10 { // the first calls open connections
			began := time.Now()
			require.NoError(t, c.WaitProcessed(t.Context(), rcconsumer.ToHighWatermark))
			took = time.Since(began)
		}
		require.Less(t, took, 2*roundTrip)
	})
}

// Partition 0 has 100 records before its end. For each of them, partition 1 gets ten.
func TestPartitionsPastTheirEndsGiveWayToTheFirstWait(t *testing.T) {
	kafkatest.Slow(t)
	for name, ends := range map[string][]rcconsumer.End{
		"high watermark": {rcconsumer.ToHighWatermark}, "LSO": {rcconsumer.ToLastStableOffset},
		"both": {rcconsumer.ToHighWatermark, rcconsumer.ToLastStableOffset},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				backlog, busy := env.Stub(0), env.Stub(1)
				for range 100 {
					env.AppendLog(backlog, batchtest.Data(backlog.HW, backlog.HW).Size(100_000))
				}
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxPartitionBytes(1))
				var waits []<-chan error
				for _, end := range ends {
					waits = append(waits, startWait(t, c, end))
				}
				var next int64
				var others atomic.Int64
				follow(t, c, 0, func(r *kgo.Record) {
					env.Sleep(10 * time.Millisecond)
					if r.Partition == 0 {
						env.AppendLog(busy, batchtest.Data(next, next+9))
						next += 10
					} else {
						others.Add(1)
					}
				})
				for _, wait := range waits {
					require.NoError(t, rctest.WaitResult(t, wait, time.Minute))
				}
				require.Less(t, others.Load(), int64(100))
				rctest.Eventually(t, "the records of the busy partition", func() bool { return others.Load() == 1000 })
			})
		})
	}
}

func TestWaitProcessedFails(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		require.ErrorContains(t, env.Consumer(rctest.InGroup()...).WaitProcessed(t.Context(), rcconsumer.ToHighWatermark), "kgo.ConsumerGroup")

		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		require.ErrorContains(t, c.WaitProcessed(t.Context(), 7), "unknown End")
		env.Produce(rctest.Topic, 0, "unread")
		wait := startWait(t, c, rcconsumer.ToHighWatermark)
		rctest.RequireStillWaiting(t, wait, time.Second)
		c.Close()
		require.ErrorIs(t, rctest.WaitResult(t, wait, time.Second), kgo.ErrClientClosed)
	})
}
