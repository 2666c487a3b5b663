package offsettest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// readToEnd runs one loop of at most a minute, and calls each, unless that is nil, for each record.
func readToEnd(t *testing.T, c *rcconsumer.Consumer, each func(*kgo.Record)) (records []*kgo.Record, last error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for r, err := range c.RecordsToEnd(ctx) {
		require.NoError(t, last, "an error must be the last value")
		require.Equal(t, err != nil, rcconsumer.NeedsAction(err))
		last = err
		if r == nil {
			continue
		}
		records = append(records, r)
		if each != nil {
			each(r)
		}
	}
	return records, last
}

func offsetsToEnd(t *testing.T, c *rcconsumer.Consumer) []int64 {
	records, err := readToEnd(t, c, nil)
	require.NoError(t, err)
	return rctest.OffsetsOf(records)
}

// txnLedger has the values of the transactions whose commit has returned. Aborted values begin with x.
type txnLedger struct {
	mu        sync.Mutex
	committed []string
}

func (l *txnLedger) snapshot() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.committed)
}

// produce writes transactions to random partitions until stop is closed. Each lasts for up to longest.
func (l *txnLedger) produce(t *testing.T, cl *kgo.Client, random *rand.Rand, longest time.Duration, stop <-chan struct{}) {
	for n := 0; ; n++ {
		commits, prefix := true, ""
		if random.IntN(4) == 0 {
			commits = false
			prefix = "x"
		}
		assert.NoError(t, cl.BeginTransaction())
		var values []string
		for i := range 1 + random.IntN(3) {
			values = append(values, fmt.Sprint(prefix, cl.OptValue(kgo.TransactionalID), "/", n, "/", i))
			assert.NoError(t, cl.ProduceSync(t.Context(), rctest.Records(rctest.Topic, random.Int32N(3), values[i:])...).FirstErr())
			time.Sleep(time.Duration(1 + random.Int64N(int64(longest/3))))
		}
		assert.NoError(t, cl.EndTransaction(t.Context(), kgo.TransactionEndTry(commits)))
		if commits {
			l.mu.Lock()
			l.committed = append(l.committed, values...)
			l.mu.Unlock()
		}
		select {
		case <-stop:
			return
		default:
		}
	}
}

// The producers never pause, and short transactions commit behind long ones, where the LSO does not reach.
func TestRandomReadsToTheEndHaveAllEarlierCommits(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	for _, seed := range testseed.Series(t, kafkatest.ByTier[uint64](4, 20, 100)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rctest.WithEnv(t, 2, 3, func(t *testing.T, env *rctest.Env) {
				var ledger txnLedger
				var producing sync.WaitGroup
				stop := make(chan struct{})
				defer producing.Wait()
				defer close(stop)
				for i, longest := range []time.Duration{200 * time.Millisecond, 600 * time.Millisecond, 3 * time.Second, 5 * time.Second} {
					cl := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(fmt.Sprint("p", i)))
					producing.Go(func() { ledger.produce(t, cl, rand.New(rand.NewPCG(seed, uint64(i))), longest, stop) })
				}

				random, cache := rctest.NewRandom(seed+1), make(map[string]bool)
				apply := func(r *kgo.Record) {
					require.False(t, cache[string(r.Value)], "%s repeats", r.Value)
					require.NotEqualValues(t, 'x', r.Value[0])
					cache[string(r.Value)] = true
				}
				env.Sleep(2 * time.Second)
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
				for call := range 6 {
					want := ledger.snapshot()
					_, err := readToEnd(t, c, apply)
					require.NoError(t, err)
					require.Empty(t, slices.DeleteFunc(want, func(value string) bool { return cache[value] }), "call %d lacks these", call)
					if random.IntN(2) == 0 {
						rctest.Poll(c, time.Second).EachRecord(apply)
					}
					env.Sleep(time.Duration(random.Int64N(int64(time.Second))))
				}
			})
		})
	}
}

func TestRecordsToEndPassesEveryKindOfTail(t *testing.T) {
	data := batchtest.Data(0, 2)
	for name, test := range map[string]struct {
		log        batchtest.Log
		start, end int64 // if they differ from those of the log
		opt        kgo.Opt
		want       []int64
		within     time.Duration
	}{
		"empty":            {},
		"a record":         {log: batchtest.Log{data}, want: []int64{0, 1, 2}},
		"a marker":         {log: batchtest.Log{data.Txn(7), batchtest.Commit(3, 7)}, want: []int64{0, 1, 2}},
		"aborted":          {log: batchtest.Log{data, rctest.RecordOf(3, 7), batchtest.Abort(4, 7)}, want: []int64{0, 1, 2}},
		"compacted":        {log: batchtest.Log{data}, end: 9, want: []int64{0, 1, 2}, within: 700 * time.Millisecond},
		"expired":          {start: 9, end: 9},
		"start at the end": {log: batchtest.Log{data}, opt: kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: kgo.NewOffset().AtEnd()}})},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.EnableCompaction()
				stub := env.Stub(0, test.log...)
				env.Update(func() {
					stub.Start = test.start
					stub.LSO = max(stub.LSO, test.end)
					stub.HW = stub.LSO
				})
				c, began := env.Consumer(cmp.Or[kgo.Opt](test.opt, kgo.ConsumeTopics(rctest.Topic)), rctest.Quiet()), env.Elapsed()
				require.ElementsMatch(t, test.want, offsetsToEnd(t, c))
				require.Empty(t, offsetsToEnd(t, c))
				require.Less(t, env.Elapsed()-began, max(test.within, 100*time.Millisecond))
			})
		})
	}
}

func TestRecordsToEndOfManyEmptyPartitions(t *testing.T) {
	rctest.WithEnv(t, 3, 1000, func(t *testing.T, env *rctest.Env) {
		require.Empty(t, offsetsToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxWait(5*time.Second))))
		require.Less(t, env.Elapsed(), 100*time.Millisecond)
	})
}

// The consumer's own metadata would lack both for minutes.
func TestRecordsToEndFindsNewPartitionsAndTopics(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics("^t"), kgo.ConsumeRegex())
		require.Empty(t, offsetsToEnd(t, c))
		env.AddPartitions(rctest.Topic, 2)
		require.NoError(t, env.CreateTopic("t2", 1, nil))
		env.Produce(rctest.Topic, 1, "a")
		env.Produce("t2", 0, "b")
		began := env.Elapsed()
		require.Len(t, offsetsToEnd(t, c), 2)
		require.Less(t, env.Elapsed()-began, 300*time.Millisecond)
	})
}

func TestRecordsToEndFollowsTheLoopsSeeksAndExit(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 3))
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		for _, err := range c.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			break
		}
		retry := sync.OnceFunc(func() { c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: -1, Offset: 3}}}) })
		records, err := readToEnd(t, c, func(r *kgo.Record) {
			if r.Offset == 3 {
				retry()
			}
		})
		require.NoError(t, err)
		require.Equal(t, []int64{1, 2, 3, 3}, rctest.OffsetsOf(records))
	})
}

func TestRecordsToEndRefuses(t *testing.T) {
	topic := kgo.ConsumeTopics(rctest.Topic)
	for want, opts := range map[string][]kgo.Opt{
		"without kgo.ConsumerGroup":       {topic, kgo.ConsumerGroup("g")},
		"has no subscription":             {},
		"topic typo: UNKNOWN_TOPIC":       {kgo.ConsumeTopics(rctest.Topic, "typo")},
		"partition 4: list offsets: UNKN": {kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {4: rctest.Exactly(0)}})},
		"matches the subscription's":      {kgo.ConsumeTopics("^typo"), kgo.ConsumeRegex()},
	} {
		t.Run(want, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				_, err := readToEnd(t, env.Consumer(opts...), nil)
				require.ErrorContains(t, err, want)
				require.Less(t, env.Elapsed(), 5*time.Second)
			})
		})
	}
}

func TestRecordsToEndHasTheClientsOwnCommittedWrites(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.TransactionalID("own"))
		require.NoError(t, c.BeginTransaction())
		require.NoError(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic}).FirstErr())
		_, err := readToEnd(t, c, nil)
		require.ErrorContains(t, err, "call EndTransaction first")
		require.NoError(t, c.EndTransaction(t.Context(), kgo.TryCommit))
		require.Equal(t, []int64{0}, offsetsToEnd(t, c))
	})
}

// An open transaction keeps the partition from its end. Each fault begins once the loop has the only stable record.
func TestRecordsToEndFailsIfAnEndIsOutOfReach(t *testing.T) {
	first := map[string][]int32{rctest.Topic: {0}}
	for want, fault := range map[string]func(*rctest.Env, *rcconsumer.Consumer){
		"partition 0: it is paused":             func(_ *rctest.Env, c *rcconsumer.Consumer) { c.PauseFetchPartitions(first) },
		"partition 0: it is no longer consumed": func(_ *rctest.Env, c *rcconsumer.Consumer) { c.RemoveConsumePartitions(first) },
		"the topic was recreated":               func(env *rctest.Env, _ *rcconsumer.Consumer) { env.RecreateTopic() },
		"UNKNOWN_TOPIC":                         func(env *rctest.Env, _ *rcconsumer.Consumer) { require.NoError(t, env.DeleteTopic(rctest.Topic)) },
		kgo.ErrClientClosed.Error():             func(_ *rctest.Env, c *rcconsumer.Consumer) { c.Close() },
	} {
		t.Run(want, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "stable")
				env.BeginTxn(rctest.Topic, 0, "open")
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
				_, err := readToEnd(t, c, func(*kgo.Record) {
					env.Sleep(100 * time.Millisecond) // the end is listed
					fault(env, c)
				})
				require.ErrorContains(t, err, want)
				require.Less(t, env.Elapsed(), 10*time.Second)
			})
		})
	}
}

// The loss is beyond the position, so no poll reports it.
func TestRecordsToEndFailsIfTheLogShrinksBelowItsEnd(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		_, err := readToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic)), func(*kgo.Record) {
			env.Sleep(100 * time.Millisecond) // the end is listed
			env.UpdateOffsets(func() { stub.HW = stub.LSO })
		})
		require.ErrorContains(t, err, "truncated from offset 50 to 40")
	})
}

// The position is at or above the new end. But the new leader has other records from offset 5 on.
func TestRecordsToEndNoticesATruncationBeforeTheCall(t *testing.T) {
	t.Run("shorter", func(t *testing.T) { testTruncationBeforeTheCall(t, 6) })
	t.Run("as long", func(t *testing.T) { testTruncationBeforeTheCall(t, 9) })
}

func testTruncationBeforeTheCall(t *testing.T, last int64) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		lead := env.StubLeaders([2]int32{0, 1})
		stub := env.Stub(0, rctest.EpochLog(1, 0, 9)...)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		require.Len(t, offsetsToEnd(t, c), 10)

		env.Sleep(100 * time.Millisecond)
		env.Update(func() { env.FetchDelay = time.Second })
		env.Sleep(time.Second)
		env.StubEpochEnds(map[int32]*kmsg.OffsetForLeaderEpochResponseTopicPartition{1: rctest.EpochEnd(1, 5)})
		env.ReplaceLog(stub, 2, rctest.EpochLog(1, 0, 4), rctest.EpochLog(2, 5, last))
		lead([2]int32{1, 2})
		_, err := readToEnd(t, c, nil)
		require.ErrorAs(t, err, new(*kgo.ErrDataLoss))
		require.Equal(t, rctest.OffsetRange(5, last), offsetsToEnd(t, c))
	})
}

// The consumer has long restarted in the new topic, which has fewer partitions. The program still has the old one's keys.
func TestRecordsToEndFailsOnceAfterARecreation(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		require.Len(t, offsetsToEnd(t, c), 2)
		env.RecreateTopic()
		env.Produce(rctest.Topic, 0, "c")
		env.Sleep(30 * time.Second)

		records, err := readToEnd(t, c, nil)
		require.ErrorContains(t, err, "the topic was recreated")
		require.Equal(t, []int64{0}, append(rctest.OffsetsOf(records), offsetsToEnd(t, c)...))
	})
}

func TestRecordsToEndRetriesAnUnknownServerError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 0))
		failures := 0
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			if failures < 3 {
				failures++
				resp.Topics[0].Partitions[0].ErrorCode = kerr.UnknownServerError.Code
			}
		}
		require.Len(t, offsetsToEnd(t, env.Consumer(rctest.StartAt(0))), 1)
	})
}

func TestRecordsToEndFailsIfACheckpointIsOutsideTheLog(t *testing.T) {
	toEnd := kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())
	for name, opts := range map[string][]kgo.Opt{
		"below, reset to the end":  {rctest.StartAt(2), toEnd},
		"beyond":                   {rctest.StartAt(50)},
		"beyond, reset to the end": {rctest.StartAt(50), toEnd},
		"beyond, as start option":  {kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(rctest.Exactly(50))},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(5, 9))
				env.Update(func() { stub.Start = 5 })
				c := env.Consumer(append(opts, rctest.Quiet())...)
				_, err := readToEnd(t, c, nil)
				require.ErrorIs(t, err, kerr.OffsetOutOfRange)
				offsetsToEnd(t, c)
			})
		})
	}
}

// The poll's error of the deletion is older than the call, and the topic has the same ID as before.
func TestRecordsToEndAsksTheListingWhetherATopicIsMissing(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		require.Len(t, offsetsToEnd(t, c), 1)
		missing := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.UnknownTopicID, Count: -1})
		env.Sleep(time.Minute)
		missing.Remove()
		env.Produce(rctest.Topic, 0, "b")
		require.Equal(t, []int64{1}, offsetsToEnd(t, c))
	})
}

func TestRecordsToEndRefusesTheEndOfADeposedLeader(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		lead := env.StubLeaders([2]int32{0, 2})
		env.Stub(0, rctest.EpochLog(2, 0, 9)...)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		require.Len(t, rctest.Poll(c, time.Second).Records(), 10)
		lead([2]int32{0, 1})
		defer time.AfterFunc(3*time.Second, func() { lead([2]int32{0, 2}) }).Stop()
		began := env.Elapsed()
		require.Empty(t, offsetsToEnd(t, c))
		require.GreaterOrEqual(t, env.Elapsed()-began, 3*time.Second)
	})
}

func TestRecordsToEndFailsIfTheResetPolicySkipsRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.SingleRecordBatches(10, 19)...)
		env.Update(func() { stub.Start = 10 })
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rctest.Quiet())
		require.Len(t, offsetsToEnd(t, c), 10)

		env.Update(func() { stub.Start = 15 })
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: -1, Offset: 12}}}) // a retry
		_, err := readToEnd(t, c, nil)
		require.ErrorContains(t, err, "the reset policy has skipped")
	})
}

// A poll returns the error of a hold only once.
func TestRecordsToEndFailsAtEachCallWhileAPartitionIsHeld(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.DistantEnd(0, rctest.Held)...)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet())
		for range 2 {
			_, err := readToEnd(t, c, nil)
			require.ErrorAs(t, err, new(*rcconsumer.AnomalyError))
		}
	})
}

func TestRecordsToEndFailsWithoutAnACL(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env).Handler = rctest.Always(rctest.ErrorPartition(kerr.TopicAuthorizationFailed))
		_, err := readToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic)), nil)
		require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)
		require.Less(t, env.Elapsed(), time.Second)
	})
}

func TestRecordsToEndNamesWhatIsLeftAtTheDeadline(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 1, "stable")
		env.BeginTxn(rctest.Topic, 1, "slow-writer")
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var last error
		for _, last = range env.Consumer(kgo.ConsumeTopics(rctest.Topic)).RecordsToEnd(ctx) {
			t.Log(last)
		}
		require.ErrorIs(t, last, context.DeadlineExceeded)
		require.ErrorContains(t, last, "topic t partition 1 is at offset 1 of 2, and an open transaction begins at offset 1")
		require.ErrorContains(t, last, "slow-writer")
		require.NotContains(t, last.Error(), "partition 0")
	})
}

func TestRecordsToEndYieldsRecordsBesideAHangingBroker(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 0))
		env.Stub(1)
		env.Update(func() { env.HangListOffsets = map[int32]bool{1: true} })
		var first time.Duration
		_, err := readToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet()), func(*kgo.Record) { first = 1 + env.Elapsed() })
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "ListOffsets to broker 1")
		require.Positive(t, first)
		require.Less(t, first, time.Second)
	})
}

func TestRecordsToEndNoticesATruncationBesideAFinishedPartitionWithoutALeader(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		lead := env.StubLeaders([2]int32{0, 0}, [2]int32{1, 0})
		stub := rctest.StubDefaultLog(env)
		env.Stub(1)
		_, err := readToEnd(t, env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.Quiet()), func(*kgo.Record) {
			env.Sleep(100 * time.Millisecond) // the ends are listed
			lead([2]int32{0, 0}, [2]int32{-1, 0})
			env.UpdateOffsets(func() { stub.HW = stub.LSO })
		})
		require.ErrorContains(t, err, "truncated")
	})
}
