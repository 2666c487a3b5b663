package fetchtest

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The buffer always admits one batch, regardless of BufferBytes.
func TestTinyBufferReadsEverything(t *testing.T) {
	for _, brokers := range []int{1, 3} {
		t.Run(map[int]string{1: "one broker", 3: "three brokers"}[brokers], func(t *testing.T) {
			rctest.WithEnv(t, brokers, 6, func(t *testing.T, env *rctest.Env) {
				for p := range int32(6) {
					env.Stub(p, batchtest.Data(0, 9).Size(1000), batchtest.Data(10, 19).Size(1000))
				}
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(1))
				require.Len(t, rctest.Read(t, c, 6*20), 6*20)
				require.Less(t, env.Elapsed(), rctest.Timeout)
			})
		})
	}
}

func TestBufferIsBoundedBetweenPolls(t *testing.T) {
	kafkatest.Slow(t)
	const limit, perFetch = 100_000, 20_000
	rctest.WithEnv(t, 2, 8, func(t *testing.T, env *rctest.Env) {
		for p := range int32(8) {
			var log batchtest.Log
			for o := range int64(100) {
				log = append(log, batchtest.Data(o, o).Size(1000))
			}
			env.Stub(p, log...)
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(limit), kgo.FetchMaxBytes(perFetch))
		polled, count := 0, 0
		for count < 800 {
			time.Sleep(5 * time.Second)
			env.Lock()
			fetched := 0
			for _, f := range env.Fetches {
				fetched += f.Bytes
			}
			env.Unlock()
			require.LessOrEqual(t, fetched-polled, limit+perFetch)
			ctx, cancel := context.WithTimeout(t.Context(), rctest.Timeout)
			fs := c.PollRecords(ctx, 20)
			cancel()
			require.NoError(t, fs.Err())
			fs.EachRecord(func(r *kgo.Record) { polled += len(batchtest.Data(r.Offset, r.Offset).Size(1000).Bytes()); count++ })
		}
		require.Less(t, env.FetchesDuring(10*time.Second), 60)
	})
}

func TestBufferedRecordsAreDownloadedOnce(t *testing.T) {
	for name, between := range map[string]func(*rctest.Env, *rcconsumer.Consumer){
		"pause and resume": func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			env.Sleep(10 * time.Millisecond)
			require.Empty(env.T, c.PollFetches(rctest.NoWait))
			c.ResumeFetchTopics(rctest.Topic)
		},
		"seek to the position": func(_ *rctest.Env, c *rcconsumer.Consumer) {
			c.SetOffsets(rctest.EpochOffsets(rctest.Position(c).NextEpoch, rctest.Position(c).Next))
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.BatchesOf(32, 250, 500, batchtest.None)...)
				c := env.Consumer(rctest.StartAt(0))
				for o := new(rctest.OrderCheck); o.Total < 8000; between(env, c) {
					o.Poll(t, c, 100)
				}
				stats := c.Stats()[rctest.Topic][0]
				require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes)
			})
		})
	}
}

func TestPausedDataIsEvictedForOtherPartitions(t *testing.T) {
	kafkatest.Slow(t)
	for name, limit := range map[string]kgo.Opt{
		"BufferBytes": rcconsumer.BufferBytes(1), "FetchMaxBytes": kgo.FetchMaxBytes(rctest.MiB),
		"one fetch": kgo.MaxConcurrentFetches(1), "on demand": kgo.MaxConcurrentFetches(0),
	} {
		for brokers := 1; brokers <= 2; brokers++ {
			t.Run(fmt.Sprint(name, " ", brokers), func(t *testing.T) {
				rctest.WithEnv(t, brokers, 2, func(t *testing.T, env *rctest.Env) {
					for p := range int32(2) {
						env.Stub(p, rctest.BatchesOf(10, 10, 30_000, batchtest.None)...)
					}
					c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), limit)
					var o rctest.OrderCheck
					paused := map[string][]int32{rctest.Topic: {o.Poll(t, c, 1)}}
					env.Sleep(time.Second)
					c.PauseFetchPartitions(paused)
					o.ReadTo(t, c, 101)
					c.ResumeFetchPartitions(paused)
					o.ReadTo(t, c, 200)
				})
			})
		}
	}
}

func TestPausedDataIsEvictedOnlyWhenNeeded(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(10, 100, 100, batchtest.None)...)
		env.Stub(1)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.MaxConcurrentFetches(1))
		for o := new(rctest.OrderCheck); o.Total < 1000; {
			paused := c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {o.Poll(t, c, 50)}})
			env.Sleep(time.Second)
			c.ResumeFetchPartitions(paused)
		}
		stats := c.Stats()[rctest.Topic][0]
		require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes)
	})
}

func TestBufferedFetchRecordsAndBytes(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics(rctest.Topic))
		// kgo buffers one response and fetches no more until it is polled.
		rctest.Eventually(t, "some records", func() bool { return c.BufferedFetchRecords() > 0 && c.BufferedFetchBytes() > 0 })
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {1}})
		rctest.Eventually(t, "the removed partition's records to be dropped", func() bool { n := c.BufferedFetchRecords(); return n == 0 || n == 4 || n == 8 })
		require.Len(t, rctest.Drain(c), 8)
		require.Zero(t, c.BufferedFetchRecords())
		synctest.Wait() // for the fetcher to release the response
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestBufferedFetchRecordsIncludesLegacyMessages(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.MessageV1(0, 0), batchtest.MessageV1(1, 1), batchtest.Data(2, 4))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return c.BufferedFetchRecords() == 2+3 })
		require.Equal(t, rctest.OffsetRange(0, 0), rctest.Offsets(c.PollRecords(t.Context(), 1)))
		require.Equal(t, int64(4), c.BufferedFetchRecords())
		require.Equal(t, rctest.OffsetRange(1, 2), rctest.Offsets(c.PollRecords(t.Context(), 2)))
		require.Equal(t, int64(2), c.BufferedFetchRecords(), "the remainder of the decoded batch")
		held := c.BufferedFetchBytes()
		require.Positive(t, held)
		require.Equal(t, rctest.OffsetRange(3, 4), rctest.ReadOffsets(t, c, 2))
		synctest.Wait() // for the fetcher to release the response
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestBufferedFetchRecordsExcludesAbortedData(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1)).Aborted = batchtest.Aborted(1, 0)
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).CaughtUp() })
		require.Zero(t, c.BufferedFetchRecords())
		synctest.Wait() // for the fetcher to release the response
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestPausedStoppedPartitionReleasesBuffer(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Offset > 0 {
				return rctest.EmptyPartition(pf.Offset, pf.Offset)
			}
			p := batchtest.Log{batchtest.Data(0, 0).Size(6000), batchtest.Data(1, 1).Txn(7), batchtest.Abort(2, 7)}.Partition(nil)
			p.HighWatermark = 3
			p.LastStableOffset = 3
			return p
		})
		stub := env.Stub(1)
		c := env.Consumer(rctest.FirstPartitions(2), rcconsumer.BufferBytes(6600), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		rctest.Eventually(t, "the first response", func() bool { return rctest.Position(c).HighWatermark == 3 })
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4)}
			stub.HW = 5
			stub.LSO = 5
		})
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		var anomaly *rcconsumer.AnomalyError
		require.ErrorAs(t, rctest.PollError(t, c).Err, &anomaly)
	})
}

func TestIdleBrokerKeepsNoLargeReservation(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(10, 1, 90_000, batchtest.None)...)
		env.Stub(1, rctest.BatchesOf(1, 1, 90_000, batchtest.None)...)
		c, began := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(50_000)), time.Now()
		for o := new(rctest.OrderCheck); o.Total < 11; env.Sleep(time.Millisecond) {
			o.Poll(t, c, 1)
		}
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

func TestLargeResponseDelaysNextFetchUntilPolledOrPaused(t *testing.T) {
	for name, release := range map[string]func(*rcconsumer.Consumer){
		"poll":  func(c *rcconsumer.Consumer) { c.PollRecords(context.Background(), 1) },
		"pause": func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {1}}) },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				log := rctest.BatchesOf(25, 1, 100_000, batchtest.None)
				env.Stub(0, log...)
				env.Stub(1, log...)
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
				env.Sleep(time.Second)
				require.Equal(t, 1, env.FetchCount())
				release(c)
				env.Sleep(time.Second)
				require.Equal(t, 2, env.FetchCount())
			})
		})
	}
}

func TestPollFetchesLimitsTheRecordCount(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(25, 1000, 0, batchtest.None)...)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, 10_000, c.PollFetches(t.Context()).NumRecords())
		require.Equal(t, 15_000, c.PollRecords(t.Context(), 20_000).NumRecords())
	})
}
