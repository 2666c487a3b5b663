package markertest

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover what the wait for markers saves, and that it takes no risk for that.

func inBothModes(t *testing.T, partitions int32, test func(*testing.T, *rctest.Env, kgo.Opt)) {
	for name, mode := range map[string]kgo.Opt{"default": kgo.ClientID("default"), "RequireMarkers": rctest.RequireMarkers} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) { test(t, env, mode) })
		})
	}
}

// download returns the record bytes of all responses, relative to the size of the logs.
func download(env *rctest.Env, logBytes int) float64 {
	var n int64
	env.Locked(func() { // a long poll may be ending
		for _, f := range env.Fetches {
			n += int64(f.Bytes)
		}
	})
	return float64(n) / float64(logBytes)
}

// tailOverlapping reads a live log of two producers, each of which begins a transaction before the other's ends.
func tailOverlapping(t *testing.T, env *rctest.Env, mode kgo.Opt, interval time.Duration) (log *batchtest.Replica) {
	type ends struct{ lso, hw int64 }
	var steps []ends
	log = new(batchtest.Replica)
	for turn := range int64(20) {
		first := log.End()
		for range 10 {
			log.Write(turn%2, 1, 10_000)
			if turn > 0 {
				log.Write(1-turn%2, 1, 10_000)
			}
		}
		if turn > 0 {
			log.EndTxn(1-turn%2, turn%3 > 0)
		}
		steps = append(steps, ends{first, log.End()})
	}
	log.EndTxn(1, true)
	log.Replicate(func() int { return 0 })
	stub := env.StubReplica(0, log)
	setEnds := func(e ends) {
		env.UpdateOffsets(func() {
			stub.LSO = e.lso
			stub.HW = e.hw
		})
	}
	setEnds(ends{})

	c := env.Consumer(rctest.StartAt(0), mode)
	var got []int64
	for _, step := range append(steps, ends{log.End(), log.End()}) {
		setEnds(step)
		env.Sleep(interval)
		got = append(got, rctest.Offsets(c.PollFetches(nil))...) //nolint:staticcheck // a nil context does not wait
	}
	require.Equal(t, log.Committed(0), got)
	require.Zero(t, c.Stats()[rctest.Topic][0].Anomalies)
	return log
}

func TestTailOfLongTransactionsIsDownloadedOnce(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		log := tailOverlapping(t, env, mode, time.Second)
		require.Less(t, download(env, log.BytesFrom(0)), 1.1)
	})
}

func TestTailOfShortTransactionsNeedsNoLookAhead(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		tailOverlapping(t, env, mode, 100*time.Millisecond)
		require.LessOrEqual(t, lookAheads(env), 1, "only the first wait cannot know that transactions are short")
	})
}

func TestLookAheadFollowsWhenTheLSOStopsMoving(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		stub := env.Stub(0, batchtest.Data(0, 0), rctest.RecordOf(1, 7), rctest.RecordOf(2, 8), batchtest.Commit(3, 7))
		env.Update(func() { stub.LSO = 1 })
		c := env.Consumer(rctest.StartAt(0), mode)
		rctest.Read(t, c, 1)
		env.UpdateOffsets(func() { stub.LSO = 2 })
		require.Equal(t, []int64{1}, rctest.ReadOffsets(t, c, 1))
		require.InDelta(t, 0.2, env.Elapsed().Seconds(), 0.01)
	})
}

// withCopies returns a consumer whose look-ahead has read offsets 1 to 3, of which offset 1 is producer 8's.
func withCopies(t *testing.T, env *rctest.Env, opts ...kgo.Opt) (*rcconsumer.Consumer, *rctest.StubPartition) {
	stub := env.Stub(0, rctest.RecordOf(0, 7), rctest.RecordOf(1, 8).Size(600_000), batchtest.Data(2, 2), batchtest.Commit(3, 7))
	env.Update(func() { stub.LSO = 1 })
	c := env.Consumer(append(opts, rctest.StartAt(0))...)
	require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
	return c, stub
}

func TestCopyFromALookAheadNeedsItsOwnMarker(t *testing.T) {
	for name, rest := range map[string]batchtest.Log{
		"no marker, so the limit ends the wait": {batchtest.Data(4, 7)},
		"a gap before another marker":           {rctest.RecordOf(6, 8), batchtest.Commit(7, 8)},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				c, stub := withCopies(t, env)
				env.Update(func() { stub.Aborted = batchtest.Aborted(8, 1) })
				env.AppendLog(stub, rest...)
				require.Subset(t, []int64{2, 4, 5, 6, 7}, rctest.Offsets(rctest.Poll(c, 2*markerwait.MaxTime)))
				require.Greater(t, rctest.Position(c).Next, int64(2))
			})
		})
	}
}

func TestCopyWaitsForAnLSOAtReadCommitted(t *testing.T) {
	inBothModes(t, 1, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		stub := env.Stub(0, rctest.RecordOf(0, 7), rctest.RecordOf(1, 8), batchtest.Commit(2, 8), batchtest.Commit(3, 7))
		env.Update(func() {
			stub.LSO = 1
			env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if req.IsolationLevel == 0 && len(resp.Topics) > 0 {
					resp.Topics[0].Partitions[0].LastStableOffset = 4
				}
			}
		})
		c := env.Consumer(rctest.StartAt(0), mode)
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		rctest.RequireEmptyPoll(t, c, time.Minute)
	})
}

// The new leader has lost the unstable batches, and has others at their offsets.
func TestNewLeaderVoidsTheCopies(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0))
		c, _ := withCopies(t, env)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1))
		c.ForceMetadataRefresh()
		rctest.RequireEmptyPoll(t, c, time.Minute)
		env.Stub(0, rctest.RecordOf(0, 7), batchtest.Commit(1, 7), rctest.RecordOf(2, 8), batchtest.Abort(3, 8), batchtest.Data(4, 4))
		require.Equal(t, []int64{4}, rctest.Offsets(rctest.Poll(c, time.Minute)))
	})
}

func TestCopiesGiveWayToAWait(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		c, _ := withCopies(t, env, rcconsumer.BufferBytes(4<<20))
		log := longTxn(18, 100_000, batchtest.Commit) // it fits only without the copies
		stub := env.Stub(1, log...)
		env.Update(func() {
			stub.MaxBatches = 1
			env.FetchDelay = 150 * time.Millisecond
		})
		var fetched []int64
		for range 2 {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {1: rctest.Exactly(0)}})
			rctest.Read(t, c, 19)
			fetched = append(fetched, c.Stats()[rctest.Topic][1].FetchedBytes)
			c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {1}})
		}
		require.Greater(t, fetched[0], int64(len(log.Bytes())))
		require.EqualValues(t, len(log.Bytes()), fetched[1])
	})
}

func TestFailingPartitionsKeepNoTurn(t *testing.T) {
	const partitions, failing = 10, 5
	inBothModes(t, partitions, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		blank := func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
			if pf.Offset > 0 {
				return rctest.EmptyPartition(-1, -1)
			}
			return serve(pf.Offset)
		}
		for p := range int32(partitions) {
			stub := env.Stub(p, longTxn(30, 100_000, batchtest.Commit)...)
			if p < failing {
				env.Update(func() { stub.Distort = blank })
			}
		}
		env.Update(func() { env.FetchDelay = 20 * time.Millisecond })
		c := env.Consumer(rctest.FirstPartitions(partitions), mode, rcconsumer.BufferBytes(24<<20))
		rctest.Read(t, c, (partitions-failing)*31)
		require.Less(t, env.Elapsed(), 2*time.Second)
	})
}

// Each response has room for one partition, and partition 0 has more than a few records.
func TestTurnsKeepTheFetchOrder(t *testing.T) {
	const partitions = 9
	inBothModes(t, partitions, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
		plain := env.Stub(0)
		for p := int32(1); p < partitions; p++ {
			env.Stub(p, longTxn(40, 100_000, batchtest.Commit)...)
		}
		env.Update(func() { env.FetchDelay = 50 * time.Millisecond })
		c := env.Consumer(rctest.FirstPartitions(partitions), mode, rcconsumer.BufferBytes(2<<20), kgo.FetchMaxBytes(120_000))
		for first := int64(0); first < 600; first += 150 {
			env.AppendLog(plain, batchtest.Data(first, first+149).Size(1000))
			written := env.Elapsed()
			for n := 0; n < 150; {
				n += len(slices.DeleteFunc(rctest.Poll(c, time.Second).Records(), func(r *kgo.Record) bool { return r.Partition > 0 }))
				require.Less(t, env.Elapsed()-written, time.Second)
			}
		}
	})
}

// Offset 0 is read again, because a gap precedes its marker. That has wasted no range of read-ahead.
func TestSecondReadBeforeABacklogDoesNotPauseReadAhead(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		log := batchtest.Log{rctest.RecordOf(0, 7), batchtest.Data(5, 5).Size(600_000), batchtest.Data(6, 6).Size(600_000), batchtest.Commit(7, 7)}
		for offset := int64(8); offset < 128; offset++ {
			log = append(log, batchtest.Data(offset, offset).Size(250_000))
		}
		env.Stub(0, log...)
		env.Update(func() { env.FetchDelay = 200 * time.Millisecond })
		var runs rctest.AheadRuns
		c := env.Consumer(rctest.StartAt(0), rctest.RequireMarkers, rcconsumer.WithSlog(slog.New(runs.Handler())))
		rctest.Read(t, c, 123)
		c.Close()
		require.Positive(t, runs.Count())
	})
}

func TestListThatAgreesSavesTheSecondReadAcrossAGap(t *testing.T) {
	for _, test := range []struct {
		mode   kgo.Opt
		listed bool
		reads  int
	}{{kgo.ClientID("default"), false, 1}, {kgo.ClientID("default"), true, 2}, {rctest.RequireMarkers, false, 2}} {
		t.Run(fmt.Sprint(test.listed, test.reads), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, rctest.RecordOf(0, 7), batchtest.Data(2, 2), batchtest.Commit(3, 7))
				reads := 0
				env.Update(func() {
					stub.MaxBatches = 1
					env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
						if len(req.Topics) == 0 || req.Topics[0].Partitions[0].FetchOffset > 0 {
							return
						}
						reads++
						if test.listed && reads == 1 {
							resp.Topics[0].Partitions[0].AbortedTransactions = batchtest.Aborted(7, 0)
						}
					}
				})
				rctest.Poll(env.Consumer(rctest.StartAt(0), test.mode), time.Second)
				env.Update(func() { require.Equal(t, test.reads, reads) })
			})
		})
	}
}
