package fetchtest

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// With the default FetchMaxWait of 500 ms, no steady state causes more than a
// few requests per second.
func TestSteadyStatesDoNotBusyLoop(t *testing.T) {
	tests := []struct {
		name   string
		start  int64
		script func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition
		most   int // fetches in 10 s
	}{
		{"idle at the end", 40, nil, 21},
		{"blocked by an open transaction", 40, nil, 21},
		{"immediate empty response above the LSO", 45, rctest.Always(rctest.EmptyPartition(40, 50)), 25},
		{"immediate empty response at the end", 40, rctest.Always(rctest.EmptyPartition(40, 40)), 25},
		{"immediate empty response below the end", 20, rctest.Always(rctest.EmptyPartition(40, 40)), 25},
		{"immediate empty response without end offsets", 20, rctest.Always(rctest.EmptyPartition(-1, -1)), 25},
		{"out of range", 20, rctest.Always(rctest.ErrorPartition(kerr.OffsetOutOfRange)), 10},
		{"not the leader", 20, rctest.Always(rctest.ErrorPartition(kerr.NotLeaderForPartition)), 10},
		{"unknown leader epoch", 20, rctest.Always(rctest.ErrorPartition(kerr.UnknownLeaderEpoch)), 10},
		{"unknown topic ID", 20, rctest.Always(rctest.ErrorPartition(kerr.UnknownTopicID)), 10},
		{"storage error", 20, rctest.Always(rctest.ErrorPartition(kerr.KafkaStorageError)), 10},
		{"not authorized", 20, rctest.Always(rctest.ErrorPartition(kerr.TopicAuthorizationFailed)), 10},
		{"corrupt", 20, rctest.Always(rctest.ErrorPartition(kerr.CorruptMessage)), 10},
		{"only a truncated batch", 20, rctest.Always(batchtest.Log{batchtest.Data(20, 29).Cut(1)}.Partition(nil)), 10},
		{"only batches below the fetch offset", 20, rctest.Always(batchtest.Log{batchtest.Data(0, 9)}.Partition(nil)), 10},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubDefaultLog(env)
				stub.Handler = test.script
				if test.name == "idle at the end" {
					stub.HW = stub.LSO
				}
				env.Consumer(rctest.StartAt(test.start))
				time.Sleep(10 * time.Second)
				require.LessOrEqual(t, env.FetchesDuring(10*time.Second), test.most)
				require.Positive(t, env.FetchesDuring(20*time.Second), "the consumer must keep fetching")
				env.Lock()
				defer env.Unlock()
				require.LessOrEqual(t, env.MetadataRequests, 60, "Metadata requests in 40 s")
				require.LessOrEqual(t, len(env.ListOffsets), 90+20, "ListOffsets requests in 40 s: three per reset attempt, plus end offset refreshes")
			})
		})
	}
}

func TestDialFailuresBackOff(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		link := env.NewLink()
		c := env.Consumer(rctest.StartAt(10), link.Option())
		rctest.ReadOffsets(t, c, 30)
		link.Disconnect()
		time.Sleep(10 * time.Second)
		before := link.Traffic().Dials
		rctest.RequireEmptyPoll(t, c, 30*time.Second)
		require.LessOrEqual(t, link.Traffic().Dials-before, 120)
		link.Restore()
		env.Update(func() {
			env.Stubs[0].Log = append(env.Stubs[0].Log, rctest.SingleRecordBatches(40, 49)...)
			env.Stubs[0].LSO = 50
		})
		require.Equal(t, rctest.OffsetRange(40, 49), rctest.ReadOffsets(t, c, 10))
	})
}

func TestFullPartitionBufferDoesNotBusyLoop(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9).Size(1000), batchtest.Data(10, 19).Size(1000), batchtest.Data(20, 29).Size(1000)).MaxBatches = 1
		env.Stub(1)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxPartitionBytes(5000))
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 25)
		require.Equal(t, rctest.OffsetRange(0, 29), rctest.ReadOffsets(t, c, 30))
	})
}

// A fetcher that leaves the budget's queue wakes the next. With one CPU, no chance in
// the scheduling ends a cycle of such wakeups.
func TestIdleFetchersDoNotWakeEachOther(t *testing.T) {
	kafkatest.Slow(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for _, brokers := range []int{3, 4, 8} {
		rctest.WithSerialEnv(t, brokers, int32(brokers), func(t *testing.T, env *rctest.Env) {
			for p := range int32(brokers) {
				require.NoError(t, env.MoveTopicPartition(rctest.Topic, p, p))
				env.Produce(rctest.Topic, p, "a")
			}
			c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.MaxConcurrentFetches(1))
			env.Sleep(time.Minute)
			require.Positive(t, c.BufferedFetchBytes(), "a response holds the slot, so all fetchers are queued")

			c.PurgeTopicsFromConsuming(rctest.Topic)
			// A busy loop would stop virtual time, so count its allocations before the sleep.
			require.Less(t, testing.AllocsPerRun(20, runtime.Gosched), 500.0)
			require.Zero(t, env.FetchesDuring(time.Minute))
		})
	}
}

func TestFailingPartitionDoesNotSlowOthers(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.StubFunc(0, rctest.Always(rctest.ErrorPartition(kerr.KafkaStorageError)))
		env.Stub(1, rctest.SingleRecordBatches(0, 199)...).MaxBatches = 1
		c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		began := time.Now()
		require.Equal(t, rctest.OffsetRange(0, 199), rctest.ReadOffsets(t, c, 200))
		require.Less(t, time.Since(began), 2*time.Second)
	})
}

func TestIdlePartitionDoesNotSlowOthers(t *testing.T) {
	kafkatest.Slow(t)
	for name, idle := range map[string]*kmsg.FetchResponseTopicPartition{
		"idle": nil, "above the last stable offset": rctest.EmptyPartition(-1, 5), "at a compacted tail": rctest.EmptyPartition(10, 10),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				if idle != nil {
					stub.Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { again := *idle; return &again }
				}
				env.Stub(1, rctest.SingleRecordBatches(0, 499)...).MaxBatches = 1
				c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {
					0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
				}}), kgo.FetchMaxPartitionBytes(300))
				began := time.Now()
				for next := int64(0); next < 500; { // one batch per poll keeps the buffer nearly full
					fs := c.PollRecords(t.Context(), 1)
					require.NoError(t, fs.Err())
					require.Equal(t, []int64{next}, rctest.Offsets(fs))
					next++
				}
				require.Less(t, time.Since(began), 3*time.Second, "the idle partition delayed the busy one")
			})
		})
	}
}

func TestNoPartitionStarves(t *testing.T) {
	const partitions, each = 50, 20
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			var log batchtest.Log
			for o := range int64(each) {
				log = append(log, batchtest.Data(o, o).Size(1000))
			}
			env.Stub(p, log...)
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxBytes(4000))
		// Partitions whose start offset resolves first get a head start. Without
		// polls their buffers fill, and the others are fetched.
		rctest.Eventually(t, "every partition to be fetched", func() bool {
			n := 0
			for _, s := range c.Stats()[rctest.Topic] {
				if s.FetchedBytes > 0 {
					n++
				}
			}
			return n == partitions
		})
		got := make(map[int32]int)
		for total := 0; total < partitions*each; {
			fs := rctest.Poll(c, rctest.Timeout)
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
			rctest.WithEnv(t, 3, 6, func(t *testing.T, env *rctest.Env) {
				for p := range int32(6) {
					env.Stub(p, rctest.SingleRecordBatches(0, 9)...).MaxBatches = 1
				}
				c := env.Consumer(append(test.opts, kgo.ConsumeTopics(rctest.Topic))...)
				require.Len(t, rctest.Read(t, c, 60), 60)
				time.Sleep(5 * time.Second)
				env.Lock()
				defer env.Unlock()
				require.Equal(t, test.most, env.MaxInFlight)
			})
		})
	}
}

// A broker serves one request at a time per connection. A seek must not wait out
// the FetchMaxWait of an idle in-flight Fetch.
func TestSeekDoesNotWaitForALongPoll(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9))
		c := env.Consumer(rctest.StartAt(0), kgo.FetchMaxWait(time.Hour))
		rctest.ReadOffsets(t, c, 10)
		rctest.RequireEmptyPoll(t, c, time.Minute)
		rctest.Seek(c, 5)
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.Offsets(rctest.Poll(c, 5100*time.Millisecond)))
		require.LessOrEqual(t, env.FetchesDuring(time.Minute), 13)
	})
}

// Durations are measured on the synctest clock.
func TestChangesDoNotWaitForAnIdleLongPoll(t *testing.T) {
	kafkatest.Slow(t)
	first := map[string][]int32{rctest.Topic: {0}}
	for name, change := range map[string]func(*rctest.Env, *rcconsumer.Consumer){
		"seek": func(_ *rctest.Env, c *rcconsumer.Consumer) { rctest.Seek(c, 0) },
		"swap": func(_ *rctest.Env, c *rcconsumer.Consumer) {
			c.RemoveConsumePartitions(first)
			c.AddConsumePartitions(rctest.Partition0At(kgo.NewOffset().AtStart()))
		},
		"resume": func(_ *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchPartitions(first)
			rctest.Seek(c, 0)
			c.ResumeFetchPartitions(first)
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				link := env.NewLink()
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxWait(5*time.Second), link.Option())
				rctest.Read(t, c, 1)
				for range 100 {
					rctest.RequireEmptyPoll(t, c, 33*time.Millisecond)
					began := time.Now()
					change(env, c)
					rctest.Read(t, c, 1)
					require.Less(t, time.Since(began), 30*time.Millisecond)
				}
				require.Empty(t, c.Health().Reasons)
				rctest.RequireEmptyPoll(t, c, 2*time.Second)
				require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 5, "long polling must resume")
				require.LessOrEqual(t, link.Traffic().Connections, 7)
			})
		})
	}
}

func TestZeroConcurrentFetchesFetchOnlyForAPoll(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.SingleRecordBatches(0, 9)...).MaxBatches = 1
		c := env.Consumer(rctest.StartAt(0), kgo.MaxConcurrentFetches(0))
		for i := range 3 {
			env.Sleep(time.Second)
			require.Equal(t, i, env.FetchCount())
			rctest.Read(t, c, 1)
		}
		rctest.Eventually(t, "a non-blocking poll to return a record", func() bool { return c.PollFetches(rctest.NoWait).NumRecords() == 1 })
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			if r.Offset == 6 {
				break
			}
		}
		env.Sleep(time.Second)
		require.Equal(t, 7, env.FetchCount())
	})
}

func TestSeekDoesNotWaitForTheSlotOfAnIdleBroker(t *testing.T) {
	rctest.WithEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
		stubSingleRecords(env, 3)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxWait(5*time.Second), kgo.MaxConcurrentFetches(1))
		rctest.Read(t, c, 3)
		for i := range int32(12) {
			rctest.RequireEmptyPoll(t, c, 7*time.Second)
			rewind(c, i/2%3)
			require.Len(t, rctest.Offsets(rctest.Poll(c, 100*time.Millisecond)), 1)
		}
	})
}

// A broker responds slowly if it must scan many segments for aborted
// transactions. The consumer must not fail or retry. Source: KAFKA-16780.
func TestSlowResponseIsNotRetried(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		env.Update(func() { env.FetchDelay = 9 * time.Second })
		var hook rctest.ErrorHook
		c := env.Consumer(rctest.StartAt(0), rcconsumer.WithHooks(&hook))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.LessOrEqual(t, env.FetchCount(), 2)
		require.Empty(t, hook.Errors())
	})
}
