package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestPollCancellationMatchesKgo(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		ours, ref := env.Consumer(rctest.StartAt(0)), env.KgoClient(rctest.StartAt(0))
		for _, c := range []rctest.Poller{ours, ref} {
			require.Empty(t, c.PollFetches(rctest.NoWait).Records())
			require.NoError(t, c.PollFetches(rctest.NoWait).Err())
			fs := c.PollFetches(cancelled)
			require.Len(t, fs.Errors(), 1)
			require.Equal(t, kgo.FetchError{Topic: "", Partition: -1, Err: context.Canceled}, fs.Errors()[0])
			require.ErrorIs(t, fs.Err0(), context.Canceled)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			require.ErrorIs(t, c.PollFetches(ctx).Err0(), context.DeadlineExceeded)
			cancel()
		}
		ours.Close()
		ref.Close()
		for _, c := range []rctest.Poller{ours, ref} {
			fs := c.PollFetches(t.Context())
			require.True(t, fs.IsClientClosed())
			require.Equal(t, kgo.FetchError{Topic: "", Partition: -1, Err: kgo.ErrClientClosed}, fs.Errors()[0])
		}
		require.True(t, ours.PollFetches(rctest.NoWait).IsClientClosed())
	})
}

func TestCancelledPollKeepsRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 5 })
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		require.Empty(t, rctest.Offsets(c.PollFetches(cancelled)))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.Offsets(c.PollFetches(rctest.NoWait)))
	})
}

func TestCloseIsPromptAndIdempotent(t *testing.T) {
	rctest.WithEnv(t, 2, 4, func(t *testing.T, env *rctest.Env) {
		for p := range int32(4) {
			env.Stub(p)
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxWait(time.Hour))
		rctest.Eventually(t, "fetches in flight", func() bool { return env.FetchCount() == 2 })
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				fs := c.PollFetches(context.Background())
				require.True(t, fs.IsClientClosed())
			})
		}
		time.Sleep(time.Second)
		began := time.Now()
		wg.Go(c.Close)
		wg.Go(c.CloseAllowingRebalance)
		c.Close()
		wg.Wait()
		c.Close()
		require.Less(t, time.Since(began), time.Second)
		before := env.FetchCount()
		time.Sleep(10 * time.Second)
		require.Equal(t, before, env.FetchCount())
		rctest.Seek(c, 1)
		c.PauseFetchTopics(rctest.Topic)
		c.ResumeFetchTopics(rctest.Topic)
		require.Zero(t, env.FetchesDuring(10*time.Second))
	})
}

func TestCloseDiscardsBufferedRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9))
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{0}, rctest.Offsets(c.PollRecords(t.Context(), 1)))
		c.Close()
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
		require.Equal(t, int64(1), rctest.Position(c).Next)
	})
}

func TestParentContextCancellationClosesConsumer(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		ctx, cancel := context.WithCancel(t.Context())
		c := env.Consumer(rctest.StartAt(0), kgo.WithContext(ctx))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.NoError(t, ctx.Err(), "New must not cancel the parent context")
		cancel()
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 1)
	})
}

func TestConcurrentPollsReturnDistinctRecords(t *testing.T) {
	const partitions, each = 4, 200
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			env.Stub(p, rctest.SingleRecordBatches(0, each-1)...).MaxBatches = 7
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var mu sync.Mutex
		got := make(map[int32][]int64)
		total := 0
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				for ctx.Err() == nil {
					fs := c.PollRecords(ctx, 5)
					mu.Lock()
					fs.EachPartition(func(p kgo.FetchTopicPartition) {
						offs := rctest.OffsetsOf(p.Records)
						require.True(t, slices.IsSorted(offs))
						got[p.Partition] = append(got[p.Partition], offs...)
						total += len(offs)
					})
					if total >= partitions*each {
						cancel()
					}
					mu.Unlock()
				}
			})
		}
		wg.Wait()
		for p := range int32(partitions) { // skips partition -1, which cancelled polls add
			slices.Sort(got[p])
			require.True(t, slices.Equal(rctest.OffsetRange(0, each-1), got[p]), "partition %d: %v", p, got[p])
		}
	})
}

func TestPollRecordsHonoursLimitAndOrder(t *testing.T) {
	rctest.WithEnv(t, 1, 3, func(t *testing.T, env *rctest.Env) {
		for p := range int32(3) {
			env.Stub(p, batchtest.Data(0, 9), batchtest.Data(10, 19))
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		next := make(map[int32]int64)
		for total := 0; total < 60; {
			fs := c.PollRecords(t.Context(), 7)
			require.NoError(t, fs.Err())
			require.NotZero(t, fs.NumRecords())
			require.LessOrEqual(t, fs.NumRecords(), 7)
			require.Equal(t, env.TopicID, fs[0].Topics[0].TopicID)
			fs.EachPartition(func(p kgo.FetchTopicPartition) {
				require.Equal(t, rctest.Topic, p.Topic)
				for _, r := range p.Records {
					require.Equal(t, next[p.Partition], r.Offset)
					next[p.Partition]++
					total++
				}
				require.Equal(t, []int64{0, 20, 20}, []int64{p.LogStartOffset, p.LastStableOffset, p.HighWatermark})
			})
		}
	})
}

// Source: Kafka's FetcherTest testFetchPositionAfterException.
func TestErrorIsReturnedAfterPrecedingRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 2), batchtest.Data(3, 5).Flip(-1))
		env.Stub(1, batchtest.Data(0, 2))
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Eventually(t, "both partitions", func() bool {
			one, _ := c.Position(rctest.Topic, 1)
			return rctest.Position(c).LastStableOffset == 6 && one.LastStableOffset == 3
		})
		synctest.Wait() // a position can change before the records are offered to polls
		fs := c.PollFetches(t.Context())
		require.NoError(t, fs.Err())
		require.Equal(t, 6, fs.NumRecords())
		e := rctest.PollError(t, c)
		require.Equal(t, int32(0), e.Partition)
		one, _ := c.Position(rctest.Topic, 1)
		require.Equal(t, []int64{3, 3}, []int64{rctest.Position(c).Next, one.Next})
	})
}

func TestTopicErrorsDoNotAccumulate(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		denied := kmsg.NewMetadataResponseTopic()
		denied.Topic = kmsg.StringPtr(rctest.Topic)
		denied.ErrorCode = kerr.TopicAuthorizationFailed.Code
		env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
			req := kreq.(*kmsg.MetadataRequest)
			env.KeepControl()
			if len(req.Topics) == 0 {
				return nil, nil, false
			}
			resp := req.ResponseKind().(*kmsg.MetadataResponse)
			b := kmsg.NewMetadataResponseBroker()
			b.NodeID = 0
			b.Host = "127.0.0.1"
			b.Port = 9092
			resp.Brokers = append(resp.Brokers, b)
			resp.Topics = append(resp.Topics, denied)
			return resp, nil, true
		})
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		time.Sleep(time.Minute)
		fs := rctest.Poll(c, rctest.Timeout)
		require.Len(t, fs.Errors(), 1, "a repeated error must be returned once")
		require.True(t, errors.Is(fs.Err(), kerr.TopicAuthorizationFailed))
		require.Equal(t, rctest.Topic, fs.Errors()[0].Topic)
		require.Equal(t, int32(-1), fs.Errors()[0].Partition)
		require.True(t, rctest.TimedOut(rctest.Poll(c, time.Second)))
	})
}

func TestPollLimitsDecodedBytes(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const large = 9 << 20
		env.Stub(0, batchtest.Data(0, 0).Size(large), batchtest.Data(1, 1).Size(large), batchtest.Data(2, 2).Size(large), batchtest.Data(3, 3).Size(large))
		c := env.Consumer(rctest.StartAt(0), kgo.FetchMaxPartitionBytes(5*large))
		require.Equal(t, []int64{0, 1}, rctest.Offsets(rctest.Poll(c, rctest.Timeout)))
		require.Equal(t, []int64{2, 3}, rctest.Offsets(rctest.Poll(c, rctest.Timeout)))
	})
}

func TestPollDoesNotMixPartitionRecordsAndError(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 2).Codec(batchtest.Gzip), batchtest.Data(3, 5).Flip(30))
		stub.MaxBatches = 1
		env.Stub(1, batchtest.Data(0, 2).Codec(batchtest.Gzip))
		c := env.Consumer(rctest.FirstPartitions(2), kgo.WithDecompressor(rctest.SlowCodec{}))
		for failures := 0; failures == 0; {
			for _, fetch := range rctest.Poll(c, rctest.Timeout) {
				seen := make(map[int32]int)
				for _, p := range fetch.Topics[0].Partitions {
					seen[p.Partition]++
					if p.Err != nil {
						failures++
						require.Empty(t, p.Records)
					}
				}
				for partition, n := range seen {
					require.Equal(t, 1, n, "partition %d", partition)
				}
			}
		}
	})
}

// BenchmarkPollOneRecord shows whether the cost of a poll depends on the number
// of partitions with buffered records.
func BenchmarkPollOneRecord(b *testing.B) {
	const records = 200_000
	for _, partitions := range []int32{10, 2000} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, rctest.Topic))
		require.NoError(b, err)
		b.Cleanup(cluster.Close)
		seeds := kgo.SeedBrokers(cluster.ListenAddrs()...)
		producer, err := kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.NoError(b, err)
		for i := range int32(records) {
			producer.Produce(b.Context(), &kgo.Record{Topic: rctest.Topic, Partition: i / (records / partitions)}, nil)
		}
		require.NoError(b, producer.Flush(b.Context()))
		producer.Close()
		for name, open := range map[string]func(...kgo.Opt) (rctest.DirectClient, error){
			"kgo":  func(opts ...kgo.Opt) (rctest.DirectClient, error) { return kgo.NewClient(opts...) },
			"ours": func(opts ...kgo.Opt) (rctest.DirectClient, error) { return rcconsumer.New(opts...) },
		} {
			b.Run(fmt.Sprintf("partitions=%d/client=%s", partitions, name), func(b *testing.B) {
				for b.Loop() {
					c, err := open(seeds, kgo.ConsumeTopics(rctest.Topic))
					require.NoError(b, err)
					for n := 0; n < records; {
						n += c.PollRecords(b.Context(), 1).NumRecords()
					}
					c.Close()
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/records, "ns/poll")
			})
		}
	}
}

// waitCounter counts how often a poll starts to wait.
type waitCounter struct {
	context.Context
	waits int
}

func (c *waitCounter) Done() <-chan struct{} {
	c.waits++
	return c.Context.Done()
}

func TestIdlePollInAGroupDoesNotWakeUp(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.JoinedConsumer()
		rctest.RequireEmptyPoll(t, c, time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		counter := &waitCounter{Context: ctx}
		require.True(t, rctest.TimedOut(c.PollFetches(counter)))
		require.Equal(t, 1, counter.waits)
	})
}
