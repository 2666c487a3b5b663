package markertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover the timing and the sizes of requests while batches wait for markers.

// plainLog returns records of 20 kB. With inTxn, a transaction of one record spans all but the last 2 MB.
func plainLog(megabytes int, inTxn bool) *batchtest.Replica {
	log := new(batchtest.Replica)
	if inTxn {
		log.Write(7, 1, 20_000)
	}
	for i := range megabytes * 50 {
		if inTxn && i == (megabytes-2)*50 {
			log.EndTxn(7, true)
		}
		log.Write(batchtest.NoTxn, 1, 20_000)
	}
	log.Replicate(func() int { return 0 })
	return log
}

// The program handles 2 MB a second.
func TestDistantMarkerWaitsForNoOtherBacklog(t *testing.T) {
	const backlogs = 3
	// Under PrefetchBytes, the last marker can wait until polls have taken the copies that earlier ones have
	// released. Those fit the 48 MiB that the process has for them, which takes 25 s, and a few more beside the backlogs.
	const afterCopies = 31 * time.Second
	// Two of four partitions wait for a turn until the program has proved slow, and then skim. Without room for a copy,
	// one is fetched again after the third poll, and returned by the fourth. Each of those polls takes 3 s to handle.
	const afterSkims = 8 * time.Second
	distant, backlog := plainLog(42, true), plainLog(15, false)
	for name, test := range map[string]struct {
		waiting   int
		lso       int64 // of the first partition, unless it is 0
		pollLimit int
		opts      []kgo.Opt
		first     time.Duration // until each waiting partition has returned a record
	}{
		"one partition":          {waiting: 1, first: 2 * time.Second},
		"small polls":            {waiting: 1, pollLimit: 5, first: time.Second},
		"several partitions":     {waiting: 4, first: afterSkims},
		"beyond the LSO":         {waiting: 1, lso: 500, first: 2 * time.Second},
		"PrefetchBytes":          {waiting: 1, pollLimit: 5, opts: kafkaGo, first: 2 * time.Second},
		"PrefetchBytes, several": {waiting: 4, pollLimit: 5, opts: kafkaGo, first: afterCopies},
		"PrefetchBytes, the LSO": {waiting: 4, lso: 500, pollLimit: 5, opts: kafkaGo, first: afterCopies},
		"a used-up budget":       {waiting: 1, pollLimit: 5, opts: []kgo.Opt{rcconsumer.BufferBytes(4 << 20)}, first: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "one partition" {
				kafkatest.SkipIfShort(t, "moves up to 200 MB")
			}
			rctest.WithEnv(t, 1, int32(test.waiting+backlogs+1), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
				r.add(test.waiting, distant, 0)
				if test.lso > 0 {
					env.Update(func() { env.Stubs[0].LSO = test.lso })
				}
				r.add(backlogs, backlog, 0)
				live := r.addLive()
				c := r.consumer(append([]kgo.Opt{rctest.RequireMarkers}, test.opts...)...)
				for env.Elapsed() < test.first+3*time.Second {
					records := r.poll(c, time.Second, test.pollLimit)
					live.check()
					env.Sleep(time.Duration(len(records)) * 10 * time.Millisecond)
					for p := range int32(test.waiting) {
						require.True(t, r.stored[p] > 0 || env.Elapsed() < test.first, "partition %d starves", p)
					}
				}
				limit := time.Second
				if test.pollLimit == 0 { // the record must be in the next poll, but each has 1 MiB of every backlog
					limit = time.Duration(test.waiting+backlogs) * 550 * time.Millisecond
				}
				require.Less(t, live.longestWait(), limit)
			})
		})
	}
}

// The program handles 10 MB a second. The batches of a wait are freed together, so waits that filled the buffer would
// leave all other partitions without records until it had handled them.
func TestSlowProgramGetsEachBacklogBesideReleasedWaits(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves up to 400 MB")
	const backlogs = 3
	backlog := plainLog(42, false)
	for _, test := range []struct {
		waiting, megabytes int
		longestPause       time.Duration // a poll takes longer with more partitions
	}{{4, 42, 3 * time.Second}, {8, 22, 4 * time.Second}, {16, 12, 8 * time.Second}} {
		t.Run(fmt.Sprintf("%d waits of %d MB", test.waiting, test.megabytes-2), func(t *testing.T) {
			rctest.WithEnv(t, 1, int32(test.waiting+backlogs), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
				r.add(test.waiting, plainLog(test.megabytes, true), 0)
				r.add(backlogs, backlog, 0)
				c := r.consumer(rctest.RequireMarkers)
				servedAt := make(map[int32]time.Duration)
				for !r.done() {
					records := r.poll(c, time.Second, 0)
					env.Sleep(time.Duration(len(records)) * 2 * time.Millisecond)
					for _, record := range records {
						servedAt[record.Partition] = env.Elapsed()
					}
					for p, log := range r.logs {
						ended := len(log.Committed(r.stored[p])) == 0
						require.True(t, ended || env.Elapsed()-servedAt[p] < test.longestPause, "partition %d starves", p)
					}
				}
			})
		})
	}
}

// No poll frees the released batches of a paused partition, so they must not keep the room of the other waits.
func TestPausedPartitionsLeaveTheRoomToOtherWaits(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 200 MB")
	const paused, others = 3, 4
	log := plainLog(26, true)
	rctest.WithEnv(t, 1, paused+others, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 100e6})
		r.add(paused+others, log, 0)
		c := env.Consumer(r.link.Option())
		add := func(p int32) {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {p: rctest.Exactly(0)}})
		}
		for p := range int32(paused) {
			add(p)
			require.Len(t, r.poll(c, time.Minute, 1), 1)
			c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {p}})
			delete(r.logs, p)
		}

		before := r.downloaded()
		for p := range int32(others) {
			add(paused + p)
		}
		r.finish(c)
		require.Less(t, float64(r.downloaded()-before)/float64(others*log.BytesFrom(0)), 1.1)
	})
}

func TestSlowProgramWithPrefetchBytesDownloadsNoBatchThreeTimes(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 300 MB")
	log, backlog := overlapping(1<<20, 20<<20), plainLog(50, false)
	rctest.WithEnv(t, 1, 7, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
		r.add(4, log, 0)
		r.add(3, backlog, 0)
		c := r.consumer(kafkaGo...)
		for !r.done() {
			require.Less(t, env.Elapsed(), 10*time.Minute, "stalled at %v", r.stored)
			env.Sleep(time.Duration(len(r.poll(c, time.Second, 0))) * 10 * time.Millisecond)
		}
		require.Less(t, float64(r.downloaded()-3*backlog.BytesFrom(0))/float64(4*log.BytesFrom(0)), 2.2)
	})
}

func TestSlowProgramWithPrefetchBytesDownloadsOrdinaryTransactionsOnce(t *testing.T) {
	log := overlapping(512<<10, 6<<20)
	rctest.WithEnv(t, 1, 4, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
		r.add(4, log, 0)
		c := r.consumer(kafkaGo...)
		for !r.done() {
			require.Less(t, env.Elapsed(), time.Minute, "stalled at %v", r.stored)
			env.Sleep(time.Duration(len(r.poll(c, time.Second, 16))) * 10 * time.Millisecond)
		}
		require.Less(t, r.downloads(), 1.15)
	})
}

// The program handles 4 MB a second.
func TestSlowProgramWithPrefetchBytesDownloadsLargeTransactionsOnceBesideABacklog(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 100 MB")
	log, backlog := overlapping(2<<20, 40<<20), plainLog(50, false)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
		r.add(1, log, 0)
		r.add(1, backlog, 0)
		c := r.consumer(kafkaGo...)
		for !r.done() {
			require.Less(t, env.Elapsed(), time.Minute, "stalled at %v", r.stored)
			env.Sleep(time.Duration(len(r.poll(c, time.Second, 16))) * 5 * time.Millisecond)
		}
		downloads := float64(c.Stats()[rctest.Topic][0].FetchedBytes) / float64(log.BytesFrom(0))
		t.Logf("%.2f downloads", downloads)
		require.Less(t, downloads, 1.1)
	})
}

func TestDistantMarkersTakeNoFetchSlotFromLivePartitions(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 200 MB")
	distant, backlog := plainLog(42, true), plainLog(15, false)
	rctest.WithEnv(t, 1, 8, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
		r.add(4, distant, 0)
		r.add(3, backlog, 0)
		live := r.addLive()
		c := r.consumer(kgo.MaxConcurrentFetches(3))
		for env.Elapsed() < 30*time.Second {
			records := r.poll(c, time.Second, 0)
			live.check()
			env.Sleep(time.Duration(len(records)) * 10 * time.Millisecond)
		}
		require.Less(t, live.longestWait(), 4*time.Second, "a poll has at most 1 MiB of each backlog")
	})
}

func TestRequestsForSeenBatchesAllowTheirMinimum(t *testing.T) {
	log := overlapping(3<<20, 16<<20)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
		r.add(1, log, 0)
		r.finish(r.consumer(rcconsumer.BufferBytes(4<<20), kgo.FetchMinBytes(1e6), kgo.FetchMaxWait(2*time.Second)))
		for _, f := range env.FetchesSince(0) {
			require.LessOrEqual(t, f.Req.MinBytes, min(f.Req.MaxBytes, f.Req.Topics[0].Partitions[0].PartitionMaxBytes))
		}
		require.Less(t, r.downloads(), 2.2)
	})
}

// After the look-ahead, the partition waits at the LSO, with a copy of the batches beyond it.
func TestLongPollAtSeenBatchesKeepsAndAllowsItsMinimum(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.RecordOf(0, 7), rctest.RecordOf(1, 8), batchtest.Commit(3, 7))
		env.Update(func() { stub.LSO = 1 })
		c := env.Consumer(rctest.StartAt(0), rctest.RequireMarkers, kgo.FetchMinBytes(1e6))
		rctest.Read(t, c, 1)
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		req := env.FetchesSince(env.FetchCount() - 1)[0].Req
		require.Equal(t, []int32{1e6, 1e6}, []int32{req.MinBytes, req.Topics[0].Partitions[0].PartitionMaxBytes})
	})
}

// Each of 16 overlapping transactions spans 40,000 small ones, whose outcomes do not fit the memory.
func TestLongTransactionsOverManySmallOnesAreDownloadedTwice(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 1.5 GB")
	const long, span = 16, 40_000
	for name, test := range map[string]struct {
		valueBytes, partitions int
		buffer                 int64
		downloads              float64 // a response that ends beyond the room has its end downloaded a third time
	}{
		"the default buffer": {2000, 1, 128 << 20, 2.2},
		"a small buffer":     {100, 1, 4 << 20, 2.7},
		"several partitions": {100, 4, 4 << 20, 2.7},
	} {
		t.Run(name, func(t *testing.T) {
			if test.partitions > 1 {
				kafkatest.SkipIfSampling(t, "repeats the case with a small buffer")
			}
			log := new(batchtest.Replica)
			for i := range int64(3 * long) {
				if i >= long {
					log.EndTxn(i%long, i%3 > 0)
				}
				if i < 2*long {
					log.Write(i%long, 1, test.valueBytes)
				}
				for range span / long {
					log.WriteTxn(long, true, 1, 1, test.valueBytes)
				}
			}
			log.Replicate(func() int { return 0 })
			rctest.WithEnv(t, 1, int32(test.partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond})
				r.add(test.partitions, log, 0)
				for i, opt := range []kgo.Opt{kgo.WithHooks(), rctest.RequireMarkers} {
					before := r.downloads()
					for p := range r.stored {
						r.stored[p] = 0
					}
					r.finish(r.consumer(opt, rcconsumer.BufferBytes(test.buffer)))
					require.Less(t, r.downloads()-before, test.downloads, "option %d", i)
				}
			})
		})
	}
}
