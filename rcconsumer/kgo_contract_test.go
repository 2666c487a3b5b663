package rcconsumer_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

func TestSeekWithoutAnEpochIsNotATruncation(t *testing.T) {
	beside(t, func(t *testing.T, w *world, start func(...kgo.Opt) mover) {
		w.becomes(w.forge(0), 1, written(0, 0, 9), written(1, 10, 99))
		w.leads([2]int32{0, 1})
		w.ends(epochEnds{0: endOf(0, 10)})
		c := start(startAt(0))
		collectRecords(t, c, 100)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Offset: 80}}})
		require.Equal(t, span(80, 99), offsets(poll(c, patience)))
	})
}

func TestBufferedRecordsAreDownloadedOnce(t *testing.T) {
	for name, between := range map[string]func(*world, *rcconsumer.Consumer){
		"pause and resume": func(w *world, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(topic)
			w.pause(10 * time.Millisecond)
			require.Empty(w.t, c.PollFetches(noWait))
			c.ResumeFetchTopics(topic)
		},
		"seek to the position": func(_ *world, c *rcconsumer.Consumer) { c.SetOffsets(eachAt(position(c).NextEpoch, position(c).Next)) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(t *testing.T, w *world) {
				w.forge(0, batchesOf(32, 250, 500, batchtest.None)...)
				c := w.consumer(startAt(0))
				for o := new(orderCheck); o.total < 8000; between(w, c) {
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
				inWorld(t, brokers, 2, func(t *testing.T, w *world) {
					for p := range int32(2) {
						w.forge(p, batchesOf(10, 10, 30_000, batchtest.None)...)
					}
					c := w.consumer(kgo.ConsumeTopics(topic), limit)
					var o orderCheck
					paused := map[string][]int32{topic: {o.poll(t, c, 1)}}
					w.pause(time.Second)
					c.PauseFetchPartitions(paused)
					o.readTo(t, c, 101)
					c.ResumeFetchPartitions(paused)
					o.readTo(t, c, 200)
				})
			})
		}
	}
}

// Durations are measured on the synctest clock.
func TestChangesDoNotWaitForAnIdleLongPoll(t *testing.T) {
	first := map[string][]int32{topic: {0}}
	for name, change := range map[string]func(*world, *rcconsumer.Consumer){
		"seek": func(_ *world, c *rcconsumer.Consumer) { seek(c, 0) },
		"swap": func(_ *world, c *rcconsumer.Consumer) {
			c.RemoveConsumePartitions(first)
			c.AddConsumePartitions(at0(kgo.NewOffset().AtStart()))
		},
		"resume": func(_ *world, c *rcconsumer.Consumer) {
			c.PauseFetchPartitions(first)
			seek(c, 0)
			c.ResumeFetchPartitions(first)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 2, func(t *testing.T, w *world) {
				w.produce(topic, 0, "a")
				l := &cable{w: w}
				c := w.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(5*time.Second), kgo.Dialer(l.dial))
				read(t, c, 1)
				for range 100 {
					silent(t, c, 33*time.Millisecond)
					began := time.Now()
					change(w, c)
					read(t, c, 1)
					require.Less(t, time.Since(began), 30*time.Millisecond)
				}
				require.Empty(t, c.Health().Reasons)
				silent(t, c, 2*time.Second)
				require.LessOrEqual(t, w.during(10*time.Second), 5, "long polling must resume")
				l.mu.Lock()
				defer l.mu.Unlock()
				require.LessOrEqual(t, len(l.conns), 7)
			})
		})
	}
}

func TestRegexGroupDoesNotRecreateADeletedTopic(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.produce(topic, 0, "a")
		c := w.consumer(inGroup(kgo.ConsumeRegex(), kgo.AllowAutoTopicCreation(), manually)...)
		read(t, c, 1)
		require.NoError(t, w.DeleteTopic(topic))
		w.pause(time.Minute)
		require.Nil(t, w.TopicInfo(topic))
		require.Empty(t, reads(c))
	}, kfake.AllowAutoTopicCreation())
}

func TestPreferLagFnOrdersTheRequest(t *testing.T) {
	beside(t, func(t *testing.T, w *world, start func(...kgo.Opt) mover) {
		w.forge(0, singles(0, 9)...).batches = 1
		w.forge(2, singles(0, 99)...).batches = 1
		var sawLag atomic.Bool
		prefer := func(lag map[string]map[int32]int64, _ []string, _ map[string][]int32) ([]string, map[string][]int32) {
			sawLag.CompareAndSwap(false, lag[topic][2] == 99)
			return []string{"unknown", topic}, map[string][]int32{topic: {7, 2, 2}}
		}
		c := start(kgo.ConsumePreferringLagFn(prefer), kgo.DisableFetchSessions(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: exactly(0), 2: exactly(0)}}))
		collectRecords(t, c, 110)
		require.True(t, sawLag.Load())
		w.see(func() {
			for _, f := range w.fetches[len(w.fetches)-5:] {
				ps := f.req.Topics[0].Partitions
				require.Len(t, ps, 2)
				require.EqualValues(t, 2, ps[0].Partition)
			}
		})
	})
}

func TestZeroConcurrentFetchesFetchOnlyForAPoll(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.forge(0, singles(0, 9)...).batches = 1
		c := w.consumer(startAt(0), kgo.MaxConcurrentFetches(0))
		for i := range 3 {
			w.pause(time.Second)
			require.Equal(t, i, w.count())
			read(t, c, 1)
		}
		eventually(t, "a non-blocking poll to return a record", func() bool { return c.PollFetches(noWait).NumRecords() == 1 })
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			if r.Offset == 6 {
				break
			}
		}
		w.pause(time.Second)
		require.Equal(t, 7, w.count())
	})
}

func TestCloseEndsTheFetchSession(t *testing.T) {
	beside(t, func(t *testing.T, w *world, start func(...kgo.Opt) mover) {
		require.NoError(t, w.CreateTopic("wide", 300, nil))
		c := start(kgo.ConsumeTopics("wide"))
		settled(c)
		c.Close()
		w.see(func() {
			last := w.fetches[len(w.fetches)-1].req
			require.NotZero(t, last.SessionID)
			require.EqualValues(t, -1, last.SessionEpoch)
		})
	})
}

type batchSource struct{ port atomic.Int32 }

func (h *batchSource) OnFetchBatchRead(meta kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	h.port.Store(meta.Port)
}

func TestBatchReadHookGetsTheBrokerAddress(t *testing.T) {
	beside(t, func(t *testing.T, _ *world, start func(...kgo.Opt) mover) {
		var hook batchSource
		settled(start(startAt(0), kgo.WithHooks(&hook)))
		require.EqualValues(t, 9092, hook.port.Load())
	})
}

func TestSeekDoesNotWaitForTheSlotOfAnIdleBroker(t *testing.T) {
	inWorld(t, 3, 3, func(t *testing.T, w *world) {
		w.produce(topic, 0, "a")
		c := w.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(5*time.Second), kgo.MaxConcurrentFetches(1))
		read(t, c, 1)
		for range 5 {
			silent(t, c, 7*time.Second)
			seek(c, 0)
			require.Len(t, offsets(poll(c, 100*time.Millisecond)), 1)
		}
	})
}

type recordPool struct{ out atomic.Int32 }

func (p *recordPool) GetRecords(n int) []kgo.Record { p.out.Add(1); return make([]kgo.Record, n) }
func (p *recordPool) PutRecords([]kgo.Record)       { p.out.Add(-1) }

func TestDiscardedRecordsReturnToTheirPool(t *testing.T) {
	inWorld(t, 1, 1, func(t *testing.T, w *world) {
		w.forge(0, batchtest.Data(0, 9))
		var pool recordPool
		c := w.consumer(startAt(0), kgo.WithPools(&pool))
		c.PollRecords(t.Context(), 3).EachRecord((*kgo.Record).Recycle)
		require.EqualValues(t, 1, pool.out.Load())
		seek(c, 10)
		require.Zero(t, pool.out.Load())
	})
}

func TestPausedDataIsEvictedOnlyWhenNeeded(t *testing.T) {
	inWorld(t, 1, 2, func(t *testing.T, w *world) {
		w.forge(0, batchesOf(10, 100, 100, batchtest.None)...)
		w.forge(1)
		c := w.consumer(kgo.ConsumeTopics(topic), kgo.MaxConcurrentFetches(1))
		for o := new(orderCheck); o.total < 1000; {
			paused := c.PauseFetchPartitions(map[string][]int32{topic: {o.poll(t, c, 50)}})
			w.pause(time.Second)
			c.ResumeFetchPartitions(paused)
		}
		stats := c.Stats()[topic][0]
		require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes)
	})
}
