package rcconsumer_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// The buffer always admits one batch, regardless of BufferBytes.
func TestTinyBufferReadsEverything(t *testing.T) {
	for _, brokers := range []int{1, 3} {
		t.Run(map[int]string{1: "one broker", 3: "three brokers"}[brokers], func(t *testing.T) {
			withEnv(t, brokers, 6, func(t *testing.T, env *testEnv) {
				for p := range int32(6) {
					env.stub(p, batchtest.Data(0, 9).Size(1000), batchtest.Data(10, 19).Size(1000))
				}
				c := env.consumer(kgo.ConsumeTopics(topic), rcconsumer.BufferBytes(1))
				require.Len(t, read(t, c, 6*20), 6*20)
				require.Less(t, env.elapsed(), testTimeout)
			})
		})
	}
}

func TestBufferIsBoundedBetweenPolls(t *testing.T) {
	const limit, perFetch = 100_000, 20_000
	withEnv(t, 2, 8, func(t *testing.T, env *testEnv) {
		for p := range int32(8) {
			var log batchtest.Log
			for o := range int64(100) {
				log = append(log, batchtest.Data(o, o).Size(1000))
			}
			env.stub(p, log...)
		}
		c := env.consumer(kgo.ConsumeTopics(topic), rcconsumer.BufferBytes(limit), kgo.FetchMaxBytes(perFetch))
		polled, count := 0, 0
		for count < 800 {
			time.Sleep(5 * time.Second)
			env.Lock()
			fetched := 0
			for _, f := range env.fetches {
				fetched += f.bytes
			}
			env.Unlock()
			require.LessOrEqual(t, fetched-polled, limit+perFetch)
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			fs := c.PollRecords(ctx, 20)
			cancel()
			require.NoError(t, fs.Err())
			fs.EachRecord(func(r *kgo.Record) { polled += len(batchtest.Data(r.Offset, r.Offset).Size(1000).Bytes()); count++ })
		}
		require.Less(t, env.fetchesDuring(10*time.Second), 60)
	})
}

func TestBufferedRecordsAreDownloadedOnce(t *testing.T) {
	for name, between := range map[string]func(*testEnv, *rcconsumer.Consumer){
		"pause and resume": func(env *testEnv, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(topic)
			env.sleep(10 * time.Millisecond)
			require.Empty(env.t, c.PollFetches(noWait))
			c.ResumeFetchTopics(topic)
		},
		"seek to the position": func(_ *testEnv, c *rcconsumer.Consumer) {
			c.SetOffsets(epochOffsets(position(c).NextEpoch, position(c).Next))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchesOf(32, 250, 500, batchtest.None)...)
				c := env.consumer(startAt(0))
				for o := new(orderCheck); o.total < 8000; between(env, c) {
					o.poll(t, c, 100)
				}
				stats := c.Stats()[topic][0]
				require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes)
			})
		})
	}
}

func TestPausedDataIsEvictedForOtherPartitions(t *testing.T) {
	for name, limit := range map[string]kgo.Opt{
		"BufferBytes": rcconsumer.BufferBytes(1), "FetchMaxBytes": kgo.FetchMaxBytes(mib),
		"one fetch": kgo.MaxConcurrentFetches(1), "on demand": kgo.MaxConcurrentFetches(0),
	} {
		for brokers := 1; brokers <= 2; brokers++ {
			t.Run(fmt.Sprint(name, " ", brokers), func(t *testing.T) {
				withEnv(t, brokers, 2, func(t *testing.T, env *testEnv) {
					for p := range int32(2) {
						env.stub(p, batchesOf(10, 10, 30_000, batchtest.None)...)
					}
					c := env.consumer(kgo.ConsumeTopics(topic), limit)
					var o orderCheck
					paused := map[string][]int32{topic: {o.poll(t, c, 1)}}
					env.sleep(time.Second)
					c.PauseFetchPartitions(paused)
					o.readTo(t, c, 101)
					c.ResumeFetchPartitions(paused)
					o.readTo(t, c, 200)
				})
			})
		}
	}
}

func TestPausedDataIsEvictedOnlyWhenNeeded(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchesOf(10, 100, 100, batchtest.None)...)
		env.stub(1)
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.MaxConcurrentFetches(1))
		for o := new(orderCheck); o.total < 1000; {
			paused := c.PauseFetchPartitions(map[string][]int32{topic: {o.poll(t, c, 50)}})
			env.sleep(time.Second)
			c.ResumeFetchPartitions(paused)
		}
		stats := c.Stats()[topic][0]
		require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes)
	})
}

func TestBufferedFetchRecordsAndBytes(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		// kgo buffers one response and fetches no more until it is polled.
		eventually(t, "some records", func() bool { return c.BufferedFetchRecords() > 0 && c.BufferedFetchBytes() > 0 })
		c.RemoveConsumePartitions(map[string][]int32{topic: {1}})
		eventually(t, "the removed partition's records to be dropped", func() bool { n := c.BufferedFetchRecords(); return n == 0 || n == 4 || n == 8 })
		require.Len(t, drain(c), 8)
		require.Zero(t, c.BufferedFetchRecords())
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestBufferedFetchRecordsIncludesLegacyMessages(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.MessageV1(0, 0), batchtest.MessageV1(1, 1), batchtest.Data(2, 4))
		c := env.consumer(startAt(0))
		eventually(t, "the fetch", func() bool { return c.BufferedFetchRecords() == 2+3 })
		require.Equal(t, offsetRange(0, 0), offsets(c.PollRecords(t.Context(), 1)))
		require.Equal(t, int64(4), c.BufferedFetchRecords())
		require.Equal(t, offsetRange(1, 2), offsets(c.PollRecords(t.Context(), 2)))
		require.Equal(t, int64(2), c.BufferedFetchRecords(), "the remainder of the decoded batch")
		held := c.BufferedFetchBytes()
		require.Positive(t, held)
		require.Equal(t, offsetRange(3, 4), readOffsets(t, c, 2))
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestBufferedFetchRecordsExcludesAbortedData(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1)).aborted = batchtest.Aborted(1, 0)
		c := env.consumer(startAt(0))
		eventually(t, "the fetch", func() bool { return position(c).CaughtUp() })
		require.Zero(t, c.BufferedFetchRecords())
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestPausedStoppedPartitionReleasesBuffer(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.offset > 0 {
				return emptyPartition(pf.offset, pf.offset)
			}
			p := batchtest.Log{batchtest.Data(0, 0).Size(6000), batchtest.Data(1, 1).Txn(7), batchtest.Abort(2, 7)}.Partition(nil)
			p.HighWatermark, p.LastStableOffset = 3, 3
			return p
		})
		stub := env.stub(1)
		c := env.consumer(firstPartitions(2), rcconsumer.BufferBytes(6600), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		eventually(t, "the first response", func() bool { return position(c).HighWatermark == 3 })
		c.PauseFetchPartitions(map[string][]int32{topic: {0}})
		env.update(func() { stub.log, stub.hw, stub.lso = batchtest.Log{batchtest.Data(0, 4)}, 5, 5 })
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		c.ResumeFetchPartitions(map[string][]int32{topic: {0}})
		require.Equal(t, []int64{0}, readOffsets(t, c, 1))
		var anomaly *rcconsumer.AnomalyError
		require.ErrorAs(t, pollError(t, c).Err, &anomaly)
	})
}

func TestIdleBrokerKeepsNoLargeReservation(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchesOf(10, 1, 90_000, batchtest.None)...)
		env.stub(1, batchesOf(1, 1, 90_000, batchtest.None)...)
		c, began := env.consumer(kgo.ConsumeTopics(topic), rcconsumer.BufferBytes(50_000)), time.Now()
		for o := new(orderCheck); o.total < 11; env.sleep(time.Millisecond) {
			o.poll(t, c, 1)
		}
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

func TestLargeResponseDelaysNextFetchUntilPolledOrPaused(t *testing.T) {
	for name, release := range map[string]func(*rcconsumer.Consumer){
		"poll":  func(c *rcconsumer.Consumer) { c.PollRecords(context.Background(), 1) },
		"pause": func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(map[string][]int32{topic: {1}}) },
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				log := batchesOf(25, 1, 100_000, batchtest.None)
				env.stub(0, log...)
				env.stub(1, log...)
				c := env.consumer(kgo.ConsumeTopics(topic))
				env.sleep(time.Second)
				require.Equal(t, 1, env.fetchCount())
				release(c)
				env.sleep(time.Second)
				require.Equal(t, 2, env.fetchCount())
			})
		})
	}
}

func TestPollFetchesLimitsTheRecordCount(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchesOf(25, 1000, 0, batchtest.None)...)
		c := env.consumer(startAt(0))
		require.Equal(t, 10_000, c.PollFetches(t.Context()).NumRecords())
		require.Equal(t, 15_000, c.PollRecords(t.Context(), 20_000).NumRecords())
	})
}
