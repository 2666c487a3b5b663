package rckafkago_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

const tailWarning = "a read is waiting at the end of the log"

// lastOffset returns the end of the log, as a kafka-go program finds it.
func (f *fixture) lastOffset() int64 {
	conn, err := (&kafka.Dialer{DialFunc: f.dial}).DialLeader(f.within(time.Minute), "tcp", f.Addrs()[0], f.topic, 0)
	require.NoError(f.t, err)
	defer conn.Close()
	end, err := conn.ReadLastOffset()
	require.NoError(f.t, err)
	return end
}

// readWhile returns the offsets of the messages that a loop gets.
func (f *fixture) readWhile(r anyReader, more func() bool) (offsets []int64) {
	f.t.Helper()
	for more() {
		m, err := r.ReadMessage(f.within(time.Minute))
		require.NoError(f.t, err, "after %v", offsets)
		offsets = append(offsets, m.Offset)
	}
	return offsets
}

// requireOffsetLoops runs a loop on Offset from each kind of start.
func (f *fixture) requireOffsetLoops(config kafka.ReaderConfig) {
	end := f.lastOffset()
	for start, want := range map[int64][]int64{kafka.FirstOffset: {0, 1, 6}, 2: {6}, 7: nil, end: nil} {
		r := f.reader(config)
		require.NoError(f.t, r.SetOffset(start))
		require.Equal(f.t, want, f.readWhile(r, func() bool { return r.Offset() < end }), "from %d", start)
		require.Equal(f.t, end, r.Offset())
		require.NoError(f.t, r.Close())
	}
}

// requireStatsLoops runs the loops on Stats.
func (f *fixture) requireStatsLoops(config kafka.ReaderConfig) {
	for _, group := range []string{"", kafkatest.Name(f.t)} {
		config.GroupID = group
		r := f.reader(config)
		f.fetch(r, 0)
		require.Equal(f.t, []int64{1, 6}, f.readWhile(r, func() bool { return r.Stats().Lag > 0 }), "group %q", group)
		if group == "" {
			require.Equal(f.t, f.lastOffset(), r.Stats().Offset)
		}
		require.NoError(f.t, r.Close())
	}
}

func TestLoopsEndBeforeATail(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		abortedBatches int
		config         kafka.ReaderConfig
	}{
		"a marker":                {0, kafka.ReaderConfig{}},
		"a marker, with MinBytes": {0, kafka.ReaderConfig{MinBytes: 10e3, MaxBytes: 10e6}},
		"an aborted transaction":  {1, kafka.ReaderConfig{}},
		"many small responses":    {30, smallFetches},
		// kfake omits the aborted transactions from a response that fills the request's limit.
		"5 MB of aborted records":   {500, kafka.ReaderConfig{MaxBytes: 300e3}},
		"1 MB, with large MinBytes": {100, kafka.ReaderConfig{MinBytes: 300e3, MaxBytes: 300e3}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(_ *testing.T, f *fixture) {
				if test.abortedBatches > 0 {
					f.produceAborted(test.abortedBatches)
				}
				f.requireOffsetLoops(test.config)
				f.requireStatsLoops(test.config)
			})
		})
	}
}

func TestRealLoopsEndBeforeATail(t *testing.T) {
	t.Parallel()
	f := newFixture(t, kafkatest.Real(t, kafkatest.Config{}))
	f.produceAborted(500)
	f.requireOffsetLoops(kafka.ReaderConfig{})
	f.requireStatsLoops(kafka.ReaderConfig{})

	control := kafka.NewReader(kafka.ReaderConfig{Brokers: f.Addrs(), Topic: f.topic, MaxWait: readerMaxWait})
	defer control.Close()
	end := f.lastOffset()
	f.readWhile(control, func() bool { return control.Offset() < end })
	require.Equal(t, end, control.Offset())
}

func TestOffsetOfALogWithoutMessages(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.topic = f.Topic(t, kafkatest.TopicConfig{})
		first, last := f.reader(kafka.ReaderConfig{}), f.reader(kafka.ReaderConfig{})
		require.NoError(t, last.SetOffset(kafka.LastOffset))
		require.Error(t, f.fetchError(last))
		require.Equal(t, []int64{kafka.FirstOffset, kafka.LastOffset}, []int64{first.Offset(), last.Offset()})
		f.produceAborted(3)
		time.Sleep(time.Second)
		require.Equal(t, []int64{4, 4, 4}, []int64{first.Offset(), last.Offset(), f.reader(kafka.ReaderConfig{}).Offset()})
	})
}

func TestOffsetFollowsTheLastMessageUntilTheTail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1)
		require.EqualValues(t, 2, r.Offset())
		f.Produce(t, f.topic, 0, kafkatest.Values("8"))
		time.Sleep(time.Second)
		require.Equal(t, []int64{6}, f.readWhile(r, func() bool { return r.Offset() < 8 }), "a later message is not part of the loop")
		f.fetch(r, 8)
		require.NoError(t, r.SetOffset(3))
		require.EqualValues(t, 3, r.Offset())
		require.NoError(t, r.SetOffset(100))
		require.EqualValues(t, 100, r.Offset())
	})
}

func TestAWaitingReadMovesOffsetPastATail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(smallFetches)
		f.fetch(r, 0, 1, 6)
		go f.fetchError(r) //nolint:errcheck // it ends with the test
		f.produceAborted(3)
		time.Sleep(time.Second)
		require.EqualValues(t, 12, r.Offset())
	})
}

func TestOffsetLeavesAResetToBeReportedFirst(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{OffsetOutOfRangeError: true})
		f.fetch(r, 0, 1, 6)
		f.recreate()
		f.Produce(t, f.topic, 0, kafkatest.Values("new"))
		time.Sleep(time.Minute)
		r.Offset()
		require.Equal(t, kafka.OffsetOutOfRange, f.fetchError(r))
		f.fetch(r, 0)
	})
}

func timeOf(call func()) time.Duration {
	began := time.Now()
	call()
	return time.Since(began)
}

func TestOffsetAndStatsDoNotWaitForNewMessages(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		_, open := f.beginTransaction()
		defer open.Abort(t)
		for _, start := range []int64{kafka.FirstOffset, kafka.LastOffset, 8, 9, 100} {
			r := f.reader(kafka.ReaderConfig{})
			require.NoError(t, r.SetOffset(start))
			require.Less(t, timeOf(func() { r.Offset(); r.Stats() }), 200*time.Millisecond, "from %d", start)
		}
		require.Less(t, timeOf(func() { f.reader(kafka.ReaderConfig{Topic: "missing"}).Offset() }), 200*time.Millisecond)
	})
}

func TestOffsetOfANewReaderAwaitsNoLongPoll(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		require.Less(t, timeOf(func() { f.reader(kafka.ReaderConfig{MinBytes: 10e3, MaxBytes: 10e6}).Offset() }), 100*time.Millisecond)
		f.DeleteRecords(t, f.topic, 0, 8)
		require.Less(t, timeOf(func() { f.reader(kafka.ReaderConfig{}).Offset() }), 100*time.Millisecond)
	})
}

func TestOffsetAndStatsDoNotWaitForAFailingPartition(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fixture){
		"an outage": (*fixture).cut,
		"a deleted topic": func(f *fixture) {
			_, err := f.Admin().DeleteTopic(f.t.Context(), f.topic)
			require.NoError(f.t, err)
		},
	} {
		for _, tail := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", tail=", tail), func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					if tail {
						f.produceAborted(30)
					}
					r := f.reader(smallFetches)
					f.fetch(r, 0, 1, 6)
					fail(f)
					for range 30 {
						require.Less(t, timeOf(func() { r.Stats() }), 100*time.Millisecond)
						require.Less(t, timeOf(func() { r.Offset() }), 100*time.Millisecond)
						time.Sleep(time.Second)
					}
				})
			})
		}
	}
}

func TestOffsetAndStatsHideNoMessageFromTheLag(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for _, start := range []int64{kafka.FirstOffset, 6} {
			r := f.reader(kafka.ReaderConfig{})
			require.NoError(t, r.SetOffset(start))
			if start < 0 {
				f.fetch(r, 0, 1)
			}
			r.Offset()
			require.EqualValues(t, 2, r.Stats().Lag)
			require.EqualValues(t, 2, r.Consumer().Lag()[0].ReadableLag())
			f.fetch(r, 6)
		}
	})
}

func TestSetOffsetToTheOneBeforeOffsetRepeatsTheMessage(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1)
		for range 3 {
			f.fetch(r, 6)
			require.NoError(t, r.SetOffset(r.Offset()-1))
		}
		f.fetch(r, 6)
		r.Stats()
		require.NoError(t, r.SetOffset(7), "without a call of Offset, this is the offset after the message")
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
	})
}

func TestAmbiguousSetOffsetIsLoggedOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var log logLines
		r := f.reader(kafka.ReaderConfig{ErrorLogger: &log})
		for _, offset := range []int64{0, 1, 6, 6, 6} {
			m := f.fetch(r, offset)[0]
			r.Offset()
			require.NoError(t, r.SetOffset(m.Offset+1))
			require.Equal(t, offset == 6, len(log.all()) > 0)
			time.Sleep(time.Minute)
		}
		require.Len(t, log.all(), 1)
		require.Len(t, log.containing("remove that call"), 1)
	})
}

func TestOffsetAfterSetOffsetFetchesNothingTwice(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		for i, offset := range []int64{6, 1, 6} {
			require.NoError(t, r.SetOffset(offset))
			require.Equal(t, offset, r.Offset())
			f.fetch(r, offset)
			require.EqualValues(t, i+1, r.Consumer().Metrics().Topics[f.topic].DeliveredRecords)
		}
	})
}

func TestAnOutageDelaysOneCallOfOffset(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		restore := f.Silence(0)
		r := f.reader(kafka.ReaderConfig{})
		require.InDelta(t, 10, timeOf(func() { r.Offset(); r.Offset(); r.Stats() }).Seconds(), 0.02)
		restore()

		f.cut()
		r = f.reader(kafka.ReaderConfig{})
		require.Less(t, timeOf(func() { r.Offset(); r.Offset(); r.Stats() }), 100*time.Millisecond)
		require.ErrorIs(t, f.fetchError(r), errDown)
	})
}

func TestOffsetPassesATailDespiteADeadSeed(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for range 10 { // kgo begins with a random seed
			r := f.reader(kafka.ReaderConfig{Brokers: append([]string{"dead.invalid:9092"}, f.Addrs()...)})
			require.NoError(t, r.SetOffset(7))
			require.EqualValues(t, 8, r.Offset())
		}
	})
}

func TestAStalledTailDelaysOneCallAndIsLogged(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"", "g"} {
		t.Run(fmt.Sprintf("group %q", group), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.produceAborted(3)
				stall := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.KafkaStorageError, Count: -1, When: func(req kmsg.Request) bool {
					topics := req.(*kmsg.FetchRequest).Topics
					return len(topics) > 0 && topics[0].Partitions[0].FetchOffset > 8
				}})
				var log logLines
				r := f.reader(kafka.ReaderConfig{GroupID: group, MaxBytes: smallFetches.MaxBytes, ErrorLogger: &log})
				f.fetch(r, 0, 1, 6)
				require.Less(t, timeOf(func() { require.Positive(t, r.Stats().Lag) }), 100*time.Millisecond)
				require.Zero(t, timeOf(func() { r.Offset(); r.Stats() }))
				stall.Remove()
				require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
				require.Len(t, log.containing(tailWarning), 1, log.all())
			})
		})
	}
}

func TestALoopThatCannotEndIsLoggedOnce(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		group    string
		prepare  func(*fixture, *rckafkago.Reader)
		warnings int
	}{
		"a loop on the message's offset": {"", func(*fixture, *rckafkago.Reader) {}, 1},
		"a transaction that aborts during the read": {"", func(f *fixture, r *rckafkago.Reader) {
			_, open := f.beginTransaction()
			require.Less(f.t, r.Offset(), f.lastOffset())
			time.AfterFunc(time.Second, func() { open.Abort(f.t) })
		}, 1},
		"a log that ends in a message": {"", func(f *fixture, r *rckafkago.Reader) {
			f.Produce(f.t, f.topic, 0, kafkatest.Values("8"))
			f.fetch(r, 8)
		}, 0},
		"an idle member": {"g", func(_ *fixture, r *rckafkago.Reader) { r.Stats() }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				var log logLines
				r := f.reader(kafka.ReaderConfig{GroupID: test.group, ErrorLogger: &log})
				f.fetch(r, 0, 1, 6)
				time.Sleep(time.Minute)
				require.Empty(t, log.all(), "no read is waiting")
				test.prepare(f, r)
				for range 2 {
					require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
					require.Len(t, log.all(), test.warnings)
					require.Equal(t, test.warnings, strings.Count(fmt.Sprint(log.containing(tailWarning)), "Lag() is 0"))
				}
			})
		})
	}
}

func TestOffsetDoesNotDecideWhereLastOffsetIs(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(kafka.ReaderConfig{})
		r.Offset()
		require.NoError(t, r.SetOffset(kafka.LastOffset))
		time.Sleep(time.Second)
		f.Produce(t, f.topic, 0, kafkatest.Values("before the first read"))
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
	})
}

func TestSetOffsetAfterTheMessageRepeatsNothingBeforeALongTail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.produceAborted(1)
		r := f.reader(kafka.ReaderConfig{})
		f.fetch(r, 0, 1, 6)
		require.Greater(t, r.Offset(), int64(8))
		require.NoError(t, r.SetOffset(7))
		require.ErrorIs(t, f.fetchError(r), context.DeadlineExceeded)
	})
}
