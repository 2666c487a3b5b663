package markertest

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover a partition that is held at a missing marker, and the way past it.

// bothHolds has a log for each kind of hold. The held batch is at offset 2, of producer 1.
var bothHolds = map[rcconsumer.Cause]struct {
	log  batchtest.Log
	opts []kgo.Opt
}{
	rcconsumer.CauseStopped:  {log: rctest.TwoEpochs(batchtest.Commit)},
	rcconsumer.CauseNoMarker: {log: rctest.TwoEpochs(batchtest.Commit)[:2], opts: []kgo.Opt{rctest.RequireMarkers}},
}

func TestHoldIsLoggedWithoutALogger(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for cause, test := range bothHolds {
		rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			var output rctest.WarningLog
			log.SetOutput(lineWriter{&output})
			env.Stub(0, test.log...)
			c := env.Consumer(append(test.opts, rctest.StartAt(0))...) // it never polls
			kafkatest.Wait(t, "the hold", func(context.Context) (string, bool) {
				_, found := rctest.FindReason(c.Health(), cause)
				return "", found
			})
			env.Sleep(200 * time.Millisecond)
			require.Len(t, output.Lines(), 1)
			require.Regexp(t, `partition 0 offset 2: .*producer 1 .*rcc count t/0.*RCCONSUMER_OUTCOMES.*TrustAbortedList`, output.Lines()[0])
			require.NotContains(t, output.Lines()[0], "aborted ")
			require.Equal(t, len(test.opts) > 0, strings.Contains(output.Lines()[0], "RequireMarkers"))
			require.True(t, c.Health().Live && c.Health().Ready)

			env.Sleep(3*time.Minute + time.Second)
			require.Len(t, output.Lines(), 4)
			rctest.Seek(c, test.log.End())
			env.Sleep(3 * time.Minute)
			require.Len(t, output.Lines(), 4)
		})
	}
}

type lineWriter struct{ to *rctest.WarningLog }

func (w lineWriter) Write(line []byte) (int, error) {
	w.to.Logf("%s", line)
	return len(line), nil
}

func TestLoopThatReadsToTheEndNoticesAHold(t *testing.T) {
	for cause, test := range bothHolds {
		t.Run(string(cause), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, test.log...)
				c := env.JoinedConsumer(append(test.opts, rcconsumer.ReturnOnProgress())...)
				var got []int64
				for rctest.Position(c).Hold == nil {
					fetches := c.PollRecords(t.Context(), 1)
					require.False(t, rcconsumer.NeedsAction(fetches.Err()))
					got = append(got, rctest.Offsets(fetches)...)
				}
				require.Equal(t, []int64{0, 1}, got)
				require.Less(t, env.Elapsed(), 10*time.Second)
				require.False(t, rctest.Position(c).CaughtUp())

				var hold *rcconsumer.AnomalyError
				require.ErrorAs(t, c.Metrics().Partitions[0].Hold, &hold)
				require.EqualValues(t, 2, hold.Anomaly.Offset)
				c.Close()
				require.LessOrEqual(t, env.Committed(0), int64(2))
			})
		})
	}
}

func TestHoldFollowsTheRecordsBeforeIt(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.TwoEpochs(batchtest.Commit)...)
		c := env.Consumer(rctest.StartAt(0), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))
		env.Sleep(time.Second)
		require.NoError(t, rctest.Position(c).Hold)
		rctest.Read(t, c, 2)
		require.Error(t, rctest.Position(c).Hold)
		require.True(t, rcconsumer.NeedsAction(rctest.PollError(t, c).Err), "AnomalyFail asks for an exit")

		rctest.Seek(c, 5)
		require.NoError(t, rctest.Position(c).Hold)
	})
}

// The application is so slow that an error and records are ready at each poll.
func TestErrorsAndRecordsGetPollsOfTheirOwn(t *testing.T) {
	const healthy = 6
	for limit, perPartition := range map[int]int{1: 20, 70: 500, 0: 500} { // each poll takes 6 s
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			rctest.WithEnv(t, 1, healthy+3, func(t *testing.T, env *rctest.Env) {
				for p := range int32(healthy) {
					env.Stub(p, batchtest.Data(0, int64(perPartition)-1))
				}
				env.Stub(healthy, rctest.TwoEpochs(batchtest.Commit)...)
				env.Stub(healthy+1, rctest.TwoEpochs(batchtest.Abort)...)
				denied := env.Stub(healthy + 2)
				env.Update(func() { denied.Handler = rctest.Always(rctest.ErrorPartition(kerr.TopicAuthorizationFailed)) })
				c := env.Consumer(rctest.FirstPartitions(healthy + 3))

				records, holds := 0, 0
				for polls := 0; records < healthy*perPartition+4 || holds < 2; polls++ {
					require.Less(t, polls, 2*(healthy*perPartition/cmp.Or(limit, 1000)+20))
					env.Sleep(6 * time.Second)
					fetches := c.PollRecords(t.Context(), limit)
					records += fetches.NumRecords()
					for _, e := range fetches.Errors() {
						require.Zero(t, fetches.NumRecords())
						if !rcconsumer.NeedsAction(e.Err) {
							holds++
						}
					}
				}
			})
		})
	}
}

func TestMalformedOutcomesAreAnErrorOfNew(t *testing.T) {
	t.Setenv(stated.Variable, "t/0@2:1=commit")
	_, err := rcconsumer.New()
	require.ErrorContains(t, err, `RCCONSUMER_OUTCOMES: entry "t/0@2:1=commit"`)
}

// Producer 1 has no marker for offsets 0, 2 and 4. As on Kafka, the list treats them as a part of its next transaction.
func TestStatedOutcomeDecidesOnlyItsTransaction(t *testing.T) {
	kafkatest.Slow(t)
	modes := map[string][]kgo.Opt{"default": nil, "RequireMarkers": {rctest.RequireMarkers}, "TrustAbortedList": {rctest.TrustList}}
	for name, opts := range modes {
		for i := range 2 * 2 * 2 * 2 {
			committed, nextCommitted, start, batches := i&1 == 0, i&2 == 0, int64(i&4/2), i&8/8
			entry := stated.Outcome{Topic: "t", First: 0, Last: 4, ProducerID: 1, Committed: committed}
			t.Run(fmt.Sprint(name, " ", entry, " ", nextCommitted, start, batches), func(t *testing.T) {
				t.Setenv(stated.Variable, entry.String()+",t/1@0-9:2=abort,u/0@0-9:2=abort")
				rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					next, want := batchtest.Commit(7, 1), []int64{0, 1, 2, 3, 4, 6, 8}
					if !nextCommitted {
						next = batchtest.Abort(7, 1)
					}
					stub := env.Stub(0, rctest.RecordOf(0, 1), rctest.RecordOf(1, 2), rctest.RecordOf(2, 1), batchtest.Data(3, 3), rctest.RecordOf(4, 1), batchtest.Commit(5, 2),
						rctest.RecordOf(6, 1).Epoch(1), next.Epoch(2), batchtest.Data(8, 8))
					env.Update(func() {
						stub.MaxBatches = batches
						if !nextCommitted {
							stub.Aborted = batchtest.Aborted(1, 0)
						}
					})
					want = slices.DeleteFunc(want, func(o int64) bool {
						return o < start || (o <= 4 && o%2 == 0 && !committed) || (o == 6 && !nextCommitted)
					})

					var warnings rctest.WarningLog
					c := env.Consumer(append(opts, rctest.StartAt(start), kgo.WithLogger(&warnings), rcconsumer.OnAnomalyDo(rcconsumer.AnomalyFail))...)
					require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
					require.Less(t, env.Elapsed(), time.Second)
					rctest.Seek(c, start)
					require.Equal(t, want, rctest.ReadOffsets(t, c, len(want)))
					rctest.RequireEmptyPoll(t, c, time.Minute)
					require.Equal(t, []string{stated.UsedMessage}, warnings.Lines())
				})
			})
		}
	}
}

// The log is healthy, as after the topic of an entry was recreated. Producer 1 aborts offsets 0 and 1, and commits 3 and 4.
func TestMarkerOverrulesAStatedOutcome(t *testing.T) {
	modes := map[string][]kgo.Opt{"default": nil, "RequireMarkers": {rctest.RequireMarkers}, "TrustAbortedList": {rctest.TrustList}}
	for name, opts := range modes {
		for value, overruled := range map[string]int{"t/0@0-1:1=commit,t/0@3-4:1=abort": 2, "t/0@0-9:1=commit": 1, "t/0@0-1:1=abort": 0} {
			for batches := range 2 {
				if name == "TrustAbortedList" && batches > 0 { // it reaches only the markers of the same response
					continue
				}
				t.Run(fmt.Sprint(name, " ", value, " ", batches), func(t *testing.T) {
					t.Setenv(stated.Variable, value)
					rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
						r := batchtest.Log{rctest.RecordOf(0, 1), rctest.RecordOf(1, 1), batchtest.Abort(2, 1), rctest.RecordOf(3, 1), rctest.RecordOf(4, 1), batchtest.Commit(5, 1), batchtest.Data(6, 6)}
						stub := env.Stub(0, r...)
						env.Update(func() {
							stub.MaxBatches = batches
							stub.Distort = listsOnlyBelow(3, batchtest.Aborted(1, 0))
						})
						var warnings rctest.WarningLog
						c := env.Consumer(append(opts, rctest.StartAt(0), kgo.WithLogger(&warnings))...)
						require.Equal(t, []int64{3, 4, 6}, rctest.ReadOffsets(t, c, 3))
						require.ElementsMatch(t, slices.Repeat([]string{stated.OverruledMessage}, overruled), warnings.Lines())
					})
				})
			}
		}
	}
}

// listsOnlyBelow gives a list to the responses that begin below an offset.
func listsOnlyBelow(end int64, list []kmsg.FetchResponseTopicPartitionAbortedTransaction) rctest.Distortion {
	return func(f rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
		response := serve(f.Offset)
		if f.Offset < end {
			response.AbortedTransactions = list
		}
		return response
	}
}

// A list ends the wait for an abort after 1 MiB. An entry that would return the records must not decide there.
func TestStatedCommitWaitsForADistantAbortMarker(t *testing.T) {
	const batches = 80
	t.Setenv(stated.Variable, "t/0@0-999:1=commit")
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var aborted batchtest.Log
		for offset := range int64(batches) {
			aborted = append(aborted, rctest.RecordOf(offset, 1).Size(100_000))
		}
		stub := env.Stub(0, append(aborted, batchtest.Abort(batches, 1), batchtest.Data(batches+1, batches+1))...)
		env.Update(func() { stub.Aborted = batchtest.Aborted(1, 0) })
		require.Equal(t, []int64{batches + 1}, rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(0), kgo.WithLogger(new(rctest.WarningLog))), 1))
	})
}

func TestMarkerBeyondTheWaitDisprovesAStatedOutcome(t *testing.T) {
	const batches = 40
	t.Setenv(stated.Variable, "t/0@0-0:1=abort")
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		entries := batchtest.Log{rctest.RecordOf(0, 1)}
		for offset := range int64(batches) {
			entries = append(entries, batchtest.Data(offset+1, offset+1).Size(1_000_000))
		}
		env.Stub(0, append(entries, batchtest.Commit(batches+1, 1), batchtest.Data(batches+2, batches+2))...)
		var warnings rctest.WarningLog
		rctest.Read(t, env.Consumer(rctest.StartAt(0), kgo.WithLogger(&warnings)), batches+1)
		env.Sleep(time.Second)
		require.Equal(t, []string{stated.UsedMessage, stated.DisprovedMessage}, warnings.Lines())
	})
}

func TestStatedOutcomeHidesNoOtherMissingMarker(t *testing.T) {
	for name, entry := range map[string]string{
		"the next transaction": "t/0@3-3:1=commit", "another producer": "t/0@2-2:2=commit", "an earlier incident": "t/0@0-1:1=commit",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(stated.Variable, entry)
			rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.TwoEpochs(batchtest.Commit)...)
				c := env.Consumer(rctest.StartAt(2))
				require.ErrorContains(t, rctest.PollError(t, c).Err, "offset 2: held")
			})
		})
	}
}

// With an entry for each transaction that has no marker, RequireMarkers is exact, and so is the default if the other lists are right.
func TestRandomLogsWithStatedOutcomes(t *testing.T) {
	const passes = "an entry decides a transaction"
	coverage := testseed.NewCoverage(t, map[string]int{passes: 10})
	for i, seed := range testseed.Series(t, cmp.Or(*replicaCases, kafkatest.ByTier[uint64](30, 120, 1000))) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			faulty, c := drawFaultyCase(rand.New(rand.NewPCG(seed, 5))), coverage.NewCase()
			faulty.logs = faulty.logs[:1]
			l := faulty.logs[0]
			var entries []string
			for _, txn := range l.txns {
				if txn.fault == removedMarker || txn.fault == unwrittenMarker {
					entries = append(entries, stated.Outcome{Topic: "t", First: txn.first, Last: slices.Max(txn.offsets), ProducerID: txn.producer, Committed: !txn.aborted}.String())
				}
			}
			if !c.Applies(passes, len(entries) > 0) {
				return
			}
			t.Log(l, entries)
			t.Setenv(stated.Variable, strings.Join(entries, ","))

			if !faulty.RefusesLookAheads { // the LSO never moves
				reads, _ := faulty.read(t, rctest.RequireMarkers)
				got := reads[0]
				require.Empty(t, got.Wrong)
				require.True(t, !got.Held || l.has(removedMarker), "only a wrong list before a gap is undecidable")
			}
			reads, _ := faulty.read(t)
			got := reads[0]
			require.False(t, got.Held)
			if !l.has(wrongList, omittedEarly, removedMarker) {
				require.Empty(t, got.Wrong)
			}
		})
	}
}
