package fetchtest

import (
	"fmt"
	"slices"
	"strings"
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

// Package fetchsched tests its rules. These tests show what an application would lose without them.

var (
	noReadAhead = rcconsumer.ReadAheadConnections(0)
	longPolls   = kgo.FetchMaxWait(5 * time.Second)
)

func rewind(c *rcconsumer.Consumer, partition int32) {
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {partition: {Epoch: -1, Offset: 0}}})
}

func stubSingleRecords(env *rctest.Env, partitions int32) {
	for p := range partitions {
		env.Stub(p, batchtest.Data(0, 0))
	}
}

func TestIdleBrokerLeavesBufferBytesToAnother(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		stubs := []*rctest.StubPartition{env.Stub(0), env.Stub(1)}
		b, _ := rctest.NewBacklog(env, nearby, noReadAhead, longPolls, rcconsumer.BufferBytes(3*rctest.MiB))
		for _, stub := range stubs {
			env.Sleep(6 * time.Second)
			before := env.FetchCount()
			env.AppendLog(stub, rctest.BatchesOf(30, 1, rctest.BacklogRecordBytes, batchtest.None)...)
			b.ReadTo(b.Total + 30)
			require.Less(t, env.FetchCount()-before, 10)
		}
	})
}

func TestRequestFitsTheFreePartOfBufferBytes(t *testing.T) {
	const limit = 400_000
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(60, 1, 10_000, batchtest.None)...).MaxBatches = 16
		b, c := rctest.NewBacklog(env, nearby, rcconsumer.BufferBytes(limit))
		env.Sleep(time.Second)
		require.LessOrEqual(t, b.Fetched(), int64(limit), "no response is discarded")
		require.Greater(t, c.BufferedFetchBytes(), int64(limit*7/8))
	})
}

func TestBatchThatDoesNotFitIsNotDownloadedAgainUntilItDoes(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 0), batchtest.Data(1, 1).Size(rctest.BacklogRecordBytes))
		b, _ := rctest.NewBacklog(env, nearby, rcconsumer.BufferBytes(rctest.BacklogRecordBytes/2))
		env.Sleep(100 * time.Millisecond)
		b.ReadTo(2)
		require.Less(t, b.Fetched(), int64(3*rctest.BacklogRecordBytes))
	})
}

// The live clients of the quota need the rest of it.
func TestBacklogTricklesAfterReadAheadHasUsedUpAQuota(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		quota := limitFetchRate(env, 10*rctest.Megabyte)
		b, _ := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond))
		for throttled := false; !throttled; env.Locked(func() { throttled = len(quota.throttles) > 0 }) {
			b.ReadTo(b.Total + 1)
		}
		before := env.FetchCount()
		for began := time.Now(); time.Since(began) < 3*time.Second; {
			b.ReadTo(b.Total + 1)
		}
		require.Less(t, env.FetchCount()-before, 18, "four a second, and the ranges in flight")
	})
}

func TestIdleBrokersLeaveBufferBytesToReadAhead(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	const brokers, records = 9, 800
	rctest.WithEnv(t, brokers, brokers, func(t *testing.T, env *rctest.Env) {
		stubSingleRecords(env, brokers)
		stubBacklog(env, 1, records)
		b, _ := rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond), rcconsumer.BufferBytes(48*rctest.MiB))
		took, _ := b.ReadTo(records)
		require.Less(t, took, 15*time.Second, "one connection needs a minute")
	})
}

func TestPartitionThatReadAheadReturnsDoesNotWaitForALongPoll(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	const records = 400
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, records)
		env.Stub(1)
		b, _ := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), longPolls)
		b.ReadTo(records)
		require.Positive(t, b.ExtraConnections())
		env.AppendLog(env.Stubs[0], batchtest.Data(records, records))
		took, _ := b.ReadTo(records + 1)
		require.Less(t, took, 200*time.Millisecond)
	})
}

func TestPauseDoesNotLiftTheBackPressure(t *testing.T) {
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 4, 20)
		_, c := rctest.NewBacklog(env, nearby, kgo.FetchMaxBytes(rctest.Megabyte))
		c.PauseFetchTopics("other")
		env.Sleep(5 * time.Second)
		require.Less(t, c.BufferedFetchBytes(), int64(4*rctest.Megabyte), "two responses, and two for partitions that may be live")
	})
}

func TestBurstsOfLivePartitionsDoNotLiftTheBackPressure(t *testing.T) {
	const partitions = 10
	for name, gap := range map[string]time.Duration{"together": 0, "one by one": time.Second} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				for p := range int32(partitions) {
					env.Stub(p)
				}
				stubBacklog(env, 1, 30)
				_, c := rctest.NewBacklog(env, nearby)
				env.Sleep(5 * time.Second)
				before := c.BufferedFetchBytes()
				for p := int32(1); p < partitions; p++ {
					env.AppendLog(env.Stubs[p], rctest.BatchesOf(5, 1, rctest.BacklogRecordBytes, batchtest.None)...)
					time.Sleep(gap)
				}
				env.Sleep(5 * time.Second)
				require.InDelta(t, 1.5*rctest.Megabyte, c.BufferedFetchBytes()-before, 0.6*rctest.Megabyte)
			})
		})
	}
}

func TestFirstLivePollIsNoLaterOnADistantLink(t *testing.T) {
	const roundTrip = 250 * time.Millisecond
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(3, 1, rctest.MiB, batchtest.None)...)
		live := env.Stub(1)
		_, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: roundTrip})
		rctest.Eventually(t, "a full buffer", func() bool { return c.BufferedFetchRecords() == 1 })
		env.AppendLog(live, batchtest.Data(0, 0))
		env.Sleep(roundTrip + 50*time.Millisecond)
		require.EqualValues(t, 2, c.BufferedFetchRecords())
	})
}

func TestLivePollsBecomeRareWhileTheBufferStaysFull(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 1, 30)
		env.Stub(1)
		rctest.NewBacklog(env, nearby)
		env.Sleep(5 * time.Second)
		require.InDelta(t, 20, env.FetchesDuring(10*time.Second), 1)
	})
}

func TestIdleLivePartitionDoesNotSlowABacklog(t *testing.T) {
	kafkatest.Slow(t)
	const responses = 12
	for name, test := range map[string]struct {
		fetch, handle time.Duration // for a response
		polls         int64
	}{
		"a fast handler":   {fetch: 10 * time.Millisecond, handle: 12 * time.Millisecond, polls: 1},
		"a busy broker":    {fetch: 100 * time.Millisecond, handle: 150 * time.Millisecond, polls: 1},
		"record by record": {handle: 30 * time.Millisecond, polls: 600},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.BatchesOf(responses, test.polls, rctest.MiB/int(test.polls), batchtest.None)...)
				env.Stub(1)
				env.Update(func() { env.FetchDelay = test.fetch })
				b, c := rctest.NewBacklog(env, nearby, noReadAhead)
				var waited time.Duration
				for i := range responses * test.polls {
					began := time.Now()
					b.Poll(t, c, 1)
					if i >= 3*test.polls { // the round trip is known
						waited += time.Since(began)
					}
					env.Sleep(test.handle / time.Duration(test.polls))
				}
				require.Zero(t, waited)
			})
		})
	}
}

// A broker fills each partition's limit with a truncated batch, so shares would waste bytes.
func TestBacklogsTakeTurnsUnderPrefetchBytesForAFastHandler(t *testing.T) {
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		stubBacklog(env, 4, 10)
		b, _ := rctest.NewBacklog(env, nearby, noReadAhead, rcconsumer.PrefetchBytes(rctest.Megabyte))
		b.ReadTo(20)
		for p := range int32(4) {
			require.Positive(t, b.Next[p], "partition %d has had a turn", p)
		}
		for _, f := range env.FetchesSince(0) {
			require.Equal(t, f.Req.MaxBytes, f.Req.Topics[0].Partitions[0].PartitionMaxBytes)
		}
	})
}

func TestRetryDoesNotWaitForALongPoll(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 0)).Handler = func(q rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if q.Nth < 2 {
				return rctest.ErrorPartition(kerr.UnknownLeaderEpoch)
			}
			return nil
		}
		env.Stub(1)
		b, _ := rctest.NewBacklog(env, nearby, longPolls)
		took, _ := b.ReadTo(1)
		require.Less(t, took, 1200*time.Millisecond)
	})
}

func TestSeeksInQuickSuccessionShareARequest(t *testing.T) {
	const partitions = 5
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		stubSingleRecords(env, partitions)
		b, c := rctest.NewBacklog(env, testnet.Shape{}, longPolls)
		b.ReadTo(partitions)
		env.Sleep(2 * time.Second)
		before := b.Link.Traffic().Dials
		for p := range int32(partitions) {
			rewind(c, p)
			env.Sleep(100 * time.Microsecond)
		}
		rctest.Read(t, c, partitions)
		require.LessOrEqual(t, b.Link.Traffic().Dials-before, 1)
	})
}

func TestIdleSeekTakesOnlyTheLingerAndItsRoundTrips(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stubSingleRecords(env, 2)
		const roundTrip = 100 * time.Microsecond
		b, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: roundTrip}, longPolls)
		b.ReadTo(2)
		env.Sleep(2 * time.Second)
		rewind(c, 0)
		require.Equal(t, 1, rctest.Poll(c, time.Millisecond+5*roundTrip).NumRecords())

		env.Sleep(2 * time.Second)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: -1, Offset: 1}}})
		env.Sleep(roundTrip)
		rewind(c, 1)
		require.Equal(t, 1, rctest.Poll(c, 5*time.Millisecond).NumRecords(), "after a seek to the end")
	})
}

func TestSeeksOnADistantLinkShareTheFirstRequest(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stubSingleRecords(env, 2)
		b, c := rctest.NewBacklog(env, testnet.Shape{RoundTrip: 100 * time.Millisecond}, longPolls)
		b.ReadTo(2)
		env.Sleep(2 * time.Second)
		rewind(c, 0)
		env.Sleep(100 * time.Microsecond)
		rewind(c, 1)
		env.Sleep(250 * time.Millisecond)
		require.EqualValues(t, 2, c.BufferedFetchRecords())
	})
}

func TestSeekDoesNotWaitForAFullPartition(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 0))
		full := env.Stub(1)
		b, c := rctest.NewBacklog(env, nearby, kgo.FetchMaxPartitionBytes(1))
		b.ReadTo(1)
		env.AppendLog(full, rctest.SingleRecordBatches(0, 9)...)
		env.Sleep(5 * time.Second)
		before := c.BufferedFetchRecords()
		rewind(c, 0)
		env.Sleep(10 * time.Millisecond)
		require.Equal(t, before+1, c.BufferedFetchRecords())
	})
}

// kgo closes the connection of a cancelled request in the background, so the next may still get it.
func TestFailureAfterAnInterruptIsRetriedAtOnce(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stubSingleRecords(env, 1)
		var hook rctest.ErrorHook
		b, c := rctest.NewBacklog(env, nearby, longPolls, rcconsumer.WithHooks(&hook))
		b.ReadTo(1)
		env.Sleep(2 * time.Second)
		b.Link.Lose(2, kmsg.Fetch) // kgo itself repeats a failed write
		rewind(c, 0)
		require.Equal(t, 1, rctest.Poll(c, 15*time.Millisecond).NumRecords())
		require.Empty(t, hook.Errors())
	})
}

// scheduleLog is a kgo.Logger that keeps the lines about the next Fetch.
type scheduleLog struct {
	rctest.EventLog
	level atomic.Int32
}

func (l *scheduleLog) Level() kgo.LogLevel { return kgo.LogLevel(l.level.Load()) }

func (l *scheduleLog) Log(_ kgo.LogLevel, msg string, keyvals ...any) {
	if strings.HasPrefix(msg, "next Fetch") {
		l.Logf("%s: %v", msg, keyvals)
	}
}

func TestDebugLogSaysWhyFetchingIsSlow(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		var log scheduleLog
		b, c := rctest.NewBacklog(env, nearby, kgo.WithLogger(&log), rcconsumer.BufferBytes(8*rctest.Megabyte))
		latest := func() string {
			env.Sleep(5 * time.Second)
			lines := slices.Concat([]string{""}, log.Lines())
			return lines[len(lines)-1]
		}
		require.Empty(t, latest())

		log.level.Store(int32(kgo.LogLevelDebug))
		require.Contains(t, latest(), fmt.Sprint("max_bytes ", 4*rctest.Megabyte, " max_bytes_reason the broker's share of BufferBytes"))
		require.Len(t, log.Lines(), 1, "equal reasons are not repeated")
		c.UpdateFetchMaxBytes(50*rctest.Megabyte, 2*rctest.Megabyte)
		require.Contains(t, latest(), fmt.Sprint("partition_bytes ", 2*rctest.Megabyte))

		env.AppendLog(stub, rctest.BatchesOf(30, 1, rctest.BacklogRecordBytes, batchtest.None)...)
		require.Contains(t, latest(), "the application has not polled")
		b.ReadTo(30)
		c.PauseFetchTopics(rctest.Topic)
		require.Contains(t, latest(), "unpaused")
		env.Update(func() { env.ThrottleMillis[0] = 8000 })
		c.ResumeFetchTopics(rctest.Topic)
		require.Contains(t, latest(), "throttle")
	})
}
