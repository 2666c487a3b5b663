package markertest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover the limits of the default wait for a marker.

// justAfterLimit allows for the timer's precision, and for a few requests.
const justAfterLimit = markerwait.MaxTime + 300*time.Millisecond

// longTxn returns n records of producer 7 with the given size, their marker and a plain record.
func longTxn(n int64, size int, marker func(offset, producer int64) batchtest.Batch) (log batchtest.Log) {
	for offset := range n {
		log = append(log, rctest.RecordOf(offset, 7).Size(size))
	}
	return append(log, marker(n, 7), batchtest.Data(n+1, n+1))
}

// slowly serves one batch a second.
func slowly(env *rctest.Env, log batchtest.Log) *rctest.StubPartition {
	stub := env.Stub(0, log...)
	env.Update(func() {
		stub.MaxBatches = 1
		env.FetchDelay = time.Second
	})
	return stub
}

// oneBatchFirst makes the limits apply after a transaction's first batch.
var oneBatchFirst = rcconsumer.ReplicaFetchBytes(1)

func anomalies(c *rcconsumer.Consumer, kind string) int { return int(c.Metrics().Anomalies[kind]) }

func expiredWaits(c *rcconsumer.Consumer) int64 { return c.Metrics().Topics[rctest.Topic].ExpiredWaits }

func lookAheads(env *rctest.Env) (n int) {
	for _, f := range env.FetchesSince(0) {
		if f.Req.IsolationLevel == 0 && len(f.Req.Topics) > 0 {
			n++
		}
	}
	return n
}

func TestTrustAbortedListWaitsForNothing(t *testing.T) {
	_, err := rcconsumer.New(rctest.RequireMarkers, rctest.TrustList)
	require.ErrorContains(t, err, "RequireMarkers cannot be combined with TrustAbortedList")

	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.RecordOf(5, 7), rctest.RecordOf(6, 7).Epoch(1), rctest.RecordOf(7, 8), batchtest.Abort(8, 8))
		require.Equal(t, []int64{5, 6}, rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(0), rctest.TrustList), 2))
		require.Len(t, slices.DeleteFunc(env.FetchesSince(0), func(f *rctest.RecordedFetch) bool { return f.Bytes == 0 }), 1)
	})
}

func TestWaitEndsAfterItsBytes(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 300 MB")
	const batchBytes = 100_000
	within, beyond := int64(markerwait.MaxBytes/batchBytes-5), int64(markerwait.MaxBytes/batchBytes+50)
	for name, opts := range map[string][]kgo.Opt{"default": nil, "no room": {rcconsumer.BufferBytes(1 << 20)}, "PrefetchBytes": kafkaGo} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, longTxn(within, batchBytes, batchtest.Abort)...)
				c := env.Consumer(append(opts, rctest.StartAt(0))...)
				require.Equal(t, []int64{within + 1}, rctest.ReadOffsets(t, c, 1))
				c.Close()

				env.ReplaceLog(stub, 0, longTxn(beyond, batchBytes, batchtest.Abort))
				c = env.Consumer(append(opts, rctest.StartAt(0))...)
				require.EqualValues(t, 0, rctest.Offsets(rctest.Poll(c, time.Second))[0])
				pollToPosition(t, c, beyond+2)
				require.Equal(t, 1, anomalies(c, rcconsumer.AnomalyKindLeaked))
				require.EqualValues(t, 1, expiredWaits(c))
			})
		})
	}
}

// The broker throttles for 10 s after its third response.
func TestTimerEndsTheWaitAndKeepsTheRead(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		log := longTxn(10, 500_000, batchtest.Commit)
		stub := env.Stub(0, log...)
		env.Update(func() {
			stub.MaxBatches = 1
			env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if req.Topics[0].Partitions[0].FetchOffset == 2 {
					resp.ThrottleMillis = 10_000
				}
			}
		})
		var warnings rctest.WarningLog
		c := env.Consumer(rctest.StartAt(0), kgo.WithLogger(&warnings))
		rctest.RequireEmptyPoll(t, c, markerwait.MaxTime)
		require.Equal(t, []int64{0, 1, 2}, rctest.ReadOffsets(t, c, 3))
		require.Less(t, env.Elapsed(), justAfterLimit)

		rctest.Read(t, c, 8)
		require.EqualValues(t, len(log.Bytes()), c.Stats()[rctest.Topic][0].FetchedBytes)
		require.Empty(t, warnings.Lines(), "a slow transaction is no fault")
		require.EqualValues(t, 1, expiredWaits(c))
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestEachTransactionHasItsOwnTime(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		log := batchtest.Log{rctest.RecordOf(0, 0), batchtest.Data(1, 1)}
		for i := int64(1); i < 10; i++ { // each transaction takes 3 s, and begins before the previous one ends
			log = append(log, rctest.RecordOf(2*i, i), batchtest.Abort(2*i+1, i-1))
		}
		slowly(env, append(log, batchtest.Abort(20, 9), batchtest.Data(21, 21)))
		c := env.Consumer(rctest.StartAt(0), oneBatchFirst)
		require.Equal(t, []int64{1, 21}, rctest.ReadIgnoringErrors(t, c, 2))
	})
}

func TestNoLimitAppliesWithinReplicaFetchBytes(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		slowly(env, longTxn(20, 1000, batchtest.Abort))
		require.Equal(t, []int64{21}, rctest.ReadIgnoringErrors(t, env.Consumer(rctest.StartAt(0)), 1))
	})
}

func TestTimeThatTheApplicationCausesDoesNotCount(t *testing.T) {
	aborted := longTxn(4, 600_000, batchtest.Abort)
	t.Run("a pause", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			slowly(env, aborted)
			c := env.Consumer(rctest.StartAt(0), oneBatchFirst)
			env.Sleep(1500 * time.Millisecond)
			c.PauseFetchTopics(rctest.Topic)
			rctest.RequireEmptyPoll(t, c, time.Minute)
			c.ResumeFetchTopics(rctest.Topic)
			require.Equal(t, []int64{5}, rctest.ReadOffsets(t, c, 1))
		})
	})
	for name, opt := range map[string]kgo.Opt{"a full buffer": kgo.MaxConcurrentFetches(10), "no free slot": kgo.MaxConcurrentFetches(1)} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, aborted...)
				env.Stub(1, rctest.BatchesOf(20, 1, 500_000, batchtest.None)...)
				c := env.Consumer(rctest.FirstPartitions(2), oneBatchFirst, opt)
				env.Sleep(time.Minute)
				for _, r := range rctest.Read(t, c, 21) {
					require.True(t, r.Partition == 1 || r.Offset == 5, "offset %d is aborted", r.Offset)
				}
			})
		})
	}
}

// The look-ahead fails once. The next one needs the only slot, which the application keeps for 10 s at a time.
func TestSlowApplicationUsesUpNoWaitAfterAFailedLookAhead(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.RecordOf(0, 7), batchtest.Data(1, 1), rctest.RecordOf(2, 8), batchtest.Abort(3, 7))
		env.Stub(1, rctest.BatchesOf(10, 1, 500_000, batchtest.None)...)
		env.Update(func() {
			stub.LSO = 2
			stub.Handler = failTimes(1, kerr.KafkaStorageError, func(f rctest.PartitionFetch) bool { return f.Isolation == 0 })
		})
		c := env.Consumer(rctest.FirstPartitions(2), kgo.MaxConcurrentFetches(1))
		for got := 0; got < 11; env.Sleep(10 * time.Second) {
			for _, r := range rctest.Poll(c, time.Minute).Records() {
				require.False(t, r.Partition == 0 && r.Offset == 0, "the record is aborted")
				got++
			}
		}
	})
}

// failTimes returns a handler that fails the first n matching requests.
func failTimes(n int, code *kerr.Error, matches func(rctest.PartitionFetch) bool) func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
	return func(f rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
		if n == 0 || !matches(f) {
			return nil
		}
		n--
		return rctest.ErrorPartition(code)
	}
}

func TestBriefErrorEndsNoWait(t *testing.T) {
	for code, times := range map[*kerr.Error]int{kerr.UnknownServerError: 3, kerr.OffsetOutOfRange: 1} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, longTxn(30, 100_000, batchtest.Abort)...)
				env.Update(func() {
					stub.Handler = failTimes(times, code, func(f rctest.PartitionFetch) bool { return f.Offset >= 20 })
				})
				require.Equal(t, []int64{31}, rctest.ReadIgnoringErrors(t, env.Consumer(rctest.StartAt(0)), 1))
			})
		})
	}
}

// Only one list has the transaction, whose marker comes after the limit.
func TestAnyListDropsAllBatchesOfAWaitingTransaction(t *testing.T) {
	for name, test := range map[string]struct {
		size int
		opt  kgo.Opt
	}{
		"they wait in memory":    {100, kgo.WithHooks()},
		"they are fetched again": {2 << 20, rcconsumer.BufferBytes(1)},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				log := longTxn(10, test.size, batchtest.Abort)
				log[2] = batchtest.Data(2, 2)
				slowly(env, log)
				named := false
				env.Update(func() {
					env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
						if req.Topics[0].Partitions[0].FetchOffset == 2 && !named {
							named = true
							resp.Topics[0].Partitions[0].AbortedTransactions = batchtest.Aborted(7, 0)
						}
					}
				})
				c := env.Consumer(rctest.StartAt(0), oneBatchFirst, test.opt)
				require.Equal(t, []int64{2, 11}, rctest.ReadIgnoringErrors(t, c, 2))
			})
		})
	}
}

// Compaction has removed the abort marker at offset 2 since the first response.
func TestListedAbortEndsAtAGap(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.RecordOf(0, 7), batchtest.Data(1, 1))
		env.Update(func() { stub.Aborted = batchtest.Aborted(7, 0) })
		c := env.Consumer(rctest.StartAt(0), oneBatchFirst)
		require.Equal(t, []int64{1}, rctest.ReadOffsets(t, c, 1))
		env.Update(func() { stub.Aborted = nil })
		env.AppendLog(stub, rctest.RecordOf(3, 7))
		require.Equal(t, []int64{3}, rctest.ReadOffsets(t, c, 1))
	})
}

// The producer was killed, so its marker is 40 MB away.
func TestListedTransactionWaitsUpToTheLimit(t *testing.T) {
	kafkatest.Slow(t)
	log := new(batchtest.Replica)
	log.Write(7, 1, 100)
	for range 2500 {
		log.WriteTxn(8, true, 1, 16, 1000)
	}
	log.EndTxn(7, false)
	log.Replicate(func() int { return 0 })
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, modestLink)
		r.add(1, log, 0)
		c := r.consumer()
		r.poll(c, markerwait.MaxTime, 1)
		require.InDelta(t, markerwait.MaxBytes, r.downloaded(), 4<<20)
		r.finish(c)
		require.Less(t, r.downloads(), 1.05)
		require.Zero(t, expiredWaits(c), "it cannot leak")
	})
}

func TestFailedLookAheadIsNoError(t *testing.T) {
	failing := func(err *kerr.Error) func(*rctest.Env, *kmsg.FetchResponse) {
		return func(_ *rctest.Env, resp *kmsg.FetchResponse) {
			resp.Topics[0].Partitions[0] = *rctest.ErrorPartition(err)
		}
	}
	for name, test := range map[string]struct {
		fail    func(*rctest.Env, *kmsg.FetchResponse)
		refused bool
	}{
		"a policy":             {failing(kerr.PolicyViolation), true},
		"a policy, as a whole": {func(_ *rctest.Env, resp *kmsg.FetchResponse) { resp.ErrorCode = kerr.PolicyViolation.Code }, true},
		"another error":        {failing(kerr.InvalidRequest), false},
		"out of range":         {failing(kerr.OffsetOutOfRange), false},
		"a closed connection":  {func(env *rctest.Env, _ *kmsg.FetchResponse) { env.DisconnectFetch[0] = true }, false},
		"an omitted partition": {func(_ *rctest.Env, resp *kmsg.FetchResponse) { resp.Topics = nil }, false},
		"a rewritten request":  {func(_ *rctest.Env, resp *kmsg.FetchResponse) { resp.Topics[0].Partitions[0].RecordBatches = nil }, false},
		"a corrupt batch":      {func(_ *rctest.Env, resp *kmsg.FetchResponse) { resp.Topics[0].Partitions[0].RecordBatches[30] ^= 1 }, false},
		"only a truncated batch": {func(_ *rctest.Env, resp *kmsg.FetchResponse) {
			resp.Topics[0].Partitions[0].RecordBatches = make([]byte, 5)
		}, false},
	} {
		start := func(env *rctest.Env, opts ...kgo.Opt) (*rctest.StubPartition, *rcconsumer.Consumer) {
			stub := env.Stub(0, beyondLSO...)
			env.Update(func() {
				stub.LSO = 3
				env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
					env.DisconnectFetch[0] = false
					if req.IsolationLevel == 0 && len(req.Topics) > 0 {
						test.fail(env, resp)
					}
				}
			})
			return stub, env.Consumer(append(opts, rctest.StartAt(0), kgo.FetchMaxWait(time.Minute))...)
		}

		t.Run(name+", and the list decides", func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				_, c := start(env)
				rctest.RequireEmptyPoll(t, c, markerwait.MaxTime)
				require.Equal(t, []int64{0, 1, 2}, rctest.ReadOffsets(t, c, 3))
				if name != "a closed connection" { // the time does not count until the broker responds again
					require.Less(t, env.Elapsed(), justAfterLimit)
				}
				require.Less(t, env.Elapsed(), 2*markerwait.MaxTime)
				require.Equal(t, test.refused, lookAheads(env) == 1, "%d look-aheads", lookAheads(env))
				require.Less(t, env.FetchCount(), 30)
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.NotContains(t, rctest.Causes(c.Health()), rcconsumer.CauseFetch)
			})
		})
		for mode, opt := range map[string]kgo.Opt{"default": kgo.WithHooks(), "RequireMarkers": rctest.RequireMarkers} {
			if mode != "default" && name == "a corrupt batch" { // see TestCorruptBatchBeforeAMarkerInvitesNoSkip
				continue
			}
			t.Run(name+", until the LSO passes, "+mode, func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					stub, c := start(env, opt)
					rctest.RequireEmptyPoll(t, c, 3*time.Second)
					require.True(t, mode == "default" || len(c.Health().Reasons) > 0)
					env.Update(func() {
						stub.LSO = stub.HW
						stub.Log = append(slices.Clone(stub.Log[:3]), batchtest.Data(3, 3), stub.Log[4], stub.Log[5])
						env.EditFetch = nil
						clear(env.DisconnectFetch)
					})
					require.Equal(t, []int64{1, 2, 3}, rctest.ReadOffsets(t, c, 3))
					require.Less(t, env.Elapsed(), 4*time.Second)
				})
			})
		}
	}
}

func TestRefusalOfLookAheadsLastsUntilTheNextConnection(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub, link := env.Stub(0, beyondLSO...), env.NewLink()
		env.Update(func() {
			stub.LSO = 3
			stub.Handler = func(f rctest.PartitionFetch) (p *kmsg.FetchResponseTopicPartition) {
				if isLookAhead(f) {
					p = rctest.ErrorPartition(kerr.PolicyViolation)
				}
				return p
			}
		})
		c := env.Consumer(rctest.StartAt(0), rctest.RequireMarkers, link.Option())
		rctest.RequireEmptyPoll(t, c, time.Second)
		env.Update(func() { stub.Handler = nil })
		rctest.RequireEmptyPoll(t, c, 3*time.Second)
		reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseFetch)
		require.Contains(t, reason.Text, "POLICY_VIOLATION")

		link.Disconnect()
		link.Restore()
		require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
	})
}

func TestListDecidesBeforeACorruptBatch(t *testing.T) {
	for _, batches := range []int{0, 1} {
		t.Run(fmt.Sprint("limit ", batches), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, rctest.RecordOf(0, 7), rctest.RecordOf(1, 8), batchtest.Data(2, 2).Flip(-1), batchtest.Commit(3, 7))
				env.Update(func() {
					stub.MaxBatches = batches
					stub.Aborted = batchtest.Aborted(8, 1)
				})
				fetches := env.Consumer(rctest.StartAt(0)).PollFetches(t.Context())
				require.Equal(t, []int64{0}, rctest.Offsets(fetches))
				require.Less(t, env.Elapsed(), time.Second)
			})
		})
	}
}

// The copies are all that is left of their records.
func TestRetentionThatOvertakesAWaitTakesNoWaitingRecord(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := slowly(env, longTxn(10, 100, batchtest.Commit))
		c := env.Consumer(rctest.StartAt(0), oneBatchFirst)
		env.Sleep(1500 * time.Millisecond)
		env.Update(func() { stub.Start = 8 })
		require.Equal(t, []int64{0, 1, 8, 9, 11}, rctest.ReadIgnoringErrors(t, c, 5))
	})
}

func TestUnwrittenMarkerHoldsOnlyItsPartition(t *testing.T) {
	for _, batches := range []int{0, 1} {
		t.Run(fmt.Sprint("limit ", batches), func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stub, other := env.Stub(0, rctest.TwoEpochs(batchtest.Commit)[1:]...), env.Stub(1)
				env.Update(func() { stub.MaxBatches = batches })
				c := env.Consumer(rctest.FirstPartitions(2))
				var stop *rcconsumer.AnomalyError
				require.ErrorAs(t, rctest.PollError(t, c).Err, &stop)
				require.Equal(t, rcconsumer.AnomalyKindUndecidable, stop.Anomaly.Kind)
				require.NotContains(t, stop.Error(), "option")
				rctest.RequireEmptyPoll(t, c, time.Minute)

				env.AppendLog(other, batchtest.Data(0, 0))
				require.EqualValues(t, 1, rctest.Read(t, c, 1)[0].Partition)
			})
		})
	}
}

func TestListDecidesAtAnyOtherMissingMarker(t *testing.T) {
	for name, test := range map[string]struct {
		next    batchtest.Log // after the record at offset 1, and a gap
		aborted bool
		within  time.Duration
	}{
		"data of a later epoch":     {next: batchtest.Log{batchtest.Empty(3, 3).Txn(7).Epoch(1), batchtest.Abort(4, 7).Epoch(2)}, aborted: true},
		"a commit two epochs later": {next: batchtest.Log{batchtest.Commit(4, 7).Epoch(2)}},
		"an emptied marker":         {next: batchtest.Log{batchtest.EmptyControl(2, 7)}},
		"a listed commit":           {next: batchtest.Log{batchtest.Commit(4, 7)}, aborted: true},
		"an unlisted abort":         {next: batchtest.Log{batchtest.Abort(4, 7)}},
		"no marker, but listed":     {aborted: true},
		"no marker":                 {within: markerwait.MaxTime},
	} {
		for _, batches := range []int{0, 1} {
			t.Run(fmt.Sprint(name, ", limit ", batches), func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					stub := env.Stub(0, slices.Concat(batchtest.Log{rctest.RecordOf(1, 7)}, test.next, batchtest.Log{batchtest.Data(5, 5)})...)
					want := []int64{1, 5}
					env.Update(func() {
						stub.MaxBatches = batches
						if test.aborted {
							stub.Aborted = batchtest.Aborted(7, 1)
							want = want[1:]
						}
					})
					var warnings rctest.WarningLog
					c := env.Consumer(rctest.StartAt(1), kgo.WithLogger(&warnings), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
					require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
					require.Less(t, env.Elapsed(), test.within+time.Second)
					rctest.RequireEmptyPoll(t, c, time.Minute)
					require.Len(t, warnings.Lines(), 1)
					require.Contains(t, warnings.Lines()[0], "marker is missing")
				})
			})
		}
	}
}

// The list omits the transaction because the cleaner has just removed it, and then its marker.
func TestBatchThatCompactionRemovesWhileItWaitsIsNotReturned(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(2, 2))
		env.Update(func() {
			stub.Handler = func(f rctest.PartitionFetch) (p *kmsg.FetchResponseTopicPartition) {
				if f.Nth == 0 {
					p = rctest.EmptyPartition(3, 3)
					p.RecordBatches = rctest.RecordOf(0, 7).Bytes()
				}
				return p
			}
		})
		var warnings rctest.WarningLog
		require.Equal(t, []int64{2}, rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(0), kgo.WithLogger(&warnings)), 1))
		require.Less(t, env.Elapsed(), time.Second)
		require.Empty(t, warnings.Lines())
	})
}

func TestTransactionThatTheListHasDecidedIsNeverHeld(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		t.Run(fmt.Sprint("a new leader epoch: ", newLeader), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				setLeader := env.StubLeaders([2]int32{0, 0})
				stub := env.Stub(0, rctest.RecordOf(0, 7))
				c := env.Consumer(rctest.StartAt(0))
				require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))

				epoch := int32(0)
				if newLeader {
					epoch++
					setLeader([2]int32{0, epoch})
				}
				env.ReplaceLog(stub, epoch, stub.Log, batchtest.Log{rctest.RecordOf(1, 7), rctest.RecordOf(2, 7).Epoch(1), batchtest.Commit(3, 7).Epoch(2)})
				require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
				require.Equal(t, 1, anomalies(c, rcconsumer.AnomalyKindUnmarked))
			})
		})
	}
}

func TestLateMarkerIsAnAnomaly(t *testing.T) {
	for kind, test := range map[string]struct {
		marker  batchtest.Batch
		aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
		want    []int64
	}{
		rcconsumer.AnomalyKindLeaked:       {marker: batchtest.Abort(2, 7), want: []int64{0, 1}},
		rcconsumer.AnomalyKindContradicted: {marker: batchtest.Commit(2, 7), aborted: batchtest.Aborted(7, 0), want: []int64{1}},
	} {
		t.Run(kind, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, rctest.RecordOf(0, 7), batchtest.Data(1, 1))
				env.Update(func() { stub.Aborted = test.aborted })
				c := env.Consumer(rctest.StartAt(0), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
				require.Equal(t, test.want, rctest.ReadOffsets(t, c, len(test.want)))

				env.AppendLog(stub, test.marker)
				var stop *rcconsumer.AnomalyError
				require.ErrorAs(t, rctest.PollError(t, c).Err, &stop)
				require.Equal(t, kind, stop.Anomaly.Kind)
				require.Equal(t, []int64{0, 2}, []int64{stop.Anomaly.Offset, stop.Anomaly.MarkerOffset})
			})
		})
	}
}

func TestBrokerThatHidesMarkersCostsNoWait(t *testing.T) {
	for name, stride := range map[string]int64{"no offsets for markers": 1, "gaps for markers": 3} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				rctest.WithoutWriteTxnMarkers(env)
				var log batchtest.Log
				var want []int64
				for i := range int64(300) {
					log = append(log, rctest.RecordOf(i*stride, i%3).Epoch(int16(i/50)).Size(20_000))
					want = append(want, i*stride)
				}
				stub, link := env.Stub(0, log...), env.NewLink()
				env.Update(func() { stub.HW += 10 })
				link.SetShape(testnet.Shape{RoundTrip: 20 * time.Millisecond})

				var took [2]time.Duration
				var warnings rctest.WarningLog
				for i, opt := range []kgo.Opt{rctest.TrustList, kgo.WithLogger(&warnings)} {
					began := env.Elapsed()
					c := env.Consumer(rctest.StartAt(0), link.Option(), smallPartitions, opt)
					requireOffsets(t, c, want)
					took[i] = env.Elapsed() - began
					require.Less(t, c.Stats()[rctest.Topic][0].FetchedBytes, int64(len(log.Bytes()))+50_000)
				}
				require.Less(t, took[1], took[0]*21/20)
				require.Zero(t, lookAheads(env))
				require.Empty(t, warnings.Lines())
			})
		})
	}
}

func TestRequireMarkersHoldsOnAnyBroker(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.WithoutWriteTxnMarkers(env)
		env.Stub(0, rctest.RecordOf(0, 7))
		c := env.Consumer(rctest.StartAt(0), rctest.RequireMarkers)
		rctest.RequireEmptyPoll(t, c, time.Minute)
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseNoMarker)
	})
}

func TestBatchWithoutAProducerIDWaitsForNoMarker(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.RecordOf(0, -1))
		for _, opt := range []kgo.Opt{kgo.WithHooks(), rctest.RequireMarkers} {
			require.Equal(t, []int64{0}, rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(0), opt), 1))
		}
		require.Less(t, env.Elapsed(), time.Second)
	})
}

// The program disturbs the wait every 2 s.
func TestNothingRepeatsAWaitWithoutEnd(t *testing.T) {
	for name, disturb := range map[string]func(*rcconsumer.Consumer, int){
		"a seek to the position":  func(c *rcconsumer.Consumer, _ int) { rctest.Seek(c, 3) },
		"seeks to other offsets":  func(c *rcconsumer.Consumer, n int) { rctest.Seek(c, int64(1+n%2)) },
		"a new assignment":        func(c *rcconsumer.Consumer, _ int) { reassign(c) },
		"a pause that is resumed": func(c *rcconsumer.Consumer, _ int) { c.ResumeFetchTopics(c.PauseFetchTopics(rctest.Topic)...) },
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Commit(1, 8), batchtest.Commit(2, 8), rctest.RecordOf(3, 7))
				c := env.Consumer(rctest.StartAt(3))
				for n := 0; rctest.Poll(c, 2*time.Second).NumRecords() == 0; n++ {
					require.Less(t, env.Elapsed(), 7*time.Second)
					disturb(c, n)
				}
			})
		})
	}
}

// Each read finds the marker after 3 s.
func TestReplaysDoNotAddUpTheirWaits(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		slowly(env, batchtest.Log{rctest.RecordOf(3, 7), rctest.RecordOf(4, 7), rctest.RecordOf(5, 7), batchtest.Abort(6, 7), batchtest.Data(7, 7)})
		c := env.Consumer(rctest.StartAt(3), oneBatchFirst)
		for range 4 {
			require.Equal(t, []int64{7}, rctest.ReadOffsets(t, c, 1))
			reassign(c)
		}
	})
}

// The lists decide each transaction, so the wait would remember them all.
func TestEndedAssignmentsLeaveTheirRoomToLaterWaits(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubAPIVersions(env, nil)
		var log batchtest.Log
		for offset := range int64(250) {
			log = append(log, rctest.RecordOf(3+offset, offset))
		}
		env.Stub(0, log...)
		c := env.Consumer(rctest.StartAt(3), rcconsumer.BufferBytes(1<<20))
		for range 60 {
			rctest.Read(t, c, len(log))
			reassign(c)
		}
		rctest.Read(t, c, len(log))
		before := c.Stats()[rctest.Topic][0].FetchedBytes

		long := longTxn(260, 1000, batchtest.Commit)[3:]
		stub := env.Stub(0, long...)
		env.Update(func() { stub.MaxBatches = 10 })
		reassign(c)
		rctest.Read(t, c, len(long)-1)
		require.Less(t, c.Stats()[rctest.Topic][0].FetchedBytes, before+400_000)
	})
}

func reassign(c *rcconsumer.Consumer) {
	rctest.Remove(c)
	c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(3)))
}

// The consumers never poll. The test is not parallel, because the memory for their waits belongs to the process.
func TestWaitsUnderPrefetchBytesShareTheirMemory(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 300 MB")
	const consumers = 10
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, longTxn(150, 100_000, batchtest.Commit)...)
		var all []*rcconsumer.Consumer
		for range consumers {
			all = append(all, env.Consumer(append(slices.Clone(kafkaGo), rctest.StartAt(0))...))
			env.Sleep(time.Second)
		}

		var buffered int64
		for _, c := range all {
			buffered += c.BufferedFetchBytes()
		}
		require.Less(t, buffered, int64(48+3*consumers)<<20)
		require.Greater(t, all[0].BufferedFetchBytes(), int64(15_000_000))

		for _, c := range all {
			rctest.Read(t, c, 151)
		}
		last := env.Consumer(append(slices.Clone(kafkaGo), rctest.StartAt(0))...)
		rctest.Read(t, last, 151)
		require.Less(t, last.Stats()[rctest.Topic][0].FetchedBytes, int64(16_000_000), "the memory is free again")
	})
}
