package apitest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Sources: KAFKA-6607, confluentinc/librdkafka#3400.
func TestRecordsAdvancesPositionPerRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 2).Txn(1), batchtest.Commit(3, 1), batchtest.Abort(4, 2), batchtest.Data(5, 5),
			batchtest.Data(6, 7).Txn(3), batchtest.Commit(8, 3))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 9 })
		next := map[int64]int64{0: 1, 1: 2, 2: 5, 5: 6, 6: 7, 7: 9}
		delivered := int64(0)
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			delivered++
			require.Equal(t, next[r.Offset], rctest.Position(c).Next, "position while processing record %d", r.Offset)
			require.Equal(t, delivered, c.Stats()[rctest.Topic][0].DeliveredRecords)
			if r.Offset == 7 {
				break
			}
		}
		require.Equal(t, int64(6), delivered)
		require.Equal(t, int64(3), c.Stats()[rctest.Topic][0].DeliveredBatches)
	})
}

func TestRecordsBreakKeepsRemainingRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9), batchtest.Data(10, 14))
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 1), rctest.Iterate(t, c, 2))
		require.Equal(t, []int64{2}, rctest.Offsets(c.PollRecords(t.Context(), 1)), "a poll continues after the loop")
		require.Equal(t, rctest.OffsetRange(3, 4), rctest.Iterate(t, c, 2), "to the end of a batch")
		require.Equal(t, rctest.OffsetRange(5, 6), rctest.Iterate(t, c, 2), "a new loop continues after the previous one")
		func() {
			defer func() { _ = recover() }()
			for r, err := range c.Records(t.Context()) {
				require.NoError(t, err)
				require.Equal(t, int64(7), r.Offset)
				panic("injected panic")
			}
		}()
		require.Equal(t, rctest.OffsetRange(8, 14), rctest.Offsets(c.PollFetches(rctest.NoWait)))
	})
}

func TestRecordsContinuesAfterError(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9).Flip(-1), batchtest.Data(10, 14))
		c := env.Consumer(rctest.StartAt(0))
		var got []int64
		var failure *rcconsumer.BatchError
		for r, err := range c.Records(t.Context()) {
			if err != nil {
				require.Nil(t, r)
				require.ErrorAs(t, err, &failure)
				require.Equal(t, rctest.OffsetRange(0, 4), got, "preceding records must come before the error")
				env.Update(func() { stub.Log[1] = batchtest.Data(5, 9) })
				continue
			}
			got = append(got, r.Offset)
			if r.Offset == 14 {
				break
			}
		}
		require.Equal(t, rctest.OffsetRange(0, 14), got)
		require.Equal(t, int64(5), failure.BaseOffset)
	})
}

func TestRecordsYieldsTopicErrors(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.MetadataResponse(req, env.TopicID, [2]int32{0, 0})
			resp.Topics[0].ErrorCode = kerr.TopicAuthorizationFailed.Code
			return resp
		})
		errCount := 0
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for r, err := range env.Consumer(rctest.StartAt(0)).Records(ctx) {
			require.Nil(t, r)
			if ctx.Err() == nil {
				errCount++
				require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)
				require.ErrorContains(t, err, "topic t")
			}
		}
		require.InDelta(t, 10, errCount, 4, "the error must repeat every few seconds, as with polls")
	})
}

func TestRecordsStopsOnCancelAndClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 5 })
		last := func(ctx context.Context) (n int, errs []error) {
			for r, err := range c.Records(ctx) {
				if err != nil {
					require.Nil(t, r)
					errs = append(errs, err)
				} else {
					n++
				}
			}
			return n, errs
		}
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		n, errs := last(cancelled)
		require.Zero(t, n, "a cancelled context yields no records")
		require.Equal(t, []error{context.Canceled}, errs)

		short, cancel := context.WithTimeout(t.Context(), time.Second)
		n, errs = last(short)
		cancel()
		require.Equal(t, 5, n)
		require.Equal(t, []error{context.DeadlineExceeded}, errs)

		n, errs = last(rctest.NoWait)
		require.Zero(t, n)
		require.Empty(t, errs)
		rctest.Seek(c, 2)
		rctest.Eventually(t, "the fetch", func() bool { n, errs = last(rctest.NoWait); return n > 0 })
		require.Equal(t, 3, n, "a nil context yields the buffered records")
		require.Empty(t, errs)

		time.AfterFunc(time.Second, c.Close)
		n, errs = last(t.Context())
		require.Zero(t, n)
		require.Equal(t, []error{kgo.ErrClientClosed}, errs)
		_, errs = last(rctest.NoWait)
		require.Equal(t, []error{kgo.ErrClientClosed}, errs)
	})
}

func TestRecordsCancelKeepsRemainingRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		c := env.Consumer(rctest.StartAt(0))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var got []int64
		for r, err := range c.Records(ctx) {
			if err != nil {
				require.ErrorIs(t, err, context.Canceled)
				continue
			}
			got = append(got, r.Offset)
			if r.Offset == 1 {
				cancel()
			}
		}
		require.Equal(t, rctest.OffsetRange(0, 1), got)
		require.Equal(t, rctest.OffsetRange(2, 4), rctest.Offsets(rctest.Poll(c, rctest.Timeout)))
	})
}

func TestRecordsBodyCanPauseSeekAndClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19))
		c := env.Consumer(rctest.StartAt(0))
		var got []int64
		closed := false
		for r, err := range c.Records(t.Context()) {
			if err != nil {
				require.ErrorIs(t, err, kgo.ErrClientClosed)
				closed = true
				continue
			}
			got = append(got, r.Offset)
			switch len(got) {
			case 2:
				rctest.Seek(c, 7)
			case 3:
				c.PauseFetchTopics(rctest.Topic)
				time.AfterFunc(time.Minute, func() { c.ResumeFetchTopics(rctest.Topic) })
			case 4:
				require.Equal(t, []int64{9}, rctest.Offsets(c.PollRecords(t.Context(), 1)), "a nested poll returns the next record")
			case 6:
				c.Close()
			}
		}
		require.Equal(t, []int64{0, 1, 7, 8, 10, 11}, got)
		require.True(t, closed)
	})
}

func TestRecordsKeepControlRecords(t *testing.T) {
	for keep, want := range map[bool][]int64{false: {0, 4}, true: {0, 1, 3, 4}} {
		runControlRecordCase(t, keep, func(t *testing.T, env *rctest.Env) {
			stub := env.Stub(0, batchtest.Data(0, 0).Txn(1), batchtest.Commit(1, 1), batchtest.Data(2, 2).Txn(1), batchtest.Abort(3, 1), batchtest.Data(4, 4))
			stub.Aborted = batchtest.Aborted(1, 2)
			var opts []kgo.Opt
			if keep {
				opts = append(opts, kgo.KeepControlRecords())
			}
			require.Equal(t, want, rctest.Iterate(t, env.Consumer(append(opts, rctest.StartAt(0))...), len(want)))
		})
	}
}

func runControlRecordCase(t *testing.T, keep bool, test func(*testing.T, *rctest.Env)) {
	t.Run(map[bool]string{false: "dropped", true: "kept"}[keep], func(t *testing.T) { rctest.WithEnv(t, 1, 1, test) })
}

// Concurrent iterators and polls return each record once, even with a small
// buffer.
func TestConcurrentRecordsAndPolls(t *testing.T) {
	const partitions, each = 4, 500
	rctest.WithEnv(t, 2, partitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			var log batchtest.Log
			for o := int64(0); o < each; o += 5 {
				log = append(log, batchtest.Data(o, o+4).Size(200))
			}
			env.Stub(p, log...)
		}
		hook := rctest.CountingHook{}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(20_000), kgo.WithHooks(&hook))
		var mu sync.Mutex
		got := make(map[int32][]int64)
		total := 0
		ctx, cancel := context.WithCancel(t.Context())
		take := func(r *kgo.Record) {
			mu.Lock()
			defer mu.Unlock()
			got[r.Partition] = append(got[r.Partition], r.Offset)
			total++
			if total == partitions*each {
				cancel()
			}
		}
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				for r, err := range c.Records(ctx) {
					if err == nil {
						take(r)
					}
				}
			})
			wg.Go(func() {
				for ctx.Err() == nil {
					c.PollRecords(ctx, 3).EachRecord(take)
				}
			})
		}
		wg.Wait()
		for p := range int32(partitions) {
			slices.Sort(got[p])
			require.Equal(t, rctest.OffsetRange(0, each-1), got[p])
		}
		require.Equal(t, partitions*each, hook.Polled)
		require.Equal(t, hook.Buffered, hook.Unbuffered)
	})
}

func TestRecordsAlternatesPartitions(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		for p := range int32(2) {
			var log batchtest.Log
			for o := range int64(100) {
				log = append(log, batchtest.Data(o, o).Size(100_000))
			}
			env.Stub(p, log...)
		}
		c := env.Consumer(rctest.FirstPartitions(2), kgo.FetchMaxPartitionBytes(20<<20))
		rctest.Eventually(t, "both partitions", func() bool {
			other, _ := c.Position(rctest.Topic, 1)
			return rctest.Position(c).LastStableOffset == 100 && other.LastStableOffset == 100
		})
		turns, before := 0, int32(-1)
		var got []int64
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			if r.Partition != before {
				turns++
				before = r.Partition
			}
			got = append(got, r.Offset)
			if len(got) == 200 {
				break
			}
		}
		require.GreaterOrEqual(t, turns, 16)
		require.LessOrEqual(t, turns, 24)
	})
}

// While the loop body runs, polls can return the records that have not been
// yielded.
func TestRecordsDoesNotReserveRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 10 })
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			require.Zero(t, r.Offset)
			require.Equal(t, rctest.OffsetRange(1, 9), rctest.Offsets(c.PollFetches(rctest.NoWait)))
			break
		}
		rctest.RequireEmptyPoll(t, c, time.Second)
	})
}

func TestRecordsAutoCommitsTheLastRecordWhileItWaits(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		c := env.JoinedConsumer()
		ctx, cancel := context.WithTimeout(t.Context(), 3*rctest.CommitInterval)
		defer cancel()
		for _, err := range c.Records(ctx) {
			require.Equal(t, ctx.Err(), err)
		}
		require.EqualValues(t, 2, env.Committed(0))
	})
}
