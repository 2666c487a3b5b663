package fetchtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func caughtUp(c *rcconsumer.Consumer, partition int32) bool {
	return c.Positions()[rctest.Topic][partition].CaughtUp()
}

// afterBusyHandler runs a test once a producer has stopped, without a poll since its first record.
// The ninth record is the last that is fetched without a poll.
func afterBusyHandler(t *testing.T, test func(t *testing.T, b *rctest.Backlog, c *rcconsumer.Consumer, records int)) {
	t.Parallel()
	for _, records := range []int{9, 15} {
		t.Run(fmt.Sprint(records, " records"), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, 1)
				b, c := rctest.NewBacklog(env, nearby, longPolls)
				startService(c)
				stream.send(records)
				env.Sleep(150 * time.Millisecond)
				test(t, b, c, records)
			})
		})
	}
}

func TestFirstCaughtUpAfterABusyHandlerIsTrueOnlyAtTheEnd(t *testing.T) {
	afterBusyHandler(t, func(t *testing.T, b *rctest.Backlog, c *rcconsumer.Consumer, records int) {
		b.Poll(t, c, 0)
		began := time.Now()
		require.False(t, caughtUp(c, 0), "it cannot tell")
		for !caughtUp(c, 0) {
			b.Poll(t, c, 0)
		}
		require.Equal(t, records, b.Total)
		require.LessOrEqual(t, time.Since(began), 20*time.Millisecond+2*nearby.RoundTrip, "one short poll")
		rctest.RequireEmptyPoll(t, c, time.Second)
	})
}

func TestCaughtUpAfterAFullBufferIsTrueOnlyAtTheEnd(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, opt := range map[string]kgo.Opt{
		"a large response": kgo.WithHooks(), "a full partition": kgo.FetchMaxPartitionBytes(100_000), "ReturnOnProgress": rcconsumer.ReturnOnProgress(),
	} {
		for _, records := range []int64{2, 3} {
			t.Run(fmt.Sprint(name, " ", records), func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					stub := env.Stub(0)
					b, c := rctest.NewBacklog(env, nearby, longPolls, opt)
					for offset := range records {
						env.Sleep(100 * time.Millisecond)
						env.AppendLog(stub, batchtest.Data(offset, offset).Size(rctest.MiB))
					}
					env.Sleep(150 * time.Millisecond)
					began := time.Now()
					for !caughtUp(c, 0) {
						b.Poll(t, c, 0)
					}
					require.EqualValues(t, records, b.Total)
					require.Less(t, time.Since(began), 20*time.Millisecond)
				})
			})
		}
	}
}

func TestLoopOverRecordsEndsAtTheLastOneAfterABusyHandler(t *testing.T) {
	afterBusyHandler(t, func(t *testing.T, _ *rctest.Backlog, c *rcconsumer.Consumer, records int) {
		for r, err := range c.Records(rctest.OneSecondContext(t)) {
			require.NoError(t, err)
			if caughtUp(c, 0) {
				require.EqualValues(t, records-1, r.Offset)
				break
			}
		}
	})
}

func TestLoopUntilCaughtUpEndsBesideASteadyProducer(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		partition     int32
		poll          int
		before, after time.Duration // the handler's time, around the call of CaughtUp
	}{
		"its own partition": {0, 0, 0, 302 * time.Millisecond},
		"a quiet one":       {1, 1, 302 * time.Millisecond, 0},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, 1)
				env.Stub(1)
				b, c := rctest.NewBacklog(env, nearby)
				startService(c)
				var sender sync.WaitGroup
				defer sender.Wait()
				sender.Go(func() { stream.send(1000) })
				env.Sleep(time.Second)
				for began := time.Now(); ; env.Sleep(test.after) {
					require.Less(t, time.Since(began), 3*time.Second)
					b.Poll(t, c, test.poll)
					env.Sleep(test.before)
					if caughtUp(c, test.partition) {
						return
					}
				}
			})
		})
	}
}

// loopToTheEnd is a program that polls, looks for the end, and runs its handler.
type loopToTheEnd struct {
	handler, roundTrip               time.Duration
	byLag, noWait, pauses, takeTurns bool
}

func loopsToTheEnd() (all []loopToTheEnd) {
	for _, handler := range []time.Duration{102 * time.Millisecond, 702 * time.Millisecond} {
		for bits := range 16 {
			l := loopToTheEnd{handler, nearby.RoundTrip, bits&1 > 0, bits&2 > 0, bits&4 > 0, bits&8 > 0}
			switch {
			case l.pauses && l.noWait: // it leaves no time to fetch
			case l.byLag && l.takeTurns: // an unpolled response keeps the other brokers waiting
			default:
				all = append(all, l)
			}
		}
	}
	return all
}

// run returns the number of records that the loop has read once it is at the end and mayStop.
func (l loopToTheEnd) run(t *testing.T, env *rctest.Env, mayStop func() bool) int {
	var opts []kgo.Opt
	if l.takeTurns {
		opts = append(opts, kgo.MaxConcurrentFetches(1), kgo.FetchMaxWait(20*time.Millisecond))
	}
	b, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: l.roundTrip}, opts...)
	unread := func(lag rcconsumer.PartitionLag) bool {
		return l.byLag && lag.ReadableLag() > 0 || !l.byLag && !lag.CaughtUp()
	}
	for began := time.Now(); ; {
		require.Less(t, time.Since(began), 8*time.Second)
		stops := mayStop()
		if l.noWait {
			b.Total += c.PollFetches(rctest.NoWait).NumRecords()
		} else {
			b.Total += rctest.Poll(c, time.Second).NumRecords()
		}
		if !slices.ContainsFunc(c.Lag(), unread) && stops {
			return b.Total
		}
		if l.pauses {
			c.PauseFetchTopics(rctest.Topic)
		}
		env.Sleep(l.handler)
		c.ResumeFetchTopics(rctest.Topic)
	}
}

func withThreeLeaders(t *testing.T, test func(*testing.T, *rctest.Env, *liveStream)) {
	rctest.WithEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
		for p := range int32(3) {
			require.NoError(t, env.MoveTopicPartition(rctest.Topic, p, p))
		}
		test(t, env, newLiveStream(env, 0, 3))
	})
}

func TestLoopReadsAllThatAProducerWroteBeforeItStopped(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, l := range loopsToTheEnd() {
		t.Run(fmt.Sprintf("%+v", l), func(t *testing.T) {
			withThreeLeaders(t, func(t *testing.T, env *rctest.Env, stream *liveStream) {
				var stopped atomic.Bool
				var sender sync.WaitGroup
				defer sender.Wait()
				sender.Go(func() {
					stream.send(415)
					time.Sleep(100 * time.Millisecond) // each broker has had its turn
					stopped.Store(true)
				})
				require.Equal(t, 415, l.run(t, env, stopped.Load))
			})
		})
	}
}

func TestLoopOverAllBrokersEndsBesideASteadyProducer(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, l := range []loopToTheEnd{{handler: 702 * time.Millisecond, pauses: true}, {takeTurns: true, roundTrip: 30 * time.Millisecond}} {
		t.Run(fmt.Sprintf("%+v", l), func(t *testing.T) {
			withThreeLeaders(t, func(t *testing.T, env *rctest.Env, stream *liveStream) {
				var sender sync.WaitGroup
				defer sender.Wait()
				sender.Go(func() { stream.send(2000) })
				require.Positive(t, l.run(t, env, func() bool { return env.Elapsed() > 2*time.Second }))
			})
		})
	}
}

func TestEndOffsetStaysOutdatedAcrossALeaderMove(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1))
		_, c := rctest.NewBacklog(env, nearby)
		startService(c)
		producer := env.KgoClient(kgo.ProducerLinger(0))
		for range 40 {
			env.Sleep(liveInterval)
			require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic}).FirstErr())
		}
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0))
		read := rctest.Poll(c, time.Second).NumRecords()
		for !caughtUp(c, 0) {
			read += rctest.Poll(c, time.Second).NumRecords()
		}
		require.Equal(t, 40, read)
	})
}

// requireSingleQuestions reads a backlog with each loop that calls CaughtUp only for the partition that it
// has just handled. work stands for the handler.
func requireSingleQuestions(t *testing.T, partitions, records int, start func() *rcconsumer.Consumer, work func(records int)) {
	type handler func(partition int32, records int) (done bool)
	for name, loop := range map[string]func(context.Context, *rcconsumer.Consumer, handler){
		"Records": func(ctx context.Context, c *rcconsumer.Consumer, handle handler) {
			for r, err := range c.Records(ctx) {
				if err != nil || handle(r.Partition, 1) {
					return
				}
			}
		},
		"EachPartition": func(ctx context.Context, c *rcconsumer.Consumer, handle handler) {
			for done := false; !done && ctx.Err() == nil; {
				c.PollFetches(ctx).EachPartition(func(fp kgo.FetchTopicPartition) { done = handle(fp.Partition, len(fp.Records)) })
			}
		},
	} {
		c := start()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		read, ended := 0, make(map[int32]bool)
		loop(ctx, c, func(partition int32, n int) bool {
			work(n)
			read += n
			for _, m := range c.Metrics().Partitions {
				if pos, _ := c.Position(m.Topic, m.Partition); m.Partition == partition && m.CaughtUp() && pos.CaughtUp() {
					ended[partition] = true
				}
			}
			return len(ended) == partitions
		})
		cancel()
		c.Close()
		require.Equal(t, records, read, name)
		require.Len(t, ended, partitions, name)
	}
}

func TestLoopThatAsksOncePerPartitionEnds(t *testing.T) {
	kafkatest.SkipIfShort(t, "reads 50 MB")
	t.Parallel()
	for name, opt := range map[string]kgo.Opt{
		"defaults": kgo.WithHooks(), "BufferBytes": rcconsumer.BufferBytes(rctest.MiB), "PrefetchBytes": rcconsumer.PrefetchBytes(rctest.MiB),
		"one fetch": kgo.MaxConcurrentFetches(1), "on demand": kgo.MaxConcurrentFetches(0),
	} {
		for partitions, batches := range map[int]int{1: 20, 6: 14} {
			t.Run(fmt.Sprint(name, " ", partitions), func(t *testing.T) {
				rctest.WithEnv(t, 2, int32(partitions), func(t *testing.T, env *rctest.Env) {
					for p := range int32(partitions) {
						env.Stub(p, rctest.BatchesOf(int64(batches), 100, 1000, batchtest.None)...)
					}
					start := func() *rcconsumer.Consumer {
						_, c := rctest.NewBacklog(env, nearby, opt)
						return c
					}
					requireSingleQuestions(t, partitions, partitions*batches*100, start, func(n int) { time.Sleep(time.Duration(n) * 100 * time.Microsecond) })
				})
			})
		}
	}
}

func TestLoopThatAsksOncePerPartitionEndsInAnOutage(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*testnet.Link){
		"refused": func(l *testnet.Link) { l.Disconnect() },
		"silent":  func(l *testnet.Link) { l.SetDelay(func(testnet.Request) time.Duration { return 5 * time.Second }) },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.BatchesOf(18, 100, 1000, batchtest.None)...)
				start := func() *rcconsumer.Consumer {
					b, c := rctest.NewBacklog(env, nearby)
					env.Sleep(time.Second) // two responses fill the partition's buffer
					fail(b.Link)
					return c
				}
				requireSingleQuestions(t, 1, 1800, start, func(n int) { time.Sleep(time.Duration(n) * 2 * time.Millisecond) })
				env.Sleep(time.Minute) // for the delayed requests
			})
		})
	}
}

func TestQuietPartitionIsCaughtUpAfterTheFirstCallOfTheHandler(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 0))
		stream := newLiveStream(env, 1, 2)
		b, c := rctest.NewBacklog(env, nearby, longPolls)
		b.Poll(t, c, 0)
		stream.send(15)
		require.True(t, caughtUp(c, 0))
	})
}

func TestLastRecordsAfterALongPauseAreCaughtUp(t *testing.T) {
	t.Parallel()
	for name, pollTimeout := range map[string]time.Duration{"one poll": time.Hour, "timed polls": 700 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 1))
				b, c := rctest.NewBacklog(env, nearby, longPolls)
				b.Poll(t, c, 1)
				require.False(t, caughtUp(c, 0))
				c.PauseFetchTopics(rctest.Topic)
				time.AfterFunc(time.Minute, func() { c.ResumeFetchTopics(rctest.Topic) })
				for rctest.Poll(c, pollTimeout).NumRecords() == 0 {
					require.Less(t, env.Elapsed(), 2*time.Minute)
				}
				require.True(t, caughtUp(c, 0))
			})
		})
	}
}

func TestQuietPartitionBesideAFullBufferIsCaughtUpOnlyUntilAWrite(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*rctest.Env, *rctest.StubPartition, *rctest.Backlog){
		"a record": func(env *rctest.Env, quiet *rctest.StubPartition, _ *rctest.Backlog) {
			env.AppendLog(quiet, batchtest.Data(0, 0))
		},
		"a marker": func(env *rctest.Env, quiet *rctest.StubPartition, _ *rctest.Backlog) {
			env.AppendLog(quiet, batchtest.Commit(0, 1))
		},
		"a refusal": func(env *rctest.Env, _ *rctest.StubPartition, _ *rctest.Backlog) {
			env.Locked(func() {
				env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					resp.Topics[0].Partitions[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.BatchesOf(10, 10, 10_000, batchtest.None)...)
				quiet := env.Stub(1)
				b, c := rctest.NewBacklog(env, nearby, rcconsumer.BufferBytes(100_000))
				for _, wait := range []time.Duration{time.Second, 10 * time.Millisecond, 77 * time.Millisecond} {
					env.Sleep(wait)
					require.True(t, caughtUp(c, 1))
				}
				change(env, quiet, b)
				env.Sleep(50 * time.Millisecond)
				require.False(t, caughtUp(c, 1))
			})
		})
	}
}

func TestLeftOutPartitionsCauseFewRequestsInTheLongRun(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(10, 10, 10_000, batchtest.None)...)
		env.Stub(1)
		b, c := rctest.NewBacklog(env, nearby, rcconsumer.BufferBytes(100_000))
		perSecond := func() int {
			env.Sleep(time.Minute)
			before := env.ListOffsetsCount()
			env.Sleep(20 * time.Second)
			return (env.ListOffsetsCount() - before) / 20
		}
		b.Poll(t, c, 1)
		require.LessOrEqual(t, perSecond(), 4, "without polls")
		c.PauseFetchTopics(rctest.Topic)
		require.Zero(t, perSecond(), "paused")
	})
}

// realBacklog returns a topic with that many batches of 100 kB in each partition.
func realBacklog(t *testing.T, cluster *kafkatest.Cluster, partitions int32, batches int) (topic string) {
	topic = cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, 100)...)
	for p := range partitions {
		for range batches {
			cluster.Produce(t, topic, p, batch)
		}
	}
	return topic
}

func realConsumer(t *testing.T, cluster *kafkatest.Cluster, opts ...kgo.Opt) *rcconsumer.Consumer {
	c, err := rcconsumer.New(slices.Concat(cluster.Options(), opts)...)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

func TestRealLoopThatAsksOncePerPartitionEnds(t *testing.T) {
	cluster := kafkatest.Real(t, kafkatest.Config{})
	for partitions, batches := range map[int]int{1: 20, 6: 14} {
		topic := realBacklog(t, cluster, int32(partitions), batches)
		start := func() *rcconsumer.Consumer { return realConsumer(t, cluster, kgo.ConsumeTopics(topic)) }
		var handled int
		requireSingleQuestions(t, partitions, partitions*batches*100, start, func(n int) {
			time.Sleep(time.Duration((handled+n)/100-handled/100) * 10 * time.Millisecond) // shorter sleeps are inexact
			handled += n
		})
	}
}

func TestScrapesDoNotChangeTheFetching(t *testing.T) {
	t.Parallel()
	fetches := make(map[bool]int)
	for _, scrapes := range []bool{false, true} {
		rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			stream := newLiveStream(env, 0, 1)
			b, c := rctest.NewBacklog(env, nearby)
			startService(c)
			for range 10 {
				stream.send(100)
				if scrapes {
					require.WithinDuration(t, time.Now(), c.Metrics().Partitions[0].UpdatedAt, 5*time.Second)
				}
				b.Poll(t, c, 0)
			}
			fetches[scrapes] = env.FetchCount()
		})
	}
	require.InEpsilon(t, fetches[false], fetches[true], 0.1)
}

func TestCaughtUpOfMetricsIsTrueOnlyAtTheEnd(t *testing.T) {
	afterBusyHandler(t, func(t *testing.T, b *rctest.Backlog, c *rcconsumer.Consumer, records int) {
		b.Poll(t, c, 0)
		require.False(t, c.Metrics().Partitions[0].CaughtUp(), "it cannot tell")
		for !c.Metrics().Partitions[0].CaughtUp() {
			b.Poll(t, c, 0)
		}
		require.Equal(t, records, b.Total)
	})
}

func TestPollAfterAGetterAwaitsTheHeldRequest(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const records = 15
		stub := env.Stub(0)
		b, c := rctest.NewBacklog(env, testnet.Shape{}, longPolls)
		env.Sleep(time.Second)
		c.Positions()
		for offset := range int64(records) {
			env.AppendLog(stub, batchtest.Data(offset, offset))
			env.Sleep(time.Millisecond)
		}
		require.Less(t, c.BufferedFetchRecords(), int64(records), "a request is held back")
		b.Poll(t, c, 0)
		require.Equal(t, records, b.Total)
	})
}
