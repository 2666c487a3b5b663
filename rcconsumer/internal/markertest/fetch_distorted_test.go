package markertest

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover responses that a proxy has rebuilt, or that have raced with Kafka's cleaner.

// The programs of TestRandomReplicas get exactly the committed records behind a proxy, and if single responses
// are wrong.
func TestRandomDistortedResponses(t *testing.T) {
	const readsAhead = "ranges are read ahead"
	coverage := testseed.NewCoverage(t, map[string]int{readsAhead: 5})
	for i, seed := range testseed.Series(t, cmp.Or(*replicaCases, kafkatest.ByTier[uint64](15, 50, 500))) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			random, c := rand.New(rand.NewPCG(seed, 3)), coverage.NewCase()
			sc, races, truncates := drawReplicaCase(random), random.IntN(2) == 0, random.IntN(2) == 0
			if random.IntN(3) == 0 { // few of the drawn cases have the backlog and the link for read-ahead
				sc = replicaCase{Program: sc.Program, Brokers: 1, Partitions: pick(random, 1, 2), ReadAhead: true, Reuse: sc.Reuse, Shape: rctest.TCP(20 * time.Millisecond)}
				sc.logs = []*batchtest.Replica{drawReplica(random, 20<<20, 1<<20)}
			}
			if random.IntN(2) == 0 {
				sc.logs[0] = drawCompacted(random, sc.logs[0].BytesFrom(0))
			}
			var runs rctest.AheadRuns
			opts := append(sc.options(), raisedAppends, rctest.SeparateProcessWithFastLogins(), rcconsumer.WithSlog(slog.New(runs.Handler())))
			if random.IntN(4) == 0 {
				opts = append(opts, rctest.RequireMarkers)
			}
			t.Logf("%+v, races: %v", sc, races)

			rctest.WithSerialEnv(t, sc.Brokers, int32(sc.Partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, sc.Shape)
				for p := range sc.Partitions {
					log := sc.logs[p%len(sc.logs)]
					r.add(1, log, random.Int64N(1+log.End()/4))
					var distort rctest.Distortion
					if races {
						distort = rctest.Racing(rctest.NewRandom(random.Uint64()))
					}
					if !races || random.IntN(3) == 0 {
						distort = rctest.Rebuilding(rebuiltBases[random.IntN(len(rebuiltBases))], distort)
					}
					if !truncates {
						distort = rctest.WithoutTruncation(distort)
					}
					env.Update(func() { env.Stubs[int32(p)].Distort = distort })
				}
				step := sc.program(r, random, opts)
				for n := 0; !r.done(); n++ {
					require.Less(t, env.Elapsed(), 30*time.Minute, "stalled at %v", r.stored)
					step(n)
				}
			})
			c.Applies(readsAhead, runs.Count() > 0)
		})
	}
}

var rebuiltBases = []func(fetchOffset, stored int64) int64{rctest.BaseZero, rctest.BaseStored, rctest.BaseTrimmed}

// drawCompacted draws overlapping transactions and plain batches with offset gaps, on a replica with true lists.
func drawCompacted(r *rand.Rand, logBytes int) *batchtest.Replica {
	const producers = 3
	log, batchBytes, length := new(batchtest.Replica), logUniform(r, logBytes/1000, logBytes/30), logUniform(r, 2, 50)
	for log.BytesFrom(0) < logBytes {
		log.Skip(pick[int64](r, 0, 0, 1, 2, 10))
		if r.IntN(200) == 0 {
			log.Skip(1_000_000)
		}
		if r.IntN(length) == 0 {
			log.EndTxn(r.Int64N(producers), r.IntN(2) == 0)
		} else {
			log.Write(r.Int64N(producers+1)-1, 1, batchBytes)
		}
	}
	for producer := range int64(producers) {
		log.EndTxn(producer, true)
	}
	log.Replicate(func() int { return 0 })
	return log
}

// spacedLog returns plain batches that span 100 offsets, and have 10 records. gap offsets precede each.
func spacedLog(batches int, gap int64, batchBytes int) (log batchtest.Log, offsets []int64) {
	for i := range int64(batches) {
		base := gap + i*(100+gap)
		for record := range int64(10) {
			offsets = append(offsets, base+10*record)
		}
		log = append(log, batchtest.Data(base, base+99).Keep(offsets[10*i:]...).Size(batchBytes/10))
	}
	return log, offsets
}

// requireOffsets polls up to the last wanted offset. It keeps no record.
func requireOffsets(t *testing.T, c *rcconsumer.Consumer, want []int64) {
	t.Helper()
	for len(want) > 0 {
		got := rctest.Offsets(rctest.Poll(c, time.Minute))
		require.Equal(t, want[:min(len(want), max(1, len(got)))], got)
		want = want[len(got):]
	}
}

// The ordinary connection alone would take 8.6 s.
func TestCatchUpKeepsItsRateOnCompactedAndRebuiltBatches(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	const logBytes = 60 * rctest.Megabyte
	for name, test := range map[string]struct {
		gap                int64
		truncates, rebuilt bool
		seconds, downloads float64
	}{
		"truncated batches":             {truncates: true, seconds: 2.3, downloads: 1.1},
		"truncated batches, with gaps":  {gap: 50, truncates: true, seconds: 2.6, downloads: 1.35},
		"whole batches":                 {seconds: 2.3, downloads: 1.1},
		"whole batches, confirmed gaps": {gap: 50, seconds: 4.5, downloads: 2},
		"rebuilt batches":               {rebuilt: true, seconds: 2.3, downloads: 1.1},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				const batchBytes = 900_000
				log, want := spacedLog(logBytes/batchBytes, test.gap, batchBytes)
				stub := env.Stub(0, log...)
				env.Update(func() {
					stub.Truncates = test.truncates
					if test.rebuilt {
						stub.Distort = rctest.Rebuilding(rctest.BaseZero, nil)
					}
				})
				b, c := rctest.NewBacklog(env, rctest.TCP(20*time.Millisecond), rctest.SeparateProcessWithFastLogins())
				requireOffsets(t, c, want)
				downloads := float64(b.Fetched()) / logBytes
				t.Logf("%.2f downloads in %v", downloads, env.Elapsed())
				require.Less(t, env.Elapsed().Seconds(), test.seconds)
				require.Less(t, downloads, test.downloads)
			})
		})
	}
}

func TestGapCostsAtMostOneSmallRequest(t *testing.T) {
	const batchBytes, responses = 1000, 10
	for name, test := range map[string]struct {
		gap           int64
		truncates     bool
		opts          []kgo.Opt
		confirmations int
	}{
		"trusted":                  {gap: 2, opts: []kgo.Opt{rctest.TrustList}},
		"one offset":               {gap: 1},
		"after a truncated batch":  {gap: 2, truncates: true, confirmations: 1},
		"with RequireMarkers":      {gap: 2, opts: []kgo.Opt{rctest.RequireMarkers}, confirmations: responses},
		"after a whole batch":      {gap: 2, confirmations: responses},
		"with one slot and a wait": {gap: 2, opts: []kgo.Opt{kgo.MaxConcurrentFetches(1), kgo.FetchMinBytes(10_000), rcconsumer.ReuseRecords()}, confirmations: responses},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				log, want := spacedLog(20*responses, test.gap, batchBytes)
				size := len(log[len(log)-1].Bytes())
				stub := env.Stub(0, log...)
				env.Update(func() { stub.Truncates = test.truncates })
				c := env.Consumer(append(test.opts, rctest.StartAt(0), kgo.FetchMaxPartitionBytes(int32(20*size+100)))...)
				requireOffsets(t, c, want)
				require.Less(t, env.Elapsed(), 100*time.Millisecond, "no backoff")

				large, small, bytes := 0, 0, 0
				for _, f := range env.FetchesSince(0) {
					bytes += f.Bytes
					if f.Bytes > size {
						large++
					} else if f.Bytes > 0 {
						small++
					}
				}
				require.Equal(t, []int{responses, test.confirmations}, []int{large, small})
				require.EqualValues(t, bytes, c.Stats()[rctest.Topic][0].FetchedBytes)
			})
		})
	}
}

// A request has room for one partition, so each confirmation also brings the next partition's records.
func TestConfirmedResponseIsChargedOnce(t *testing.T) {
	const partitions = 4
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		log, want := spacedLog(20, 2, 2000)
		size := len(log) * len(log[len(log)-1].Bytes())
		for p := range int32(partitions) {
			env.Stub(p, log...)
		}
		c := env.Consumer(rctest.FirstPartitions(partitions), kgo.FetchMaxBytes(int32(size*11/10)))
		env.Sleep(10 * time.Second)

		buffered := c.BufferedFetchRecords() * int64(size) / int64(len(want))
		require.GreaterOrEqual(t, buffered, int64(size))
		require.InEpsilon(t, buffered, c.BufferedFetchBytes(), 0.2)

		rctest.Read(t, c, partitions*len(want))
		rctest.RequireEmptyPoll(t, c, time.Second)
		require.Zero(t, c.BufferedFetchBytes())
	})
}

// The response at offset 3 of each case is wrong once.
func TestOneJumpSkipsNothingAndStopsNothing(t *testing.T) {
	log := batchtest.Log{rctest.RecordOf(2, 7), batchtest.Data(5, 5), batchtest.Commit(6, 7), rctest.RecordOf(7, 7).Epoch(2), batchtest.Abort(8, 7).Epoch(3), batchtest.Data(9, 9)}
	for name, test := range map[string]struct {
		lso   int64
		wrong int // counts the responses at that offset
	}{
		"the first response": {lso: 10, wrong: 1},
		"its confirmation":   {lso: 10, wrong: 2},
		"a look-ahead":       {lso: 3, wrong: 1},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub, n := env.Stub(0, log...), 0
				env.Update(func() {
					stub.LSO = test.lso
					stub.MaxBatches = 1
					stub.Aborted = batchtest.Aborted(7, 7)
					stub.Distort = func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
						if pf.Offset == 3 {
							n++
						}
						if pf.Offset == 3 && n == test.wrong {
							return serve(7)
						}
						return serve(pf.Offset)
					}
				})
				c := env.Consumer(rctest.StartAt(2))
				require.Equal(t, []int64{2}, rctest.Offsets(c.PollRecords(t.Context(), 1)))
				env.Update(func() { stub.LSO = 10 })
				require.Equal(t, []int64{5, 9}, rctest.ReadOffsets(t, c, 2))
				require.Zero(t, c.Stats()[rctest.Topic][0].Anomalies)
			})
		})
	}
}

// Source: the Kafka troubleshooting guide of Azure Event Hubs.
func TestThrottledEmptyResponsesProveNoEnd(t *testing.T) {
	for name, test := range map[string]struct {
		log batchtest.Log
		lso int64
		opt kgo.Opt
	}{
		"of a compacted log": {batchtest.Log{batchtest.Data(1, 1)}, 5, kgo.WithHooks()},
		"of a look-ahead":    {batchtest.Log{rctest.RecordOf(0, 7), batchtest.Commit(1, 7)}, 1, rctest.RequireMarkers},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.EnableCompaction()
				stub := env.Stub(0, test.log...)
				env.Update(func() {
					stub.LSO = test.lso
					stub.HW = 5
					env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
						if req.IsolationLevel == 0 || test.lso == stub.HW {
							resp.ThrottleMillis = 100
							resp.Topics[0].Partitions[0].RecordBatches = nil
						}
					}
				})
				c := env.Consumer(rctest.StartAt(0), test.opt)
				rctest.RequireEmptyPoll(t, c, time.Minute)
				require.False(t, rctest.Position(c).CaughtUp())
				reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseNoData)
				require.Contains(t, reason.Text, "throttling")

				env.Update(func() { env.EditFetch = nil })
				rctest.Read(t, c, 1)
				rctest.Eventually(t, "the consumer to catch up", func() bool { return rctest.Position(c).CaughtUp() })
				_, found := rctest.FindReason(c.Health(), rcconsumer.CauseNoData)
				require.False(t, found)
			})
		})
	}
}
