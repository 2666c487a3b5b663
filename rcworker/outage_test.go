package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// database refuses all calls while it is down.
type database struct {
	callTime time.Duration
	down     atomic.Bool
	calls    atomic.Int64
}

func (d *database) handle(ctx context.Context, _ *kgo.Record) error {
	d.calls.Add(1)
	if d.down.Load() {
		time.Sleep(refusalTime)
		return errHandler
	}
	return work(ctx, d.callTime)
}

// failFor returns the most calls that one second of an outage has had.
func (d *database) failFor(seconds int) (mostCalls int64) {
	d.down.Store(true)
	defer d.down.Store(false)
	for range seconds {
		before := d.calls.Load()
		time.Sleep(time.Second)
		mostCalls = max(mostCalls, d.calls.Load()-before)
	}
	return mostCalls
}

func acceptAll(context.Context, *rcworker.HandlerError) error { return nil }

// testOutageOnABacklog runs two services in turn on 60,000 records.
func testOutageOnABacklog(t *testing.T, f *fixture, topic string, partitions int32, endlessSeconds int) {
	for p := range partitions {
		for range 10 {
			f.Produce(t, topic, p, keyedRecords(6000/int(partitions), math.MaxInt, "0"))
		}
	}
	for _, test := range []struct {
		cfg      rcworker.Config
		callTime time.Duration
		seconds  int
	}{
		{rcworker.Config{Concurrency: 64, Retries: 3, OnFailure: acceptAll}, 50 * time.Millisecond, 10},
		{rcworker.Config{Concurrency: 16, Retries: math.MaxInt}, 20 * time.Millisecond, endlessSeconds},
	} {
		db := &database{callTime: test.callTime}
		test.cfg.Handle = db.handle
		m := f.start(test.cfg, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(fmt.Sprint(topic, test.cfg.Concurrency)))
		f.await("records", func() bool { return m.Stats().Handled > 500 })
		mostCalls := db.failFor(test.seconds)
		during, lines := m.Stats(), strings.Count(m.log.String(), `msg="retrying a record"`)
		t.Logf("%d handlers: %d given up, at most %d calls a second, %d log lines", test.cfg.Concurrency, during.Accepted, mostCalls, lines)
		require.Less(t, during.Accepted, int64(2000))
		require.Less(t, mostCalls, int64(test.cfg.Concurrency)*int64(time.Second/test.callTime))
		require.LessOrEqual(t, lines, test.seconds+2)
		require.Regexp(t, `err="the database is down" count=\d\d`, m.log.String())
		f.await("the recovery", func() bool { return m.Stats().Handled > during.Handled+2000 })
		_ = m.stop() // a retry may be due too late
	}
}

func TestOutageOnABacklog(t *testing.T) {
	kafkatest.Slow(t)
	for _, partitions := range kafkatest.ByTier([]int32{6}, []int32{1, 6, 96}, []int32{1, 6, 24, 96}) {
		t.Run(fmt.Sprint(partitions, " partitions"), func(t *testing.T) {
			withFixture(t, partitions, func(t *testing.T, f *fixture) { testOutageOnABacklog(t, f, topic, partitions, 600) })
		})
	}
}

func TestRealOutageOnABacklog(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{})
	testOutageOnABacklog(t, &fixture{c, t}, c.Topic(t, kafkatest.TopicConfig{Partitions: 6}), 6, 3)
}

func TestFewSuccessesDoNotEndTheBrake(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.Produce(t, topic, 0, keyedRecords(20_000, math.MaxInt, "0"))
		var calls atomic.Int64
		m := f.start(rcworker.Config{Concurrency: 16, Retries: 3, OnFailure: acceptAll, Handle: func(ctx context.Context, _ *kgo.Record) error {
			if calls.Add(1)%10 > 0 {
				return errHandler
			}
			return work(ctx, 20*time.Millisecond)
		}})
		time.Sleep(10 * time.Second)
		require.Less(t, m.Stats().Accepted, int64(16*10*2)) // twice that of loops that retry in place
	})
}

func TestRecordsThatNeverSucceedDoNotStallTheirPartition(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.Produce(t, topic, 0, keyedRecords(1000, math.MaxInt, "0"))
		m := f.start(rcworker.Config{Concurrency: 4, Retries: math.MaxInt, Handle: func(_ context.Context, r *kgo.Record) error {
			if r.Offset < 30 {
				return errHandler
			}
			return nil
		}})
		f.await("the other records", func() bool { return m.Stats().Handled == 970 })
		f.produce(0, "abcdefghijklmnop")
		time.Sleep(100 * time.Millisecond)
		require.EqualValues(t, 986, m.Stats().Handled)
	})
}

func TestSingleHandlerServesAnotherTopicWhileCallsHang(t *testing.T) {
	withFixture(t, 8, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		for p := range int32(8) {
			f.produce(p, "ab")
		}
		m := f.start(rcworker.Config{Retries: math.MaxInt, Handle: func(ctx context.Context, r *kgo.Record) error {
			if r.Topic == otherTopic {
				return work(ctx, 100*time.Millisecond)
			}
			time.Sleep(hangTime)
			return errHandler
		}}, kgo.ConsumeTopics(topic, otherTopic))
		time.Sleep(2 * time.Minute)
		f.Produce(t, otherTopic, 0, keyedRecords(1000, 1, "a"))
		time.Sleep(time.Minute)
		require.InDelta(t, 300, m.Stats().Handled, 40)
	})
}

func TestHangingRetriesDoNotBlockThoseOfAnotherPartition(t *testing.T) {
	for name, failAfter := range map[string]time.Duration{"refusals": refusalTime, "timeouts": hangTime} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 12, func(t *testing.T, f *fixture) {
				var calls [2]atomic.Int32
				m := f.start(rcworker.Config{Concurrency: 2, Retries: math.MaxInt, Handle: func(ctx context.Context, r *kgo.Record) error {
					if calls[r.Partition].Add(1) <= 2 {
						time.Sleep(failAfter)
						return errHandler
					}
					return slowAt("s", time.Hour)(ctx, r)
				}})
				f.produce(0, "s")
				f.await("the call that hangs", func() bool { return calls[0].Load() == 3 })
				f.produce(1, "aaa")
				time.Sleep(time.Second + 25*failAfter)
				require.EqualValues(t, 3, m.Stats().Handled)
			})
		})
	}
}

func TestKeysThatAlwaysFailDoNotBrakeABusyPartitionAmongIdleOnes(t *testing.T) {
	withFixture(t, 48, func(t *testing.T, f *fixture) {
		var b kafkatest.Batch
		for i := range 20_000 {
			b.Records = append(b.Records, kafkatest.Record{Key: []byte{byte(i % 100)}})
		}
		f.Produce(t, topic, 0, b)
		m := f.start(rcworker.Config{
			Concurrency: 16, Retries: 3, OnFailure: acceptAll, Backoff: func(n int) time.Duration { return 50 * time.Millisecond << n },
			Handle: func(ctx context.Context, r *kgo.Record) error {
				if r.Key[0]%10 == 0 {
					return errHandler
				}
				return work(ctx, 100*time.Millisecond)
			},
		})
		time.Sleep(time.Minute)
		require.Greater(t, m.Stats().Handled, int64(16*600*85/100))
	})
}

// timeOut is a call that fails after 5 to 5.25 s.
func timeOut(ctx context.Context, r *kgo.Record) error {
	return errors.Join(work(ctx, 5*time.Second+time.Duration(r.Offset*37%250)*time.Millisecond), errHandler)
}

func TestStopWhileCallsTimeOutTakesOneTimeout(t *testing.T) {
	kafkatest.Slow(t)
	for _, after := range []time.Duration{3, 7, 9, 11, 12, 31, 64, 304} {
		t.Run((after * time.Second).String(), func(t *testing.T) {
			withFixture(t, 6, func(t *testing.T, f *fixture) {
				for p := range int32(6) {
					f.Produce(t, topic, p, keyedRecords(2000, math.MaxInt, "0"))
				}
				m := f.start(rcworker.Config{Concurrency: 64, Retries: math.MaxInt, Handle: timeOut})
				time.Sleep(after * time.Second)
				began := time.Now()
				require.NoError(t, m.stop())
				require.Less(t, time.Since(began), 5500*time.Millisecond)
			})
		})
	}
}

func TestTopicThatTimesOutDoesNotDelayAnother(t *testing.T) {
	kafkatest.Slow(t)
	for _, partitions := range kafkatest.ByTier([]int32{12}, []int32{12, 100}, []int32{12, 96, 100}) {
		t.Run(fmt.Sprint(partitions, " partitions"), func(t *testing.T) {
			withFixture(t, partitions, func(t *testing.T, f *fixture) {
				f.createTopic(otherTopic, 1)
				for p := range partitions {
					f.Produce(t, topic, p, keyedRecords(500, math.MaxInt, "0"))
				}
				m := f.start(rcworker.Config{Concurrency: 64, Retries: math.MaxInt, Handle: func(ctx context.Context, r *kgo.Record) error {
					if r.Topic == topic {
						return timeOut(ctx, r)
					}
					return work(ctx, 50*time.Millisecond)
				}}, kgo.ConsumeTopics(topic, otherTopic))
				for i := range int64(180 * 5) {
					f.Produce(t, otherTopic, 0, batchOf("abcdefghij"))
					time.Sleep(200 * time.Millisecond)
					if i >= 60*5 {
						require.Equal(t, (i+1)*10, m.Stats().Handled, "a record has waited for 150 ms")
					}
				}
			})
		})
	}
}

func TestStartWhileATopicTimesOutDoesNotStarveAnother(t *testing.T) {
	kafkatest.Slow(t)
	withFixture(t, 60, func(t *testing.T, f *fixture) {
		f.createTopic(otherTopic, 1)
		for p := range int32(60) {
			f.Produce(t, topic, p, keyedRecords(500, math.MaxInt, "0"))
		}
		m := f.start(rcworker.Config{Concurrency: 32, Retries: math.MaxInt, Handle: func(ctx context.Context, r *kgo.Record) error {
			if r.Topic == topic {
				return errors.Join(work(ctx, time.Second), errHandler)
			}
			return work(ctx, 10*time.Millisecond)
		}}, kgo.ConsumeTopics(topic, otherTopic))
		time.Sleep(2 * time.Second)
		for i := range int64(60) {
			f.Produce(t, otherTopic, 0, batchOf("abcdefghij"))
			time.Sleep(time.Second)
			if i >= 28 {
				require.Equal(t, (i+1)*10, m.Stats().Handled, "a record has waited for a second")
			}
		}
	})
}

func TestDrainDoesNotWaitForALateRetry(t *testing.T) {
	for backoff, want := range map[time.Duration]error{5 * time.Minute: rcworker.ErrDrainTimeout, math.MaxInt64: rcworker.ErrDrainTimeout, 15 * time.Second: nil} {
		t.Run(backoff.String(), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "axb")
				var failed atomic.Bool
				m := f.start(rcworker.Config{
					Concurrency: 4, Retries: 1, Backoff: func(int) time.Duration { return backoff },
					Handle: func(_ context.Context, r *kgo.Record) error {
						if r.Offset == 1 && !failed.Swap(true) {
							return errHandler
						}
						return nil
					},
				})
				f.await("the other records", func() bool { return m.Stats().Handled == 2 })
				began := time.Now()
				require.ErrorIs(t, m.stop(), want)
				if want == nil {
					require.EqualValues(t, 3, f.committed(0))
					return
				}
				require.Less(t, time.Since(began), time.Second)
				require.ErrorContains(t, m.wait(), "topic orders partition 0 offset 1 is due later, so the records after it will be repeated")
				require.EqualValues(t, 1, f.committed(0))
			})
		})
	}
}

func TestStopSoonAfterTheStartFitsTheDrain(t *testing.T) {
	for _, after := range []time.Duration{0, 6 * time.Second, 12 * time.Second, 31 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				for _, key := range "abcdefgh" {
					f.produce(0, strings.Repeat(string(key), 8))
				}
				var failed atomic.Bool
				m := f.start(rcworker.Config{Concurrency: 8, Retries: 1, Handle: func(ctx context.Context, _ *kgo.Record) error {
					if !failed.Swap(true) {
						return errHandler
					}
					return work(ctx, 5*time.Second)
				}})
				f.await("a handler", func() bool { return m.Stats().Running > 0 })
				time.Sleep(after)
				require.NoError(t, m.stop())
				require.Equal(t, m.Stats().Handled, f.committed(0))
			})
		})
	}
}

func TestStuckFirstKeyDoesNotBlockTheOthers(t *testing.T) {
	for name, handle := range map[string]func(context.Context, *kgo.Record) error{"fails": failAt("x"), "hangs": slowAt("x", time.Hour)} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "xxxxxxxxab")
				m := f.start(rcworker.Config{Concurrency: 4, Retries: math.MaxInt, Handle: handle})
				f.await("the other keys", func() bool { return m.Stats().Handled == 2 })
			})
		})
	}
}

func TestDeletedTopicDoesNotStallTheOthers(t *testing.T) {
	for name, rejection := range map[string]*kerr.Error{"whose offsets are accepted": nil, "unless their offsets are rejected too": kerr.InvalidCommitOffsetSize} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(otherTopic, 1)
				f.Produce(t, otherTopic, 0, keyedRecords(500, 1, "a"))
				m := f.start(rcworker.Config{Concurrency: 16, Order: rcworker.Unordered, Handle: slowAt("", 0), MaxUncommitted: rcworker.Limit{Records: 4000}},
					kgo.ConsumeRegex(), kgo.ConsumeTopics("^orders$", "^audit$"), kgo.AutoCommitInterval(time.Hour))
				f.await("the other topic", func() bool { return m.Stats().Handled == 500 })
				require.NoError(t, f.Fake().DeleteTopic(otherTopic))
				want := int64(20_500)
				if rejection != nil {
					f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: topic, Err: rejection, Count: -1})
					want = 4000
				}
				f.Produce(t, topic, 0, keyedRecords(20_000, 1, "a"))
				time.Sleep(3 * time.Second)
				require.Equal(t, want, m.Stats().Handled)
			})
		})
	}
}

// recordPool counts the slices that kgo.Record.Recycle has returned.
type recordPool struct{ gets, puts atomic.Int32 }

func (p *recordPool) GetRecords(n int) []kgo.Record {
	p.gets.Add(1)
	return make([]kgo.Record, n)
}

func (p *recordPool) PutRecords([]kgo.Record) { p.puts.Add(1) }

func TestCopyOfAPooledRecordCanBeRecycled(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "ssss")
		var pool recordPool
		var values sync.Map
		m := f.start(rcworker.Config{Handle: func(ctx context.Context, r *kgo.Record) error {
			defer r.Recycle()
			values.Store(r.Offset, string(r.Value))
			if r.Offset == 0 {
				return work(ctx, 40*time.Second)
			}
			return nil
		}}, kgo.WithPools(&pool))
		f.awaitCommit(0, 4)
		require.NoError(t, m.stop())
		last, _ := values.Load(int64(3))
		require.Equal(t, "value", last)
		require.Equal(t, [2]int32{1, 1}, [2]int32{pool.gets.Load(), pool.puts.Load()})
	})
}

func TestRetryOfAPooledRecordCanBeRecycled(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		var values []string
		m := f.start(rcworker.Config{Retries: 1, Handle: func(_ context.Context, r *kgo.Record) error {
			values = append(values, string(r.Value))
			if len(values) == 1 {
				return errHandler
			}
			r.Recycle()
			return nil
		}}, kgo.WithPools(new(recordPool)))
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
		require.Equal(t, []string{"value", "value"}, values)
	})
}
