package rckafkago_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// produceAborted appends an aborted transaction with batches of about 10 kB.
func (f *fixture) produceAborted(batches int) {
	p := f.Producer(f.t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(f.t)})
	var last int64
	for range batches {
		last = p.Produce(f.t, f.topic, 0, kafkatest.Values(strings.Repeat("x", 10_000)))
	}
	p.Abort(f.t)
	f.WaitLSO(f.t, f.topic, 0, last+2)
}

// smallFetches makes each batch of produceAborted a response of its own.
var smallFetches = kafka.ReaderConfig{MaxBytes: 5000}

// lagFunc is Lag or ReadLag.
type lagFunc func(*fixture, *rckafkago.Reader) int64

var lagFuncs = map[string]lagFunc{
	"Lag": func(_ *fixture, r *rckafkago.Reader) int64 { return r.Lag() },
	"ReadLag": func(f *fixture, r *rckafkago.Reader) int64 {
		lag, err := r.ReadLag(f.within(time.Minute))
		require.NoError(f.t, err)
		return lag
	},
}

// readUntilNoLag returns the offsets of at least one message.
func (f *fixture) readUntilNoLag(r *rckafkago.Reader, lag lagFunc) (offsets []int64) {
	for len(offsets) == 0 || lag(f, r) > 0 {
		m, err := r.ReadMessage(f.within(time.Minute))
		require.NoError(f.t, err, "after %v", offsets)
		offsets = append(offsets, m.Offset)
	}
	return offsets
}

func TestLagIsZeroAtTheLastDeliverableMessage(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		f := newFixture(t, c)
		f.produceAborted(30)
		f.Produce(t, f.topic, 0, kafkatest.Values("39"))
		f.produceAborted(30)
		for name, lag := range lagFuncs {
			r := f.reader(smallFetches)
			require.Equal(t, []int64{0, 1, 6, 39}, f.readUntilNoLag(r, lag), name)
			require.EqualValues(t, 71, r.Offset())
			require.EqualValues(t, 4, r.Stats().Messages)
		}
	})
}

func TestReadLagBeforeOnlyAbortedRecords(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.produceAborted(30)
		r := f.reader(smallFetches)
		require.NoError(t, r.SetOffset(7))
		require.Zero(t, lagFuncs["ReadLag"](f, r))
	})
}

func TestLagBelongsToTheResponseOfTheLastMessage(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		produceFirst := func(f *fixture, r *rckafkago.Reader) int64 {
			f.Produce(t, f.topic, 0, kafkatest.Values("new"))
			time.Sleep(time.Second)
			return r.Lag()
		}
		require.Equal(t, []int64{0, 1, 6}, f.readUntilNoLag(r, produceFirst))
		require.EqualValues(t, 3, r.Stats().Lag)
		f.fetch(r, 8, 9, 10)
	})
}

func TestLagLoopEndsIfTheQueueHoldsTheBacklog(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		produce := func() { f.Produce(t, f.topic, 0, kafkatest.Values(strings.Repeat("x", 1000))) }
		for range 50 {
			produce()
		}
		r := f.reader(smallFetches)
		offsets := f.readUntilNoLag(r, func(_ *fixture, r *rckafkago.Reader) int64 {
			require.Less(t, r.Offset(), int64(200), "the loop does not end")
			produce()
			time.Sleep(10 * time.Millisecond)
			return r.Lag()
		})
		require.Equal(t, append([]int64{0, 1, 6}, offsetRange(8, r.Offset()-1)...), offsets)
		require.Greater(t, len(offsets), 50)
	})
}

// kafka-go reads a backlog below MaxBytes in one response, whose end offset ends each of these loops.
func TestLoopsEndIfMaxBytesHoldsTheBacklog(t *testing.T) {
	kafkatest.Slow(t)
	for name, ended := range map[string]func(*rckafkago.Reader, kafka.Message) bool{
		"Lag":           func(r *rckafkago.Reader, _ kafka.Message) bool { return r.Lag() == 0 },
		"HighWaterMark": func(_ *rckafkago.Reader, m kafka.Message) bool { return m.Offset+1 == m.HighWaterMark },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				var last int64
				produce := func() { last = f.Produce(t, f.topic, 0, kafkatest.Values(strings.Repeat("x", 20_000))) }
				for range 250 {
					produce()
				}
				backlog := last
				r := f.reader(kafka.ReaderConfig{MaxBytes: 10e6})
				for {
					m, err := r.FetchMessage(f.within(time.Minute))
					require.NoError(t, err)
					produce()
					time.Sleep(10 * time.Millisecond)
					require.Equal(t, m.Offset == backlog, ended(r, m), "at offset %d", m.Offset)
					if m.Offset == backlog {
						break
					}
				}
				time.Sleep(time.Minute)
				require.EqualValues(t, last-backlog, r.Stats().Lag, "Stats has the current lag")
			})
		})
	}
}

func TestMinBytesDoesNotDelayTheRestOfABacklog(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var last int64
		for range 50 {
			last = f.Produce(t, f.topic, 0, kafkatest.Values(strings.Repeat("x", 20_000)))
		}
		r := f.reader(kafka.ReaderConfig{MinBytes: 500_000, MaxBytes: 10e6, MaxWait: 5 * time.Second})
		for ctx := f.within(2 * time.Second); r.Offset() <= last; {
			_, err := r.FetchMessage(ctx)
			require.NoError(t, err)
		}
	})
}

func TestSetOffsetDropsTheMessageThatLagFound(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1)
		require.Equal(t, []int64{2, 2, 2}, []int64{r.Lag(), r.Stats().Lag, r.Offset()})
		require.NoError(t, r.SetOffset(0))
		require.EqualValues(t, 8, r.Lag())
		f.fetch(r, 0, 1, 6)
	})
}

// withStalledSearch gives test a reader that has returned its last message, and gets no further
// response until release is called.
func withStalledSearch(t *testing.T, test func(t *testing.T, f *fixture, r *rckafkago.Reader, release func())) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.produceAborted(3)
		stall := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.KafkaStorageError, Count: -1, When: func(req kmsg.Request) bool {
			return slices.ContainsFunc(req.(*kmsg.FetchRequest).Topics, func(t kmsg.FetchRequestTopic) bool { return t.Partitions[0].FetchOffset > 8 })
		}})
		r := f.reader(smallFetches)
		f.fetch(r, 0, 1, 6)
		test(t, f, r, stall.Remove)
	})
}

func TestLagOutlastsAShortStall(t *testing.T) {
	withStalledSearch(t, func(t *testing.T, _ *fixture, r *rckafkago.Reader, release func()) {
		time.AfterFunc(15*time.Second, release)
		require.Zero(t, r.Lag())
	})
}

func TestLagEndsItsWait(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		event  func(*fixture, *rckafkago.Reader)
		within time.Duration
	}{
		"FetchMessage": {func(f *fixture, r *rckafkago.Reader) { _, _ = r.FetchMessage(f.within(time.Minute)) }, time.Second},
		"Close":        {func(_ *fixture, r *rckafkago.Reader) { _ = r.Close() }, time.Second},
		"an outage":    {func(f *fixture, _ *rckafkago.Reader) { f.cut() }, 10 * time.Second},
		"nothing":      {func(*fixture, *rckafkago.Reader) {}, 41 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withStalledSearch(t, func(t *testing.T, f *fixture, r *rckafkago.Reader, _ func()) {
				took := make(chan time.Duration)
				go func() {
					began := time.Now()
					r.Lag()
					took <- time.Since(began)
				}()
				synctest.Wait()
				go test.event(f, r)
				require.Less(t, <-took, test.within)
			})
		})
	}
}

func TestReadLagThatCannotTellFails(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.produceAborted(500)
		r := f.reader(smallFetches)
		require.NoError(t, r.SetOffset(7))
		_, err := r.ReadLag(f.within(300 * time.Millisecond))
		require.ErrorIs(t, err, context.DeadlineExceeded, fmt.Sprint(r.Consumer().Lag()))
	})
}
