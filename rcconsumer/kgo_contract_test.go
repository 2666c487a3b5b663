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
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		env.replaceLog(env.stub(0), 1, epochLog(0, 0, 9), epochLog(1, 10, 99))
		env.stubLeaders([2]int32{0, 1})
		env.stubEpochEnds(epochEnds{0: epochEnd(0, 10)})
		c := start(startAt(0))
		collectRecords(t, c, 100)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Offset: 80}}})
		require.Equal(t, offsetRange(80, 99), offsets(poll(c, testTimeout)))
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

// Durations are measured on the synctest clock.
func TestChangesDoNotWaitForAnIdleLongPoll(t *testing.T) {
	first := map[string][]int32{topic: {0}}
	for name, change := range map[string]func(*testEnv, *rcconsumer.Consumer){
		"seek": func(_ *testEnv, c *rcconsumer.Consumer) { seek(c, 0) },
		"swap": func(_ *testEnv, c *rcconsumer.Consumer) {
			c.RemoveConsumePartitions(first)
			c.AddConsumePartitions(partition0At(kgo.NewOffset().AtStart()))
		},
		"resume": func(_ *testEnv, c *rcconsumer.Consumer) {
			c.PauseFetchPartitions(first)
			seek(c, 0)
			c.ResumeFetchPartitions(first)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "a")
				dialer := &faultyDialer{env: env}
				c := env.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(5*time.Second), kgo.Dialer(dialer.dial))
				read(t, c, 1)
				for range 100 {
					requireEmptyPoll(t, c, 33*time.Millisecond)
					began := time.Now()
					change(env, c)
					read(t, c, 1)
					require.Less(t, time.Since(began), 30*time.Millisecond)
				}
				require.Empty(t, c.Health().Reasons)
				requireEmptyPoll(t, c, 2*time.Second)
				require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 5, "long polling must resume")
				dialer.mu.Lock()
				defer dialer.mu.Unlock()
				require.LessOrEqual(t, len(dialer.conns), 7)
			})
		})
	}
}

func TestRegexGroupDoesNotRecreateADeletedTopic(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(kgo.ConsumeRegex(), kgo.AllowAutoTopicCreation(), manualCommit)...)
		read(t, c, 1)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(time.Minute)
		require.Nil(t, env.TopicInfo(topic))
		require.Empty(t, assignment(c))
	}, kfake.AllowAutoTopicCreation())
}

func TestPreferLagFnOrdersTheRequest(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		env.stub(0, singleRecordBatches(0, 9)...).maxBatches = 1
		env.stub(2, singleRecordBatches(0, 99)...).maxBatches = 1
		var sawLag atomic.Bool
		prefer := func(lag map[string]map[int32]int64, _ []string, _ map[string][]int32) ([]string, map[string][]int32) {
			sawLag.CompareAndSwap(false, lag[topic][2] == 99)
			return []string{"unknown", topic}, map[string][]int32{topic: {7, 2, 2}}
		}
		c := start(kgo.ConsumePreferringLagFn(prefer), kgo.DisableFetchSessions(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: exactly(0), 2: exactly(0)}}))
		collectRecords(t, c, 110)
		require.True(t, sawLag.Load())
		env.locked(func() {
			for _, f := range env.fetches[len(env.fetches)-5:] {
				ps := f.req.Topics[0].Partitions
				require.Len(t, ps, 2)
				require.EqualValues(t, 2, ps[0].Partition)
			}
		})
	})
}

func TestZeroConcurrentFetchesFetchOnlyForAPoll(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, singleRecordBatches(0, 9)...).maxBatches = 1
		c := env.consumer(startAt(0), kgo.MaxConcurrentFetches(0))
		for i := range 3 {
			env.sleep(time.Second)
			require.Equal(t, i, env.fetchCount())
			read(t, c, 1)
		}
		eventually(t, "a non-blocking poll to return a record", func() bool { return c.PollFetches(noWait).NumRecords() == 1 })
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			if r.Offset == 6 {
				break
			}
		}
		env.sleep(time.Second)
		require.Equal(t, 7, env.fetchCount())
	})
}

func TestCloseEndsTheFetchSession(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		require.NoError(t, env.CreateTopic("wide", 300, nil))
		c := start(kgo.ConsumeTopics("wide"))
		drain(c)
		c.Close()
		env.locked(func() {
			last := env.fetches[len(env.fetches)-1].req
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
	forBothClients(t, func(t *testing.T, _ *testEnv, start func(...kgo.Opt) directClient) {
		var hook batchSource
		drain(start(startAt(0), kgo.WithHooks(&hook)))
		require.EqualValues(t, 9092, hook.port.Load())
	})
}

func TestSeekDoesNotWaitForTheSlotOfAnIdleBroker(t *testing.T) {
	withEnv(t, 3, 3, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(5*time.Second), kgo.MaxConcurrentFetches(1))
		read(t, c, 1)
		for range 5 {
			requireEmptyPoll(t, c, 7*time.Second)
			seek(c, 0)
			require.Len(t, offsets(poll(c, 100*time.Millisecond)), 1)
		}
	})
}

type recordPool struct{ out atomic.Int32 }

func (p *recordPool) GetRecords(n int) []kgo.Record { p.out.Add(1); return make([]kgo.Record, n) }
func (p *recordPool) PutRecords([]kgo.Record)       { p.out.Add(-1) }

func TestDiscardedRecordsReturnToTheirPool(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9))
		var pool recordPool
		c := env.consumer(startAt(0), kgo.WithPools(&pool))
		c.PollRecords(t.Context(), 3).EachRecord((*kgo.Record).Recycle)
		require.EqualValues(t, 1, pool.out.Load())
		seek(c, 10)
		require.Zero(t, pool.out.Load())
	})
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
