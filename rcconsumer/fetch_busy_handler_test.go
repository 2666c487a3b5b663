package rcconsumer_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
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

// tailCost is what an application with a busy handler needs for a live stream.
type tailCost struct {
	fetches int
	took    time.Duration
}

// tail sends n records while c polls, and sleeps for handler after each poll.
func (s *liveStream) tail(c rctest.DirectClient, n, perPoll int, handler time.Duration) tailCost {
	time.Sleep(time.Second) // until the first long polls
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
	const records, partitions = 400, 6
	for _, test := range []struct {
		brokers, perPoll   int
		roundTrip, handler time.Duration
	}{
		{1, 0, time.Millisecond, 50 * time.Millisecond},
		{3, 0, time.Millisecond, 50 * time.Millisecond},
		{1, 0, 20 * time.Millisecond, 200 * time.Millisecond},
		{1, 0, time.Millisecond, 2 * time.Second},
		{1, 1, time.Millisecond, 4 * liveInterval},
		{1, 20, time.Millisecond, 50 * time.Millisecond},
	} {
		t.Run(fmt.Sprintf("%d brokers at %v, %v per %d", test.brokers, test.roundTrip, test.handler, test.perPoll), func(t *testing.T) {
			t.Parallel()
			var ours, kgos tailCost
			shape := rctest.Shape{RoundTrip: test.roundTrip}
			rctest.WithSerialEnv(t, test.brokers, partitions, func(_ *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, partitions)
				b, _ := newBacklog(env, shape)
				ours = stream.tail(b, records, test.perPoll, test.handler)
			})
			rctest.WithSerialEnv(t, test.brokers, partitions, func(_ *testing.T, env *rctest.Env) {
				stream := newLiveStream(env, 0, partitions)
				kgos = stream.tail(newKgoBacklog(env, shape, kgo.DisableFetchSessions()), records, test.perPoll, test.handler)
			})
			surplus := test.brokers * (8 + int(2*ours.took.Seconds())) // a burst, and then two a second
			require.LessOrEqual(t, ours.fetches, kgos.fetches*5/4+surplus)
			require.LessOrEqual(t, ours.took, kgos.took+test.handler+test.roundTrip)
		})
	}
}

func TestLiveStreamBesideABacklogCausesFewFetchesBetweenPolls(t *testing.T) {
	const partitions = 60
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(4, 10, rctest.MiB/8, batchtest.None)...)
		stream := newLiveStream(env, 1, partitions)
		b, c := newBacklog(env, nearby)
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
				_, c := newBacklog(env, nearby, kgo.FetchMaxWait(maxWait))
				env.Sleep(time.Second)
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
				_, c := newBacklog(env, nearby)
				env.Sleep(time.Second)
				busy.send(12)
				then(c)
				for offset := range int64(20) {
					quiet.send(1)
					began := time.Now()
					for pos, _ := c.Position(rctest.Topic, 1); pos.Next <= offset; pos, _ = c.Position(rctest.Topic, 1) {
						require.NoError(t, rctest.Poll(c, time.Second).Err())
					}
					require.Less(t, time.Since(began), 5*nearby.RoundTrip, "record %d", offset)
				}
			})
		})
	}
}
