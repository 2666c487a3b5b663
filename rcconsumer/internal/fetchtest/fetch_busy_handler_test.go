package fetchtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// liveStream appends single records to stubbed partitions in rotation.
type liveStream struct {
	env   *rctest.Env
	stubs []*rctest.StubPartition
	sent  int // only send uses it
}

const liveInterval = 5 * time.Millisecond

func newLiveStream(env *rctest.Env, first, end int32) *liveStream {
	s := &liveStream{env: env}
	for p := first; p < end; p++ {
		s.stubs = append(s.stubs, env.Stub(p))
	}
	return s
}

// send appends n records, one per liveInterval.
func (s *liveStream) send(n int) {
	for range n {
		time.Sleep(liveInterval)
		offset := int64(s.sent / len(s.stubs))
		s.env.AppendLog(s.stubs[s.sent%len(s.stubs)], batchtest.Data(offset, offset))
		s.sent++
	}
}

// startService waits for the first requests of a service that never looks at the end offsets.
func startService(c *rcconsumer.Consumer) {
	rctest.Poll(c, 2*time.Second)
	testhook.IgnorePositions(c)
}

// tailCost is what an application with a busy handler needs for a live stream.
type tailCost struct {
	fetches int
	took    time.Duration
}

// tail sends n records while c polls, and sleeps for handler after each poll.
func (s *liveStream) tail(c rctest.DirectClient, n, perPoll int, handler time.Duration) tailCost {
	rctest.Poll(c, 2*time.Second)
	var sender sync.WaitGroup
	defer sender.Wait()
	before, began := s.env.FetchCount(), time.Now()
	sender.Go(func() { s.send(n) })
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for n > 0 {
		fetches := c.PollRecords(ctx, perPoll)
		require.NoError(s.env.T, fetches.Err())
		n -= fetches.NumRecords()
		time.Sleep(handler)
	}
	return tailCost{s.env.FetchCount() - before, time.Since(began)}
}

func TestBusyHandlerCausesAboutAsManyFetchesAsWithKgo(t *testing.T) {
	kafkatest.Slow(t)
	kgotest.SkipUnlessTested(t)
	const records, partitions = 400, 6
	for _, test := range []struct {
		brokers, perPoll   int
		roundTrip, handler time.Duration
	}{
		{1, 0, time.Millisecond, 50 * time.Millisecond},
		{3, 0, time.Millisecond, 50 * time.Millisecond},
		{1, 0, 20 * time.Millisecond, 200 * time.Millisecond},
		{1, 0, time.Millisecond, 2 * time.Second},
		{1, 20, time.Millisecond, 50 * time.Millisecond},
	} {
		t.Run(fmt.Sprintf("%d brokers at %v, %v per %d", test.brokers, test.roundTrip, test.handler, test.perPoll), func(t *testing.T) {
			t.Parallel()
			var ours, kgos tailCost
			shape := testnet.Shape{RoundTrip: test.roundTrip}
			rctest.WithSerialEnv(t, test.brokers, partitions, func(_ *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, partitions)
				b, _ := rctest.NewBacklog(env, shape)
				ours = stream.tail(b, records, test.perPoll, test.handler)
			})
			rctest.WithSerialEnv(t, test.brokers, partitions, func(_ *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, partitions)
				kgos = stream.tail(newKgoBacklog(env, shape, kgo.DisableFetchSessions()), records, test.perPoll, test.handler)
			})
			// A burst, 25 a second while a getter may follow the first records, and then two a second.
			premature := test.brokers * (8 + int(25*test.handler.Seconds()) + int(2*ours.took.Seconds()))
			require.LessOrEqual(t, ours.fetches, kgos.fetches*5/4+premature)
			require.LessOrEqual(t, ours.took, kgos.took+test.handler+test.roundTrip)
		})
	}
}

func TestLiveStreamBesideABacklogCausesFewFetchesBetweenPolls(t *testing.T) {
	const partitions = 60
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(4, 10, rctest.MiB/8, batchtest.None)...)
		stream := newLiveStream(env, 1, partitions)
		b, c := rctest.NewBacklog(env, nearby, kgo.FetchMaxBytes(rctest.Megabyte))
		c.PauseFetchTopics("other")
		for range 3 { // the buffer stays full, so the live partitions get long polls
			env.Sleep(time.Second)
			b.Poll(t, c, 1)
		}
		env.Sleep(time.Second)
		before := env.FetchCount()
		stream.send(partitions - 1)
		require.LessOrEqual(t, env.FetchCount()-before, 10, "a burst, and one more")
	})
}

func TestRecordsForABusyHandlerAreFetchedWithinFetchMaxWait(t *testing.T) {
	for maxWait, within := range map[time.Duration]time.Duration{100 * time.Millisecond: 100 * time.Millisecond, time.Minute: 500 * time.Millisecond} {
		t.Run(maxWait.String(), func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, 2)
				_, c := rctest.NewBacklog(env, nearby, kgo.FetchMaxWait(maxWait))
				startService(c)
				stream.send(8)
				env.Sleep(2 * nearby.RoundTrip)
				require.EqualValues(t, 8, c.BufferedFetchRecords(), "a few records do not wait")
				stream.send(4)
				require.Less(t, c.BufferedFetchRecords(), int64(12))
				env.Sleep(within)
				require.EqualValues(t, 12, c.BufferedFetchRecords())
			})
		})
	}
}

// Each case begins with records that wait at the broker, and with a fetcher that waits for a poll.
func TestWaitingPollIsNotDelayedAfterABusyHandler(t *testing.T) {
	for name, then := range map[string]func(*rcconsumer.Consumer){
		"the buffer is polled": func(*rcconsumer.Consumer) {},
		"it is paused":         func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}}) },
		"it is removed":        func(c *rcconsumer.Consumer) { c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}}) },
		"a seek drops it":      func(c *rcconsumer.Consumer) { rewind(c, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				busy, quiet := newLiveStream(env, 0, 1), newLiveStream(env, 1, 2)
				_, c := rctest.NewBacklog(env, nearby)
				startService(c)
				busy.send(12)
				then(c)
				for offset := range int64(20) {
					quiet.send(1)
					began := time.Now()
					for !slices.ContainsFunc(rctest.Poll(c, time.Second).Records(), func(r *kgo.Record) bool { return r.Partition == 1 }) {
						require.Less(t, time.Since(began), time.Second)
					}
					require.Less(t, time.Since(began), 5*nearby.RoundTrip, "record %d", offset)
				}
			})
		})
	}
}

func TestLoopToTheEndMissesNoRecords(t *testing.T) {
	position := func(c *rcconsumer.Consumer) rcconsumer.Position { return c.Positions()[rctest.Topic][0] }
	for name, test := range map[string]struct {
		opts   []kgo.Opt
		before func(*rcconsumer.Consumer)
	}{
		"before the first poll": {nil, func(*rcconsumer.Consumer) { time.Sleep(time.Second) }},
		"ReturnOnProgress":      {[]kgo.Opt{rcconsumer.ReturnOnProgress()}, func(c *rcconsumer.Consumer) { startService(c) }},
		"after Position":        {nil, func(c *rcconsumer.Consumer) { startService(c); c.Position(rctest.Topic, 0) }},
		"after Positions":       {nil, func(c *rcconsumer.Consumer) { startService(c); c.Positions() }},
		"after Lag":             {nil, func(c *rcconsumer.Consumer) { startService(c); c.Lag() }},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, 1)
				_, c := rctest.NewBacklog(env, nearby, test.opts...)
				test.before(c)
				stream.send(40)
				env.Sleep(2 * nearby.RoundTrip)
				for !position(c).CaughtUp() {
					require.NoError(t, rctest.Poll(c, time.Second).Err())
				}
				require.EqualValues(t, 40, position(c).Next)
			})
		})
	}
}

// A record-by-record handler is never too busy for live records, whether they come alone or together.
func TestLiveStreamOvertakesABacklogOfSmallRecords(t *testing.T) {
	kafkatest.Slow(t)
	const handler = 10 * time.Millisecond
	for _, backlogBatches := range []int64{15, 100} {
		for _, together := range []int64{1, 5} {
			t.Run(fmt.Sprintf("%d batches, %d together", backlogBatches, together), func(t *testing.T) {
				rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
					env.Stub(0, rctest.BatchesOf(backlogBatches, 1000, 100, batchtest.None)...)
					live := env.Stub(1)
					b, c := rctest.NewBacklog(env, nearby)
					poll := func() {
						b.Poll(t, c, 1)
						env.Sleep(handler)
					}
					for range 50 {
						poll()
					}
					for end := together; end <= 30*together; end += together {
						env.AppendLog(live, rctest.SingleRecordBatches(end-together, end-1)...)
						for appended := time.Now(); b.Next[1] < end; poll() {
							require.Less(t, time.Since(appended), 500*time.Millisecond+2*time.Duration(together)*handler)
						}
					}
				})
			})
		}
	}
}

// streamFetches returns the Fetch requests of a handler in 5 s, beside 200 records per second.
func streamFetches(t *testing.T, perPoll int, handler time.Duration, start func(*rctest.Env) rctest.DirectClient) (fetches int) {
	rctest.WithSerialEnv(t, 1, 6, func(t *testing.T, env *rctest.Env) {
		stream := newLiveStream(env, 0, 6)
		c := start(env)
		rctest.Poll(c, 2*time.Second)
		var sender sync.WaitGroup
		defer sender.Wait()
		before := env.FetchCount()
		sender.Go(func() { stream.send(1000) })
		for began := time.Now(); time.Since(began) < 5*time.Second; time.Sleep(handler) {
			c.PollRecords(t.Context(), perPoll)
		}
		fetches = env.FetchCount() - before
	})
	return fetches
}

// watchedConsumer reads its positions after each poll.
type watchedConsumer struct{ *rcconsumer.Consumer }

func (c watchedConsumer) PollRecords(ctx context.Context, n int) kgo.Fetches {
	defer c.Lag()
	defer c.Positions()
	return c.Consumer.PollRecords(ctx, n)
}

func TestSlowHandlerCausesFewFetchesEvenIfItReadsItsPositions(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for perPoll, handler := range map[int]time.Duration{1: 20 * time.Millisecond, 10: 350 * time.Millisecond, 0: 100 * time.Millisecond} {
		t.Run(fmt.Sprint(handler, " per ", perPoll), func(t *testing.T) {
			kgos := streamFetches(t, perPoll, handler, func(env *rctest.Env) rctest.DirectClient { return newKgoBacklog(env, nearby) })
			ours := streamFetches(t, perPoll, handler, func(env *rctest.Env) rctest.DirectClient {
				_, c := rctest.NewBacklog(env, nearby)
				return c
			})
			watched := streamFetches(t, perPoll, handler, func(env *rctest.Env) rctest.DirectClient {
				_, c := rctest.NewBacklog(env, nearby)
				return watchedConsumer{c}
			})
			if kgotest.IsTested() {
				require.LessOrEqual(t, ours, 2*kgos+5*5)
			}
			extra := 5 * 25   // each request is held back for at most 40 ms
			if perPoll == 0 { // each poll empties the buffer, and first refreshes the end offsets
				extra += int(5 * time.Second / handler)
			}
			require.LessOrEqual(t, watched, ours+extra)
		})
	}
}
