package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"runtime"
	"slices"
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
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

var errHandler = errors.New("the database is down")

func failAt(key string) func(context.Context, *kgo.Record) error {
	return func(ctx context.Context, r *kgo.Record) error {
		if string(r.Key) == key {
			return errHandler
		}
		return work(ctx, time.Millisecond)
	}
}

func TestOrder(t *testing.T) {
	for name, test := range map[string]struct {
		cfg  rcworker.Config
		want []int64
	}{
		"one handler":  {rcworker.Config{Order: rcworker.Unordered}, []int64{0, 1, 2, 3}},
		"by key":       {rcworker.Config{Concurrency: 4}, []int64{2, 3, 0, 1}},
		"by partition": {rcworker.Config{Concurrency: 4, Order: rcworker.ByPartition}, []int64{0, 1, 2, 3}},
		"unordered":    {rcworker.Config{Concurrency: 4, Order: rcworker.Unordered}, []int64{1, 2, 3, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "aabc")
				var j journal
				test.cfg.Handle = j.after(func(ctx context.Context, r *kgo.Record) error {
					return work(ctx, []time.Duration{9, 1, 2, 3}[r.Offset]*time.Millisecond)
				})
				f.start(test.cfg)
				f.awaitCommit(0, 4)
				require.Equal(t, test.want, j.of(0))
			})
		})
	}
}

func TestKeyReplacesTheRecordsKey(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.Produce(t, topic, 0, kafkatest.Values("a9", "a1", "b2", "", "c3"))
		var j journal
		failures := make(chan *rcworker.HandlerError, 9)
		f.start(rcworker.Config{
			Concurrency: 4, Retries: 9,
			Key: func(r *kgo.Record) []byte { return []byte{r.Value[0]} },
			Handle: j.after(func(ctx context.Context, r *kgo.Record) error {
				return work(ctx, time.Duration(r.Value[1]-'0')*time.Millisecond)
			}),
			OnFailure: func(_ context.Context, e *rcworker.HandlerError) error {
				failures <- e
				return nil
			},
		})
		f.awaitCommit(0, 5)
		require.Equal(t, []int64{2, 4, 0, 1}, j.of(0))
		require.ErrorContains(t, <-failures, "offset 3, attempt 1: in Config.Key: panic: ")
	})
}

func TestDefaultBackoffHasJitter(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abcdef")
		var mu sync.Mutex
		failedAt, delays := map[int64]time.Time{}, map[time.Duration]bool{}
		f.start(rcworker.Config{Concurrency: 8, Retries: 1, Handle: func(_ context.Context, r *kgo.Record) error {
			mu.Lock()
			defer mu.Unlock()
			if at, ok := failedAt[r.Offset]; ok {
				delays[time.Since(at)] = true
				return nil
			}
			failedAt[r.Offset] = time.Now()
			return errHandler
		}})
		f.awaitCommit(0, 6)
		mu.Lock()
		defer mu.Unlock()
		require.Greater(t, len(delays), 3)
		for d := range delays {
			require.True(t, d >= 100*time.Millisecond && d < 110*time.Millisecond, d)
		}
	})
}

func TestBatchesAreConsecutiveAndOrdered(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, strings.Repeat("ab", 500))
		var j journal
		var batches atomic.Int32
		f.start(rcworker.Config{Concurrency: 4, BatchSize: 50, HandleBatch: func(ctx context.Context, records []*kgo.Record) error {
			batches.Add(1)
			err := work(ctx, time.Second/time.Duration(1+records[0].Offset))
			for _, r := range records {
				err = errors.Join(err, j.handle(ctx, r))
			}
			return err
		}})
		f.awaitCommit(0, 1000)
		require.Equal(t, upTo(1000), j.of(0))
		require.InDelta(t, 20, batches.Load(), 1)
	})
}

func TestCommitWaitsForAnUnfinishedRecordAndThenPassesMarkers(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		p := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "p"})
		p.Produce(t, topic, 0, batchOf("a"))
		p.Commit(t)
		p.Produce(t, topic, 0, batchOf("sb"))
		p.Commit(t)
		p.Produce(t, topic, 0, batchOf("x"))
		p.Abort(t)
		var j journal
		m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(slowAt("s", 50*time.Second))})
		time.Sleep(45 * time.Second)
		require.ElementsMatch(t, []int64{0, 3}, j.of(0))
		require.EqualValues(t, 2, f.committed(0))
		f.awaitCommit(0, 7)
		require.NoError(t, m.stop())
	})
}

func TestStopFinishesUpToTheLastStartedRecord(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "sssbss")
		var j journal
		m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(slowAt("s", 5*time.Second))})
		f.await("the fast record", func() bool { return len(j.of(0)) > 0 })
		require.NoError(t, m.stop())
		require.Equal(t, []int64{3, 0, 1, 2}, j.of(0))
		require.EqualValues(t, 4, f.committed(0))
		require.ErrorContains(t, m.Run(t.Context()), "called before")
	})
}

func TestDrainTimeoutCancelsHandlersAndCommitsWhatIsSafe(t *testing.T) {
	for name, handle := range map[string]func(context.Context, *kgo.Record) error{
		"a handler that returns": slowAt("s", time.Hour),
		"one that does not":      func(_ context.Context, r *kgo.Record) error { return slowAt("s", time.Minute)(context.Background(), r) },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "asb")
				var j journal
				m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(handle), Retries: -1, OnFailure: acceptAll})
				f.await("the fast records", func() bool { return len(j.of(0)) == 2 })
				began := time.Now()
				err := m.stop()
				require.ErrorIs(t, err, rcworker.ErrDrainTimeout)
				require.ErrorContains(t, err, "topic orders partition 0 offset 1")
				require.InDelta(t, 20.6, time.Since(began).Seconds(), 0.6)
				require.EqualValues(t, 1, f.committed(0))
				f.await("the handler to return", func() bool { return m.Stats().Running == 0 })
			})
		})
	}
}

func TestFailureStopsRunAndNamesTheRecord(t *testing.T) {
	for want, fail := range map[string]func(){
		errHandler.Error(): func() {},
		"panic: a bug":     func() { panic("a bug") },
		"runtime.Goexit":   runtime.Goexit,
	} {
		t.Run(want, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "ssxx")
				var j journal
				m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(func(ctx context.Context, r *kgo.Record) error {
					if r.Offset < 2 {
						return work(ctx, time.Second)
					}
					r.Offset = 99 // as producing the record does
					fail()
					return errHandler
				})})
				err := m.wait()
				require.ErrorContains(t, err, "topic orders partition 0 offset 2, attempt 1: ")
				require.ErrorContains(t, err, want)
				require.ErrorAs(t, err, new(*rcworker.HandlerError))
				require.EqualValues(t, len(j.of(0)), f.committed(0))
				require.NotEmpty(t, j.of(0))
			})
		})
	}
}

func TestRetriesHoldUpOnlyTheirKey(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "xyxyab")
		var j journal
		var failures atomic.Int32
		m := f.start(rcworker.Config{
			Concurrency: 2, Retries: 3, Backoff: func(int) time.Duration { return time.Second },
			Handle: j.after(func(_ context.Context, r *kgo.Record) error {
				if r.Offset < 2 && failures.Add(1) <= 6 {
					return errHandler
				}
				return nil
			}),
		})
		f.awaitCommit(0, 6)
		require.ElementsMatch(t, []int64{4, 5}, j.of(0)[:2])
		require.Equal(t, rcworker.Stats{Handled: 6, Failures: 6}, m.recordStats())
		require.Contains(t, m.log.String(), `msg="retrying a record" topic=orders partition=0 offset=0 attempts=1`)
	})
}

func TestOnFailureAcceptsOrRejectsARecord(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "xaxb")
		errFull := errors.New("the dead-letter topic is full")
		m := f.start(rcworker.Config{Handle: failAt("x"), Retries: 2, OnFailure: func(_ context.Context, e *rcworker.HandlerError) error {
			if e.Offset == 0 && e.Attempts == 3 && errors.Is(e, errHandler) && string(e.Records[0].Key) == "x" {
				return nil
			}
			return errFull
		}})
		require.ErrorIs(t, m.wait(), errFull)
		require.ErrorIs(t, m.wait(), errHandler)
		require.EqualValues(t, 2, f.committed(0))
		require.Equal(t, rcworker.Stats{Handled: 1, Accepted: 1, Failures: 6}, m.recordStats())
	})
}

func TestStopDoesNotWaitForARetryThatNothingFollows(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "axb")
		m := f.start(rcworker.Config{Handle: failAt("x"), Retries: math.MaxInt})
		f.await("retries", func() bool { return m.Stats().Failures > 5 })
		began := time.Now()
		require.NoError(t, m.stop())
		require.Less(t, time.Since(began), time.Second)
		require.EqualValues(t, 1, f.committed(0))
	})
}

func TestStuckRecordIsVisible(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.produce(1, "ax")
		m := f.start(rcworker.Config{Handle: failAt("x"), Retries: 99, Backoff: func(int) time.Duration { return 25 * time.Second }})
		f.await("a failure", func() bool { return m.Stats().Failures > 0 })
		time.Sleep(55 * time.Second)
		require.NotContains(t, m.log.String(), "stuck")
		time.Sleep(40 * time.Second)
		require.Regexp(t, `stuck in its handler" topic=orders partition=1 offset=1 age=1m\d\d\S* attempts=4`, m.log.String())
		oldest := m.Stats().Oldest
		require.Len(t, oldest, 1)
		require.InDelta(t, 95, oldest[0].Age.Seconds(), 1)
		oldest[0].Age = 0
		require.Equal(t, rcworker.Pending{Topic: topic, Partition: 1, Offset: 1, Attempts: 4}, oldest[0])
	})
}

func TestSlowPartitionLeavesRoomForOthers(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.produce(0, "s"+strings.Repeat("abcd", 1000))
		var j journal
		f.start(rcworker.Config{Concurrency: 8, Handle: j.after(slowAt("s", 50*time.Second)), MaxUncommitted: rcworker.Limit{Records: 400}})
		time.Sleep(20 * time.Second)
		require.InDelta(t, 250, len(j.of(0)), 100)
		f.produce(1, strings.Repeat("abcd", 1000))
		f.awaitCommit(1, 4000)
		require.EqualValues(t, -1, f.committed(0))
		f.awaitCommit(0, 4001)
	})
}

func TestWorkerWaitsWhileCommitsFail(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, strings.Repeat("ab", 1000))
		fault := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.CoordinatorLoadInProgress, Count: -1})
		m := f.start(rcworker.Config{Handle: slowAt("", 0), MaxUncommitted: rcworker.Limit{Records: 100}})
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 100, m.Stats().Handled)
		require.Contains(t, m.log.String(), "a commit has failed")
		fault.Remove()
		f.awaitCommit(0, 2000)
	})
}

func TestSlowHandlerKeepsPolling(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, strings.Repeat("s", 300))
		m := f.start(rcworker.Config{Handle: slowAt("s", 2*time.Second)}, rcconsumer.MaxPollInterval(10*time.Second))
		time.Sleep(3 * time.Minute)
		require.Empty(t, m.Consumer().Health().Reasons)
		require.NoError(t, m.stop())
		require.Empty(t, m.log.String())
	})
}

func TestPartitionsThatStayKeepWorkingDuringADrain(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.produce(0, "s")
		f.produce(1, "s")
		var j journal
		var revoked atomic.Pointer[[]int32]
		var committedFirst atomic.Bool
		cfg := rcworker.Config{Concurrency: 4, Handle: j.after(slowAt("s", 15*time.Second))}
		first := f.start(cfg, rcconsumer.OnPartitionsRevoked(func(_ context.Context, _ *rcconsumer.Consumer, ids map[string][]int32) {
			if len(ids) > 0 && revoked.CompareAndSwap(nil, new(ids[topic])) {
				committedFirst.Store(f.committed(ids[topic][0]) == 1)
			}
		}))
		f.await("both handlers", func() bool { return first.Stats().Running == 2 })
		f.start(cfg)
		time.Sleep(5 * time.Second)
		f.produce(0, "a")
		f.produce(1, "a")
		time.Sleep(time.Second)
		require.Len(t, append(j.of(0), j.of(1)...), 1)
		require.Nil(t, revoked.Load())
		f.awaitCommit(0, 2)
		f.awaitCommit(1, 2)
		require.Len(t, append(j.of(0), j.of(1)...), 4)
		require.True(t, committedFirst.Load(), "the application's callback follows the commit")
	})
}

func TestLostPartitionCancelsItsHandlersAndCommitsNothing(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "as")
		var j journal
		causes, lost := make(chan error, 1), make(chan struct{}, 9)
		var inHandler, overlaps atomic.Int32
		m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(func(ctx context.Context, r *kgo.Record) error {
			if r.Offset == 0 {
				return nil
			}
			overlaps.Add(inHandler.Add(1) - 1)
			defer inHandler.Add(-1)
			if len(lost) == 0 {
				causes <- work(ctx, time.Hour)
				time.Sleep(20 * time.Second) // the partition is assigned again meanwhile
			}
			return nil
		})}, kgo.AutoCommitInterval(time.Hour), rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
			lost <- struct{}{}
		}))
		f.await("the fast record", func() bool { return len(j.of(0)) == 1 })
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
		require.ErrorIs(t, <-causes, rcworker.ErrPartitionLost)
		f.await("the repeats", func() bool { return len(j.of(0)) == 4 })
		require.EqualValues(t, -1, f.committed(0))
		require.Zero(t, overlaps.Load())
		require.NoError(t, m.stop())
		require.EqualValues(t, 2, f.committed(0))
	})
}

type traceKey struct{}

type tracer struct{}

func (tracer) OnFetchRecordBuffered(r *kgo.Record) {
	ctx, cancel := context.WithCancel(context.WithValue(context.Background(), traceKey{}, string(r.Key)))
	cancel()
	r.Context = ctx
}

func TestHandlerContextHasTheRecordsTraceButNotItsEnd(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.start(rcworker.Config{Handle: func(ctx context.Context, _ *kgo.Record) error {
			if ctx.Value(traceKey{}) != "a" {
				return errHandler
			}
			return context.Cause(ctx)
		}}, kgo.WithHooks(tracer{}))
		f.awaitCommit(0, 1)
		require.NoError(t, m.stop())
	})
}

func TestPollErrorThatNeedsActionStopsRun(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "s")
		m := f.start(rcworker.Config{Handle: slowAt("s", 5*time.Second)})
		f.await("the handler", func() bool { return m.Stats().Running == 1 })
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		require.ErrorIs(t, m.wait(), kerr.TopicAuthorizationFailed)
		require.EqualValues(t, 1, f.committed(0))
	})
}

func TestRecordOfADeletedTopicCommitsNothingInTheNewOne(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abcs")
		var j journal
		m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(slowAt("s", 10*time.Second))}, kgo.AutoCommitInterval(time.Hour))
		f.await("the fast records", func() bool { return len(j.of(0)) == 3 })
		require.NoError(t, f.Fake().DeleteTopic(topic))
		require.NoError(t, f.Fake().CreateTopic(topic, 1, nil))
		f.produce(0, "dd")
		f.await("the new records", func() bool { return len(j.of(0)) == 6 })
		require.NoError(t, m.stop())
		require.EqualValues(t, 2, f.committed(0))
		require.Equal(t, []int64{0, 0, 1, 1, 2, 3}, slices.Sorted(slices.Values(j.of(0))))
	})
}

func TestResetAfterRetentionKeepsTheCommitBeforeAnUnfinishedRecord(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "as")
		var j journal
		m := f.start(rcworker.Config{Concurrency: 4, Handle: j.after(slowAt("s", 50*time.Second))})
		f.awaitCommit(0, 1)
		m.Consumer().PauseFetchTopics(topic)
		time.Sleep(2 * time.Second)
		f.produce(0, "bcd")
		f.DeleteRecords(t, topic, 0, 4)
		m.Consumer().ResumeFetchTopics(topic)
		time.Sleep(20 * time.Second)
		require.Equal(t, []int64{0, 4}, j.of(0))
		require.EqualValues(t, 1, f.committed(0))
		f.awaitCommit(0, 5)
	})
}

func TestStartAtTheEndIsCommitted(t *testing.T) {
	withFixture(t, 1, func(_ *testing.T, f *fixture) {
		f.produce(0, "ab")
		f.start(rcworker.Config{Handle: failAt("a")}, kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
		f.awaitCommit(0, 2)
	})
}

func TestNewNamesWhatItRejects(t *testing.T) {
	handle, member := failAt(""), kgo.ConsumerGroup(group)
	batch := func(context.Context, []*kgo.Record) error { return nil }
	noNetwork := kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed })
	adjust := kgo.AdjustFetchOffsetsFn(func(_ context.Context, all map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		return all, nil
	})
	for want, test := range map[string]struct {
		cfg  rcworker.Config
		opts []kgo.Opt
	}{
		"ConsumerGroup":                {rcworker.Config{Handle: handle}, nil},
		"ReuseRecords":                 {rcworker.Config{Handle: handle}, []kgo.Opt{member, rcconsumer.ReuseRecords()}},
		"DisableAutoCommit":            {rcworker.Config{Handle: handle}, []kgo.Opt{member, kgo.DisableAutoCommit()}},
		"GreedyAutoCommit":             {rcworker.Config{Handle: handle}, []kgo.Opt{member, kgo.GreedyAutoCommit()}},
		"TransactionalID":              {rcworker.Config{Handle: handle}, []kgo.Opt{member, kgo.TransactionalID("x")}},
		"BlockRebalanceOnPoll":         {rcworker.Config{Handle: handle}, []kgo.Opt{member, kgo.BlockRebalanceOnPoll()}},
		"RebalanceTimeout":             {rcworker.Config{Handle: handle, DrainTimeout: time.Minute}, []kgo.Opt{member}},
		"MaxPollInterval":              {rcworker.Config{Handle: handle, DrainTimeout: time.Second}, []kgo.Opt{member, rcconsumer.MaxPollInterval(time.Second)}},
		"WithContext":                  {rcworker.Config{Handle: handle}, []kgo.Opt{member, kgo.WithContext(t.Context()), noNetwork}},
		"either Handle":                {rcworker.Config{}, []kgo.Opt{member}},
		"or HandleBatch":               {rcworker.Config{Handle: handle, HandleBatch: batch}, []kgo.Opt{member}},
		"BatchSize":                    {rcworker.Config{Handle: handle, BatchSize: 5}, []kgo.Opt{member}},
		"BatchBytes requires":          {rcworker.Config{Handle: handle, BatchBytes: 5}, []kgo.Opt{member}},
		"negative BatchBytes":          {rcworker.Config{HandleBatch: batch, BatchBytes: -1}, []kgo.Opt{member}},
		"Concurrency":                  {rcworker.Config{Handle: handle, Concurrency: -1}, []kgo.Opt{member}},
		"Order":                        {rcworker.Config{Handle: handle, Order: 9}, []kgo.Opt{member}},
		"requires kgo.TransactionalID": {rcworker.Config{Transform: copyAfter(handle)}, []kgo.Opt{member}},
		"Transform without":            {rcworker.Config{Transform: copyAfter(handle), Handle: handle}, []kgo.Opt{member, kgo.TransactionalID("x")}},
		"DespiteProduceErrors":         {rcworker.Config{Transform: copyAfter(handle)}, []kgo.Opt{member, kgo.TransactionalID("x"), rcconsumer.CommitDespiteProduceErrors()}},
		"require HandleBatch":          {rcworker.Config{Handle: handle, MixPartitions: true}, []kgo.Opt{member}},
		"negative BatchWait":           {rcworker.Config{HandleBatch: batch, BatchWait: -1}, []kgo.Opt{member}},
		"would drop outputs":           {rcworker.Config{Transform: copyAfter(handle)}, []kgo.Opt{member, kgo.TransactionalID("x"), kgo.ManualFlushing()}},
		"Key function":                 {rcworker.Config{HandleBatch: batch, Key: func(*kgo.Record) []byte { return nil }}, []kgo.Opt{member}},
		"IsolateKeys requires":         {rcworker.Config{HandleBatch: batch, IsolateKeys: true}, []kgo.Opt{member}},
		"requires Handle, in":          {rcworker.Config{Transform: copyAfter(handle), IsolateKeys: true}, []kgo.Opt{member, kgo.TransactionalID("x")}},
		"in the order ByKey":           {rcworker.Config{Handle: handle, IsolateKeys: true, Order: rcworker.Unordered}, []kgo.Opt{member}},
		"combined with Key":            {rcworker.Config{Handle: handle, IsolateKeys: true, Key: func(*kgo.Record) []byte { return nil }}, []kgo.Opt{member}},
		"AdjustFetchOffsetsFn":         {rcworker.Config{Handle: handle, IsolateKeys: true}, []kgo.Opt{member, adjust}},
		"ReadUncommitted":              {rcworker.Config{Handle: handle, IsolateKeys: true}, []kgo.Opt{member, kgo.FetchIsolationLevel(kgo.ReadUncommitted())}},
		"either DeadLetterTopic":       {rcworker.Config{Handle: handle, DeadLetterTopic: deadTopic, OnFailure: acceptAll}, []kgo.Opt{member}},
		`Topic "orders"`:               {rcworker.Config{Handle: handle, Retries: -1, DeadLetterTopic: topic}, []kgo.Opt{member}},
		`Topic "orders.dead"`:          {rcworker.Config{Handle: handle, Retries: -1, DeadLetterTopic: deadTopic}, []kgo.Opt{member, kgo.ConsumeRegex()}},
		"NoAck":                        {rcworker.Config{Handle: handle, Retries: -1, DeadLetterTopic: deadTopic}, []kgo.Opt{member, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite()}},
		"ManualFlushing":               {rcworker.Config{Handle: handle, Retries: -1, DeadLetterTopic: deadTopic}, []kgo.Opt{member, kgo.ManualFlushing()}},
		"TopicAlways":                  {rcworker.Config{Handle: handle, Retries: -1, DeadLetterTopic: deadTopic}, []kgo.Opt{member, kgo.DefaultProduceTopic("x"), kgo.DefaultProduceTopicAlways()}},
		"StuckAfter":                   {rcworker.Config{Handle: handle, StuckAfter: -1}, []kgo.Opt{member}},
		"MaxUnfinished":                {rcworker.Config{Handle: handle, MaxUnfinished: rcworker.Limit{Bytes: -1}}, []kgo.Opt{member}},
	} {
		_, err := rcworker.New(test.cfg, append(test.opts, kgo.ConsumeTopics(topic))...)
		require.ErrorContains(t, err, want)
	}
}

func TestLossDropsTheRecordsOfAPollInProgress(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.start(rcworker.Config{Concurrency: 2, Handle: slowAt("a", time.Second), Key: func(r *kgo.Record) []byte {
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
			f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.JoinGroup}, Err: kerr.CoordinatorNotAvailable, Count: -1})
			time.Sleep(3 * time.Second)
			return r.Key
		}})
		time.Sleep(10 * time.Second)
		require.Zero(t, m.Stats().Handled)
		require.ErrorIs(t, m.stop(), rcworker.ErrPartitionLost)
	})
}

func TestStopAfterALossSaysThatRecordsMayRepeat(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "abc")
		var j journal
		var lost atomic.Bool
		m := f.start(rcworker.Config{Handle: j.handle}, rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { lost.Store(true) }))
		f.await("the records", func() bool { return len(j.of(0)) == 3 })
		f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.JoinGroup, kmsg.OffsetCommit}, Err: kerr.CoordinatorNotAvailable, Count: -1})
		f.await("the loss", lost.Load)
		require.ErrorIs(t, m.stop(), rcworker.ErrPartitionLost)
	})
}

func TestStopWaitsForTheHandlerOfALostPartition(t *testing.T) {
	for handlerTime, want := range map[time.Duration]error{10 * time.Second: nil, time.Minute: rcworker.ErrDrainTimeout} {
		t.Run(handlerTime.String(), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "a")
				m := f.start(rcworker.Config{Handle: func(context.Context, *kgo.Record) error { return work(context.Background(), handlerTime) }})
				f.await("the handler", func() bool { return m.Stats().Running == 1 })
				f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, Err: kerr.UnknownMemberID, Count: 1})
				time.Sleep(3 * time.Second)
				require.ErrorIs(t, m.stop(), want)
				require.Equal(t, want != nil, m.Stats().Running > 0)
				time.Sleep(handlerTime)
			})
		})
	}
}

func TestStopEndsWithinMaxPollInterval(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "sb")
		var j journal
		m := f.start(rcworker.Config{Concurrency: 2, Handle: j.after(slowAt("s", 15*time.Second))}, rcconsumer.MaxPollInterval(10*time.Second))
		f.await("the fast record", func() bool { return len(j.of(0)) == 1 })
		require.ErrorContains(t, m.stop(), "DrainTimeout (5s)")
	})
}

func TestRunSurvivesAFetchErrorThatPasses(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.UnknownTopicID, kerr.UnknownServerError, kerr.NotLeaderForPartition} {
		t.Run(code.Message, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: code, Count: 1})
				f.produce(0, "a")
				m := f.start(rcworker.Config{Handle: failAt("")}, kgo.KeepRetryableFetchErrors())
				f.awaitCommit(0, 1)
				require.NoError(t, m.stop())
				require.Contains(t, m.log.String(), code.Message)
			})
		})
	}
}

func TestStopWithASilentBrokerFailsOnlyIfRecordsMayRepeat(t *testing.T) {
	for name, test := range map[string]struct {
		commitInterval time.Duration
		lost           bool
		wantErr        string
	}{
		"committed":   {commitInterval: time.Second},
		"uncommitted": {commitInterval: time.Hour, wantErr: "the final commit"},
		"lost":        {commitInterval: time.Hour, lost: true, wantErr: rcworker.ErrPartitionLost.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.produce(0, "abc")
				var lost atomic.Bool
				m := f.start(rcworker.Config{Handle: failAt("")}, kgo.AutoCommitInterval(test.commitInterval),
					rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { lost.Store(true) }))
				f.await("the records", func() bool { return m.Stats().Handled == 3 })
				time.Sleep(3 * time.Second)
				for node := range f.Fake().ListenAddrs() {
					defer f.Silence(int32(node))()
				}
				if test.lost {
					kafkatest.WaitWithTimeout(t, 5*time.Minute, "the loss", func(context.Context) (string, bool) { return "", lost.Load() })
				}
				began := time.Now()
				err := m.stop()
				require.LessOrEqual(t, time.Since(began), 29*time.Second)
				if test.wantErr != "" {
					require.ErrorContains(t, err, test.wantErr)
					return
				}
				require.NoError(t, err)
				require.EqualValues(t, 3, f.committed(0))
				require.Contains(t, m.log.String(), "nothing to commit")
			})
		})
	}
}

func TestStopWaitsForAnotherMembersDrainToLeaveTheGroup(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "s")
		cfg := rcworker.Config{Handle: slowAt("s", 18*time.Second)}
		eager := kgo.Balancers(kgo.RangeBalancer())
		draining := f.start(cfg, eager)
		f.await("the handler", func() bool { return draining.Stats().Running == 1 })
		joining := f.start(cfg, eager)
		f.await("the join", func() bool { return len(f.Fake().GroupInfo(group).Members) == 2 })
		require.NoError(t, joining.stop())
		require.Len(t, f.Fake().GroupInfo(group).Members, 1)
	})
}

func TestNewGroupWhoseInputIsAllAbortedReachesALagOfZero(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		p := f.Producer(t, kafkatest.ProducerConfig{TransactionalID: "p"})
		p.Produce(t, topic, 0, batchOf("xy"))
		p.Abort(t)
		m := f.start(rcworker.Config{Handle: failAt("x")})
		f.awaitCommit(0, 3)
		require.NoError(t, m.stop())
	})
}

func TestStopJustAfterATopicsDeletionSucceeds(t *testing.T) {
	for name, deleted := range map[string]bool{"deleted": true, "unknown to the coordinator": false} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.createTopic(otherTopic, 1)
				f.produce(0, "a")
				f.Produce(t, otherTopic, 0, batchOf("b"))
				m := f.start(rcworker.Config{Handle: slowAt("", 0)}, kgo.ConsumeRegex(), kgo.ConsumeTopics("^orders$", "^audit$"))
				f.await("both records", func() bool { return m.Stats().Handled == 2 })
				if deleted {
					require.NoError(t, f.Fake().DeleteTopic(otherTopic))
				} else {
					f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Topic: otherTopic, Err: kerr.UnknownTopicID, Count: -1})
				}
				require.Equal(t, deleted, m.stop() == nil, m.wait())
				require.EqualValues(t, 1, f.committed(0))
			})
		})
	}
}

func TestErrorKindsSurviveWrapping(t *testing.T) {
	for err, want := range map[error][2]bool{errHandler: {}, rcworker.Permanent(errHandler): {true, false}, rcworker.KeyFailure(errHandler): {false, true}} {
		wrapped := fmt.Errorf("billing: %w", err)
		require.Equal(t, want, [2]bool{rcworker.IsPermanent(wrapped), rcworker.IsKeyFailure(wrapped)})
	}
}

func TestHandlerTimeExcludesBackoffsAndOnFailure(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.produce(0, "a")
		m := f.start(rcworker.Config{
			Retries: 1, Handle: func(ctx context.Context, _ *kgo.Record) error { return errors.Join(work(ctx, time.Second), errHandler) },
			OnFailure: func(ctx context.Context, _ *rcworker.HandlerError) error { return work(ctx, 10*time.Second) },
		})
		f.awaitCommit(0, 1)
		require.Equal(t, rcworker.Stats{Accepted: 1, Failures: 2, Calls: 2, Seconds: 2}, m.Stats())
	})
}
