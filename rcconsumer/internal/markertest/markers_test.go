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
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// The tests of this file cover the wait for markers, and RequireMarkers. markers_limit_test.go has the default's limits.

// beyondLSO has an LSO of 3, at an open transaction. Only offsets 1 and 2 are visible.
var beyondLSO = batchtest.Log{rctest.RecordOf(0, 7), rctest.RecordOf(1, 8), batchtest.Data(2, 2), rctest.RecordOf(3, 9), batchtest.Abort(4, 7), batchtest.Commit(5, 8)}

func isLookAhead(f rctest.PartitionFetch) bool { return f.Isolation == 0 }

func TestRequireMarkersNeedsReadCommitted(t *testing.T) {
	_, err := rcconsumer.New(rctest.RequireMarkers, rcconsumer.ReadUncommitted())
	require.ErrorContains(t, err, "RequireMarkers")
}

func TestWaitChangesNoRequestWithoutTransactions(t *testing.T) {
	t.Parallel()
	var requests [2][]kmsg.FetchRequest
	for i, opt := range []kgo.Opt{rctest.TrustList, kgo.WithHooks()} {
		rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.Stub(0, rctest.BatchesOf(100, 10, 1000, batchtest.None)...)
			link := env.NewLink()
			link.SetShape(modestLink)
			c := env.Consumer(rctest.StartAt(5), smallPartitions, link.Option(), opt)
			rctest.Read(t, c, 995)
			rctest.RequireEmptyPoll(t, c, 3*time.Second)
			for _, f := range env.FetchesSince(0) {
				req := f.Req
				req.Topics = []kmsg.FetchRequestTopic{{Partitions: req.Topics[0].Partitions}} // without the random ID
				requests[i] = append(requests[i], req)
			}
			requests[i][0].MaxWaitMillis = 0 // the first request is a short poll if the assignment overtook it
		})
	}
	require.Equal(t, requests[0], requests[1])
}

func TestLookAheadTakesOneRoundTripBesideIdlePartitions(t *testing.T) {
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		endFirst, endSecond := env.BeginTxn(rctest.Topic, 0, "aborted"), env.BeginTxn(rctest.Topic, 0, "a", "b")
		env.BeginTxn(rctest.Topic, 0, "open")
		endSecond(true)
		link := env.NewLink()
		link.SetShape(testnet.Shape{RoundTrip: 20 * time.Millisecond})
		c := env.Consumer(rctest.FirstPartitions(rctest.SessionPartitions), link.Option(), kgo.FetchMaxWait(5*time.Second))
		rctest.RequireEmptyPoll(t, c, 17*time.Second)
		before := env.FetchCount()
		endFirst(false)
		writtenAt := env.Elapsed()
		require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
		require.Less(t, env.Elapsed()-writtenAt, 30*time.Millisecond)
		require.EqualValues(t, 3, rctest.Position(c).Next)
		require.True(t, rctest.Position(c).CaughtUp())

		rctest.RequireEmptyPoll(t, c, time.Second)
		fetches := env.FetchesSince(before)
		require.Len(t, fetches, 2)
		lookAhead := &fetches[0].Req
		require.Equal(t, []int32{0, 0, -1, 1}, []int32{int32(lookAhead.IsolationLevel), lookAhead.SessionID, lookAhead.SessionEpoch, int32(rctest.PartitionsIn(lookAhead))})
		require.Positive(t, fetches[1].Req.SessionEpoch, "the session goes on")
	})
}

func TestLookAheadGoesToTheReplicaOfTheBatch(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, rctest.Leader))
		stub := rctest.StubPreferredReplica(env, rctest.Follower, beyondLSO, nil)
		env.Update(func() { stub.LSO = 3 })
		require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack)), 2))
		require.True(t, slices.ContainsFunc(env.FetchesAt(stub, rctest.Follower), isLookAhead))
		require.False(t, slices.ContainsFunc(env.FetchesAt(stub, rctest.Leader), isLookAhead))
	})
}

func TestReplicaRecheckLetsASlowTransactionThrough(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, rctest.Leader))
		const records = 100 // take 10 s
		var log batchtest.Log
		for offset := range int64(records) {
			log = append(log, rctest.RecordOf(offset, 7))
		}
		stub := rctest.StubPreferredReplica(env, rctest.Follower, append(log, batchtest.Commit(records, 7)), nil)
		env.Update(func() { stub.MaxBatches = 1 })
		link := env.NewLink()
		link.SetShape(testnet.Shape{RoundTrip: 100 * time.Millisecond})
		c := env.Consumer(rctest.StartAt(0), rctest.RequireMarkers, link.Option(), kgo.Rack(rctest.Rack), kgo.RecheckPreferredReplicaInterval(7*time.Second))
		require.Len(t, rctest.ReadOffsets(t, c, records), records)
		rctest.RequireEmptyPoll(t, c, time.Second)
		require.Len(t, env.FetchesAt(stub, rctest.Leader), 2, "the recheck follows the marker")
	})
}

func TestFetchByNameMixesNoMarkersOfARecreatedTopic(t *testing.T) {
	committed := batchtest.Log{rctest.RecordOf(0, 7), batchtest.Commit(1, 7), batchtest.Data(2, 2)}
	aborted := batchtest.Log{rctest.RecordOf(0, 7), batchtest.Abort(1, 7), batchtest.Data(2, 2)}
	byName := []kgo.Opt{rctest.StartAt(0), kgo.MaxVersions(kversion.V2_8_0())}
	t.Run("an old marker and a new batch", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			stub := env.Stub(0, committed...)
			c := env.Consumer(byName...)
			env.Sleep(time.Second)
			env.Update(func() {
				stub.Log = aborted
				stub.Aborted = batchtest.Aborted(7, 0)
			})
			testhook.Evict(c, rctest.Topic, 0)
			require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
		})
	})
	t.Run("an old batch and a new marker", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			stub := env.Stub(0, batchtest.Empty(0, 0).Txn(7), committed[1], committed[2])
			env.Update(func() {
				stub.Handler = func(f rctest.PartitionFetch) (p *kmsg.FetchResponseTopicPartition) {
					if f.Nth == 0 {
						p = aborted.Partition(batchtest.Aborted(7, 0))
						p.RecordBatches = aborted[0].Bytes()
					}
					return p
				}
			})
			require.Equal(t, []int64{2}, rctest.ReadOffsets(t, env.Consumer(byName...), 1))
		})
	})
	t.Run("a marker still overrules a wrong list", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			stub := env.Stub(0, aborted...)
			env.Update(func() { stub.MaxBatches = 1 })
			c := env.Consumer(byName...)
			require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
			require.EqualValues(t, 1, c.Metrics().Anomalies[rcconsumer.AnomalyKindMissing])
		})
	})
}

func TestRedirectWithRecordsSkipsNoWaitingBatch(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, rctest.Leader))
		stub := env.Stub(0, rctest.RecordOf(0, 7), batchtest.Commit(1, 7), batchtest.Data(2, 2))
		env.Update(func() {
			stub.MaxBatches = 1
			stub.Handler = func(f rctest.PartitionFetch) (p *kmsg.FetchResponseTopicPartition) {
				if f.Nth == 1 {
					p = stub.Log[1:].Partition(nil)
					p.PreferredReadReplica = rctest.Follower
				}
				return p
			}
		})
		require.Equal(t, []int64{0, 2}, rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack)), 2))
	})
}

func TestFailingLookAheadResetsNothingAndHoldsUpNoOther(t *testing.T) {
	for _, response := range []*kmsg.FetchResponseTopicPartition{
		rctest.ErrorPartition(kerr.OffsetOutOfRange), rctest.ErrorPartition(kerr.KafkaStorageError), rctest.EmptyPartition(3, 6),
	} {
		t.Run(fmt.Sprint("error code ", response.ErrorCode), func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				stub, other := env.Stub(0, beyondLSO...), env.Stub(1)
				env.Update(func() {
					stub.LSO = 3
					stub.Handler = func(f rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
						if isLookAhead(f) {
							return rctest.Always(response)(f)
						}
						return nil
					}
				})
				var resets rctest.ResetHook
				c := env.Consumer(rctest.FirstPartitions(2), rctest.RequireMarkers, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rcconsumer.WithHooks(&resets))
				for offset := range int64(10) {
					rctest.RequireEmptyPoll(t, c, 1234*time.Millisecond)
					env.AppendLog(other, batchtest.Data(offset, offset))
					require.Equal(t, []int64{offset}, rctest.Offsets(rctest.Poll(c, 10*time.Millisecond)))
				}
				require.Less(t, env.FetchCount(), 100)
				require.NotEmpty(t, c.Health().Reasons)

				env.Update(func() { stub.Handler = nil })
				require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
				require.Empty(t, resets.All())
			})
		})
	}
}

func TestLookAheadThatFailsAsAWholeBacksOff(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.RecordOf(0, 7), rctest.RecordOf(1, 8).Size(1<<20), batchtest.Commit(2, 7))
		env.Update(func() { stub.LSO = 1 })
		env.Stub(1, rctest.BatchesOf(100, 1, 60_000, batchtest.None)...)
		c := env.Consumer(rctest.FirstPartitions(2), rctest.RequireMarkers, smallPartitions, kgo.FetchMaxBytes(256<<10), kgo.BrokerMaxReadBytes(512<<10))
		rctest.ReadIgnoringErrors(t, c, 100)
		require.Less(t, env.Elapsed(), 3*time.Second)
		require.NotEmpty(t, c.Health().Reasons)
	})
}

func TestLSOAboveAnOpenTransactionWaitsForItsEnd(t *testing.T) {
	open := batchtest.Log{batchtest.Data(0, 0), rctest.RecordOf(1, 7), batchtest.Data(2, 2)}
	for name, test := range map[string]struct {
		then batchtest.Log
		want []int64
	}{
		"commit":     {append(open[:3:3], batchtest.Commit(3, 7)), []int64{1, 2}},
		"abort":      {append(open[:3:3], batchtest.Abort(3, 7)), []int64{2}},
		"compaction": {batchtest.Log{open[0], batchtest.Empty(1, 1).Txn(7), open[2]}, []int64{2}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, open...)
				c := env.JoinedConsumer(rctest.RequireMarkers)
				require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
				rctest.RequireEmptyPoll(t, c, time.Minute)
				require.Less(t, env.FetchCount(), 3*60)
				require.EqualValues(t, 1, env.Committed(0))
				require.False(t, rctest.Position(c).CaughtUp())
				reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseNoMarker)
				require.Contains(t, reason.Text, "offset 1, producer 7; RequireMarkers needs a broker that keeps markers")
				require.Greater(t, reason.Age, 59*time.Second)

				env.ReplaceLog(stub, 0, test.then)
				require.Equal(t, test.want, rctest.ReadOffsets(t, c, len(test.want)))
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}

func TestLostMarkerStopsThePartition(t *testing.T) {
	for name, test := range map[string]struct {
		next    batchtest.Log // after the record at offset 1, and a gap
		aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
	}{
		"data of a later epoch":     {next: batchtest.Log{batchtest.Empty(3, 3).Txn(7).Epoch(1), batchtest.Abort(4, 7).Epoch(2)}, aborted: batchtest.Aborted(7, 1)},
		"a commit two epochs later": {next: batchtest.Log{batchtest.Commit(4, 7).Epoch(2)}},
		"an emptied marker":         {next: batchtest.Log{batchtest.EmptyControl(2, 7)}},
		"a listed commit":           {next: batchtest.Log{batchtest.Commit(4, 7)}, aborted: batchtest.Aborted(7, 1)},
		"an unlisted abort":         {next: batchtest.Log{batchtest.Abort(4, 7)}},
	} {
		for _, batches := range []int{0, 1} {
			t.Run(fmt.Sprint(name, ", limit ", batches), func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					stub := env.Stub(0, slices.Concat(batchtest.Log{batchtest.Data(0, 0), rctest.RecordOf(1, 7)}, test.next, batchtest.Log{batchtest.Data(5, 5)})...)
					env.Update(func() {
						stub.Aborted = test.aborted
						stub.MaxBatches = batches
					})
					c := env.Consumer(rctest.StartAt(1), rctest.RequireMarkers)
					var stop *rcconsumer.AnomalyError
					require.ErrorAs(t, rctest.PollError(t, c).Err, &stop)
					require.Regexp(t, `offset 1: held .*producer 7 .*first run "rcc check audit t --replicas".*keeps markers.*rcc count t/0.*RCCONSUMER_OUTCOMES`, stop.Error())
					rctest.RequireEmptyPoll(t, c, time.Minute)
					require.EqualValues(t, 1, rctest.Position(c).Next)
					require.EqualValues(t, 1, c.Metrics().Anomalies[rcconsumer.AnomalyKindUndecidable])

					rctest.Seek(c, 2)
					require.Equal(t, []int64{5}, rctest.ReadOffsets(t, c, 1))
				})
			})
		}
	}
}

func TestCorruptBatchBeforeAMarkerInvitesNoSkip(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.RecordOf(0, 7), batchtest.Data(1, 1).Flip(-1), batchtest.Commit(2, 7))
		c := env.Consumer(rctest.StartAt(0), rctest.RequireMarkers)
		for range 2 {
			var failure *rcconsumer.BatchError
			require.ErrorAs(t, rctest.PollError(t, c).Err, &failure)
			require.ErrorIs(t, failure, batchdecode.ErrCorrupt)
			require.Equal(t, []int64{1, -1, 0}, []int64{failure.BaseOffset, failure.LastOffset, rctest.Position(c).Next})
		}
		env.Update(func() { stub.Log[1] = batchtest.Data(1, 1) })
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))
	})
}

// overlapping returns a log of four producers, whose transactions begin at different times. Every third aborts.
func overlapping(txnBytes, logBytes int) *batchtest.Replica {
	log, batches := new(batchtest.Replica), txnBytes/16_400
	for i, ended := 0, 0; log.BytesFrom(0) < logBytes; i++ {
		log.Write(int64(i%4), 1, 16_300)
		if (i/4+i%4*batches/4+1)%batches == 0 {
			log.EndTxn(int64(i%4), ended%3 > 0)
			ended++
		}
	}
	for producer := range int64(4) {
		log.EndTxn(producer, true)
	}
	log.Replicate(func() int { return 0 })
	return log
}

func TestTransactionsBeyondTheBufferAreDownloadedTwice(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves gigabytes")
	small := []kgo.Opt{rcconsumer.BufferBytes(400 << 10)}
	large, medium := overlapping(4<<20, 40<<20), overlapping(512<<10, 20<<20)
	for name, test := range map[string]struct {
		log        *batchtest.Replica
		partitions int
		program    string
		opts       []kgo.Opt
		downloads  float64
	}{
		"with room":             {large, 2, "poll", nil, 1.1},
		"many partitions":       {large, 24, "poll", nil, 2.2},
		"kafka-go's limits":     {large, 6, "poll", kafkaGo, 2.2},
		"a few responses long":  {medium, 12, "poll", []kgo.Opt{rcconsumer.BufferBytes(4 << 20)}, 2.7},
		"a tenth of one":        {large, 6, "poll", small, 2.2},
		"pauses":                {large, 6, "pause", small, 2.2},
		"seek before each poll": {large, 6, "seek before each poll", small, 2.2},
	} {
		t.Run(name, func(t *testing.T) {
			if test.partitions > 12 {
				kafkatest.SkipIfSampling(t, "moves two gigabytes")
			}
			rctest.WithEnv(t, 1, int32(test.partitions+1), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 5 * time.Millisecond, Window: 1 << 20})
				r.add(test.partitions, test.log, 0)
				live := r.addLive()
				sc := replicaCase{Program: test.program, Partitions: test.partitions}
				step := sc.program(r, rctest.NewRandom(1), test.opts)
				for n := 0; !r.done(); n++ {
					require.Less(t, env.Elapsed(), 10*time.Minute, "stalled at %v", r.stored)
					step(n)
					live.check()
				}
				t.Logf("%.2f downloads in %v; a live record has waited %v", r.downloads(), env.Elapsed(), live.longestWait())
				require.Less(t, r.downloads(), test.downloads)
				require.Less(t, live.longestWait(), time.Second)
			})
		})
	}
}
