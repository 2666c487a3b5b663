package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// With the default FetchMaxWait of 500 ms, no steady state causes more than a
// few requests per second.
func TestSteadyStatesDoNotBusyLoop(t *testing.T) {
	tests := []struct {
		name   string
		start  int64
		script func(partitionFetch) *kmsg.FetchResponseTopicPartition
		most   int // fetches in 10 s
	}{
		{"idle at the end", 40, nil, 21},
		{"blocked by an open transaction", 40, nil, 21},
		{"immediate empty response above the LSO", 45, always(emptyPartition(40, 50)), 25},
		{"immediate empty response at the end", 40, always(emptyPartition(40, 40)), 25},
		{"immediate empty response below the end", 20, always(emptyPartition(40, 40)), 25},
		{"immediate empty response without end offsets", 20, always(emptyPartition(-1, -1)), 25},
		{"out of range", 20, always(errorPartition(kerr.OffsetOutOfRange)), 10},
		{"not the leader", 20, always(errorPartition(kerr.NotLeaderForPartition)), 10},
		{"unknown leader epoch", 20, always(errorPartition(kerr.UnknownLeaderEpoch)), 10},
		{"unknown topic ID", 20, always(errorPartition(kerr.UnknownTopicID)), 10},
		{"storage error", 20, always(errorPartition(kerr.KafkaStorageError)), 10},
		{"not authorized", 20, always(errorPartition(kerr.TopicAuthorizationFailed)), 10},
		{"corrupt", 20, always(errorPartition(kerr.CorruptMessage)), 10},
		{"only a truncated batch", 20, always(batchtest.Log{batchtest.Data(20, 29).Cut(1)}.Partition(nil)), 10},
		{"only batches below the fetch offset", 20, always(batchtest.Log{batchtest.Data(0, 9)}.Partition(nil)), 10},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := stubDefaultLog(env)
				stub.handler = test.script
				if test.name == "idle at the end" {
					stub.hw = stub.lso
				}
				env.consumer(startAt(test.start))
				time.Sleep(10 * time.Second)
				require.LessOrEqual(t, env.fetchesDuring(10*time.Second), test.most)
				require.Positive(t, env.fetchesDuring(20*time.Second), "the consumer must keep fetching")
				env.Lock()
				defer env.Unlock()
				require.LessOrEqual(t, env.metadataRequests, 60, "Metadata requests in 40 s")
				require.LessOrEqual(t, len(env.listOffsets), 90+20, "ListOffsets requests in 40 s: three per reset attempt, plus end offset refreshes")
			})
		})
	}
}

func TestDialFailuresBackOff(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		link := env.newLink()
		c := env.consumer(startAt(10), link.Option())
		readOffsets(t, c, 30)
		link.Disconnect()
		time.Sleep(10 * time.Second)
		before := link.Traffic().Dials
		requireEmptyPoll(t, c, 30*time.Second)
		require.LessOrEqual(t, link.Traffic().Dials-before, 120)
		link.Restore()
		env.update(func() {
			env.stubs[0].log, env.stubs[0].lso = append(env.stubs[0].log, singleRecordBatches(40, 49)...), 50
		})
		require.Equal(t, offsetRange(40, 49), readOffsets(t, c, 10))
	})
}

func TestFullPartitionBufferDoesNotBusyLoop(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9).Size(1000), batchtest.Data(10, 19).Size(1000), batchtest.Data(20, 29).Size(1000)).maxBatches = 1
		env.stub(1)
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxPartitionBytes(5000))
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 25)
		require.Equal(t, offsetRange(0, 29), readOffsets(t, c, 30))
	})
}

func TestFailingPartitionDoesNotSlowOthers(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, always(errorPartition(kerr.KafkaStorageError)))
		env.stub(1, singleRecordBatches(0, 199)...).maxBatches = 1
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		began := time.Now()
		require.Equal(t, offsetRange(0, 199), readOffsets(t, c, 200))
		require.Less(t, time.Since(began), 2*time.Second)
	})
}

func TestIdlePartitionDoesNotSlowOthers(t *testing.T) {
	for name, idle := range map[string]*kmsg.FetchResponseTopicPartition{
		"idle": nil, "above the last stable offset": emptyPartition(-1, 5), "at a compacted tail": emptyPartition(10, 10),
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				if idle != nil {
					stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition { again := *idle; return &again }
				}
				env.stub(1, singleRecordBatches(0, 499)...).maxBatches = 1
				c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {
					0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
				}}), kgo.FetchMaxPartitionBytes(300))
				began := time.Now()
				for next := int64(0); next < 500; { // one batch per poll keeps the buffer nearly full
					fs := c.PollRecords(t.Context(), 1)
					require.NoError(t, fs.Err())
					require.Equal(t, []int64{next}, offsets(fs))
					next++
				}
				require.Less(t, time.Since(began), 3*time.Second, "the idle partition delayed the busy one")
			})
		})
	}
}

func TestNoPartitionStarves(t *testing.T) {
	const partitions, each = 50, 20
	withEnv(t, 1, partitions, func(t *testing.T, env *testEnv) {
		for p := range int32(partitions) {
			var log batchtest.Log
			for o := range int64(each) {
				log = append(log, batchtest.Data(o, o).Size(1000))
			}
			env.stub(p, log...)
		}
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxBytes(4000))
		// Partitions whose start offset resolves first get a head start. Without
		// polls their buffers fill, and the others are fetched.
		eventually(t, "every partition to be fetched", func() bool {
			n := 0
			for _, s := range c.Stats()[topic] {
				if s.FetchedBytes > 0 {
					n++
				}
			}
			return n == partitions
		})
		got := make(map[int32]int)
		for total := 0; total < partitions*each; {
			fs := poll(c, testTimeout)
			require.NoError(t, fs.Err())
			fs.EachRecord(func(r *kgo.Record) { got[r.Partition]++; total++ })
			if total > partitions*each/4 {
				require.Len(t, got, partitions, "after %d records", total)
			}
		}
		for p, n := range got {
			require.Equal(t, each, n, "partition %d", p)
		}
	})
}

func TestMaxConcurrentFetches(t *testing.T) {
	for name, test := range map[string]struct {
		opts []kgo.Opt
		most int
	}{
		"one per broker": {nil, 3}, "two": {[]kgo.Opt{kgo.MaxConcurrentFetches(2)}, 2}, "one": {[]kgo.Opt{kgo.MaxConcurrentFetches(1)}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 3, 6, func(t *testing.T, env *testEnv) {
				for p := range int32(6) {
					env.stub(p, singleRecordBatches(0, 9)...).maxBatches = 1
				}
				c := env.consumer(append(test.opts, kgo.ConsumeTopics(topic))...)
				require.Len(t, read(t, c, 60), 60)
				time.Sleep(5 * time.Second)
				env.Lock()
				defer env.Unlock()
				require.Equal(t, test.most, env.maxInFlight)
			})
		})
	}
}

// A broker serves one request at a time per connection. A seek must not wait out
// the FetchMaxWait of an idle in-flight Fetch.
func TestSeekDoesNotWaitForALongPoll(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9))
		c := env.consumer(startAt(0), kgo.FetchMaxWait(time.Hour))
		readOffsets(t, c, 10)
		requireEmptyPoll(t, c, time.Minute)
		seek(c, 5)
		require.Equal(t, offsetRange(5, 9), offsets(poll(c, 5100*time.Millisecond)))
		require.LessOrEqual(t, env.fetchesDuring(time.Minute), 13)
	})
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
				link := env.newLink()
				c := env.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(5*time.Second), link.Option())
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
				require.LessOrEqual(t, link.Traffic().Connections, 7)
			})
		})
	}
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

// A broker responds slowly if it must scan many segments for aborted
// transactions. The consumer must not fail or retry. Source: KAFKA-16780.
func TestSlowResponseIsNotRetried(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.update(func() { env.fetchDelay = 9 * time.Second })
		var hook errorHook
		c := env.consumer(startAt(0), rcconsumer.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.LessOrEqual(t, env.fetchCount(), 2)
		require.Empty(t, hook.errors())
	})
}
