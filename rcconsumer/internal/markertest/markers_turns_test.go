package markertest

import (
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover waits for markers that do not fit the room together.

var (
	nearLink = testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000_000}
	// aTenth scales the default buffer and responses.
	aTenth = []kgo.Opt{rcconsumer.BufferBytes(13 << 20), kgo.FetchMaxPartitionBytes(100_000), kgo.FetchMaxBytes(5 << 20)}
)

// staggered returns a log of producers that take turns with batches, and commit at different times.
func staggered(producers, batchBytes, txnBatches, batches int) *batchtest.Replica {
	return staggeredWithOutcome(true, producers, batchBytes, txnBatches, batches)
}

func staggeredWithOutcome(commit bool, producers, batchBytes, txnBatches, batches int) *batchtest.Replica {
	log := new(batchtest.Replica)
	for i := range batches {
		n := i % producers
		log.Write(int64(n), 1, batchBytes)
		if (i/producers+n*txnBatches/producers+1)%txnBatches == 0 || i >= batches-producers {
			log.EndTxn(int64(n), commit)
		}
	}
	log.Replicate(func() int { return 0 })
	return log
}

func TestWaitsTakeTurnsAtTheRoom(t *testing.T) {
	kafkatest.Slow(t)
	for name, test := range map[string]struct {
		log        *batchtest.Replica
		partitions int32
		downloads  float64
	}{
		"long transactions":        {staggered(1, 5000, 400, 800), 16, 1.2},
		"overlapping transactions": {staggered(3, 5000, 20, 120), 100, 1.3},
		"long overlapping ones":    {staggered(8, 5000, 50, 2400), 6, 1.3},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, test.partitions, func(t *testing.T, env *rctest.Env, mode kgo.Opt) {
				r := newReplicaRead(t, env, nearLink)
				r.add(int(test.partitions), test.log, 0)
				r.finish(r.consumer(append(slices.Clone(aTenth), mode)...))
				require.Less(t, r.downloads(), test.downloads)
				require.Less(t, env.Elapsed(), time.Second)
			})
		})
	}
}

// Each partition always has 2 MB of waiting batches, and only one fits.
func TestTurnEndsBeforeTheBacklog(t *testing.T) {
	const partitions = 2
	log := staggered(8, 5000, 50, 4000)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, nearLink)
		r.add(partitions, log, 0)
		c := r.consumer(append(slices.Clone(aTenth), rcconsumer.BufferBytes(6<<20))...)
		for p := range int32(partitions) {
			for r.stored[p] == 0 {
				r.poll(c, time.Second, 0)
			}
		}
		for p, offset := range r.stored {
			require.Less(t, offset, log.End()*3/4, "partition %d", p)
		}
	})
}

// Only a few partitions have a turn at once, so their responses must be larger than usual. With the ordinary size, this
// backlog takes 50 requests instead of 27.
func TestFewTurnsNeedNoMoreRoundTrips(t *testing.T) {
	log := staggered(1, 100_000, 60, 60)
	rctest.WithEnv(t, 1, 16, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 20 * time.Millisecond})
		r.add(16, log, 0)
		r.finish(r.consumer(rcconsumer.ReadAheadConnections(0), rcconsumer.BufferBytes(32<<20)))
		require.Less(t, env.FetchCount(), 40)
		require.Less(t, r.downloads(), 1.3)
	})
}

// The turns take longer than markerwait.MaxTime. No list has the aborted transactions.
func TestWaitForATurnDoesNotCount(t *testing.T) {
	const partitions = 40
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		log := longTxn(20, 10_000, batchtest.Abort)
		for p := range int32(partitions) {
			env.Stub(p, log...)
		}
		env.Update(func() { env.FetchDelay = 300 * time.Millisecond })
		c := env.Consumer(rctest.FirstPartitions(partitions), rcconsumer.BufferBytes(4<<20), kgo.FetchMaxPartitionBytes(50_000), rcconsumer.ReplicaFetchBytes(50_000))
		require.Equal(t, slices.Repeat([]int64{21}, partitions), rctest.ReadOffsets(t, c, partitions))
		require.Greater(t, env.Elapsed(), markerwait.MaxTime)
	})
}

// The queue takes 6 s. The live partition's transaction needs four responses.
func TestLivePartitionWaitsForNoTurn(t *testing.T) {
	const partitions = 32
	rctest.WithEnv(t, 1, partitions+1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 10_000_000})
		r.add(partitions, staggered(1, 5000, 400, 400), 0)
		live := r.addLive()
		c := r.consumer(aTenth...)
		r.poll(c, time.Minute, 0)

		written := env.Elapsed()
		env.AppendLog(live.stub, longTxn(40, 10_000, batchtest.Commit)...)
		for r.stored[live.partition] == 0 {
			r.poll(c, time.Second, 0)
		}
		require.Less(t, env.Elapsed()-written, 500*time.Millisecond)
	})
}

// The first broker's partitions are first in the queue.
func TestHangingBrokerKeepsNoTurn(t *testing.T) {
	const partitions = 12
	log := staggered(1, 5000, 800, 1600)
	rctest.WithEnv(t, 2, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 100_000_000})
		r.add(partitions, log, 0)
		c := r.consumer(aTenth...)
		r.poll(c, time.Minute, 0)
		env.Update(func() { env.HangFetch[0] = true })
		for p := int32(1); p < partitions; p += 2 {
			for r.stored[p] < log.End()-1 {
				r.poll(c, 100*time.Millisecond, 0)
				require.Less(t, env.Elapsed(), 4*time.Second)
			}
		}
	})
}

// The first broker takes 200 ms for each response, and the second 1 ms. The room has space for about one wait. If the
// second broker's partitions had to queue behind those of the first, their 32 MB would take a minute instead of 2.4 s.
func TestSlowBrokerHoldsUpNoOthersWaits(t *testing.T) {
	const partitions = 8
	log := staggered(1, 10_000, 200, 800)
	rctest.WithEnv(t, 2, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 20_000_000})
		r.add(partitions, log, 0)
		r.link.SetDelay(func(req testnet.Request) time.Duration {
			if req.Address == env.ListenAddrs()[0] {
				return 200 * time.Millisecond
			}
			return 0
		})
		c := r.consumer(append(slices.Clone(aTenth), rcconsumer.BufferBytes(6<<20))...)
		for p := int32(1); p < partitions; p += 2 {
			for r.stored[p] < log.End()-1 {
				r.poll(c, 100*time.Millisecond, 0)
			}
		}
		require.Less(t, env.Elapsed(), 4*time.Second)
	})
}

// The live partition keeps the application from starving. Still, once no wait has ended for seconds, the first one must
// get its broker's connection alone. Otherwise the backlogs advance nearly in step, and the first record takes 14 s.
func TestLiveRecordsDelayNoFirstMarker(t *testing.T) {
	const partitions = 6
	rctest.WithEnv(t, 1, partitions+1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 4_000_000})
		r.add(partitions, staggered(1, 50_000, 240, 240), 0)
		live := r.addLive()
		c := r.consumer()
		for !slices.ContainsFunc(r.poll(c, time.Second, 0), func(r *kgo.Record) bool { return r.Partition < partitions }) {
			live.check()
		}
		require.Less(t, env.Elapsed(), 12*time.Second)
	})
}

// The loop pauses each partition while it handles its records.
func TestPausedPartitionKeepsItsWaitingBatches(t *testing.T) {
	kafkatest.Slow(t)
	const partitions = 8
	log := staggered(8, 5000, 50, 1200)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, nearLink)
		r.add(partitions, log, 0)
		r.finishPausing(r.consumer(aTenth...), 25*time.Millisecond, 0)
		require.Less(t, r.downloads(), 2.3) // the order of the partitions is random, and gives 1.8 to 2.05
	})
}

// The program handles each partition on a goroutine of its own, at 100 kB a second.
func TestTurnsDoNotSlowAProgramThatIsTheBottleneck(t *testing.T) {
	kafkatest.Slow(t)
	const partitions = 16
	log := staggered(1, 5000, 400, 800)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, nearLink)
		r.add(partitions, log, 0)
		c := r.consumer(aTenth...)
		for !r.done() {
			counts := make([]int, partitions)
			for _, record := range r.poll(c, time.Second, 0) {
				counts[record.Partition]++
			}
			env.Sleep(time.Duration(slices.Max(counts)) * 50 * time.Millisecond)
		}
		require.Less(t, env.Elapsed(), 100*time.Second, "each partition takes 40 s")
	})
}

// Each reader has one partition. Only two of their transactions fit the room of the process.
func TestReadersOfAProcessShareTheRoom(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 500 MB")
	const readers = 12
	log := staggered(1, 50_000, 400, 400)
	for name, test := range map[string]struct {
		unpolled  int32
		shape     testnet.Shape
		downloads float64
		within    time.Duration
	}{
		"all are polled":    {0, nearLink, 2.1, time.Second},
		"one is not polled": {1, nearLink, 2.1, time.Second},
		"many are not":      {4, nearLink, 2.1, time.Second},
		"a distant broker":  {0, testnet.Shape{RoundTrip: 20 * time.Millisecond}, 2.1, 1500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, readers, func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, test.shape)
				r.add(readers, log, 0)
				var polling sync.WaitGroup
				for p := range int32(readers) {
					c := r.reader(p)
					if p < test.unpolled {
						env.Sleep(50 * time.Millisecond) // it is first
						continue
					}
					polling.Go(func() {
						for n := 0; n < 400; {
							fetches := rctest.Poll(c, time.Minute)
							if !assert.NoError(t, fetches.Err()) {
								return
							}
							n += fetches.NumRecords()
						}
					})
				}
				polling.Wait()
				require.Less(t, r.downloads(), test.downloads)
				require.Less(t, env.Elapsed(), test.within)
			})
		})
	}
}

// One goroutine merges the readers, so it needs a record of each, and leaves the others unpolled meanwhile. Their records
// fill the room of the process. If a reader waited for that room, the first output would take 7 s instead of 1.4.
func TestMergeOfReadersWaitsForNoRoom(t *testing.T) {
	const readers = 32
	log := staggered(1, 50_000, 60, 180)
	rctest.WithEnv(t, 1, readers, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 100_000_000})
		r.add(readers, log, 0)
		for p := range int32(readers) { // a reader of rckafkago begins to fetch at its first read
			require.Len(t, r.poll(r.reader(p), time.Minute, 1), 1)
		}
		require.Less(t, env.Elapsed(), 2500*time.Millisecond)
	})
}

// reader returns a consumer of one partition, with the limits of rckafkago.
func (r *replicaRead) reader(p int32) *rcconsumer.Consumer {
	start := map[string]map[int32]kgo.Offset{rctest.Topic: {p: rctest.Exactly(0)}}
	return r.env.Consumer(append(slices.Clone(kafkaGo), r.link.Option(), kgo.ConsumePartitions(start))...)
}

// A response has room for only five of the partitions. While the application starves, the others must not begin: their
// first responses would take the link from the first wait, and its records would come after 34 s instead of 4.
func TestPartitionsThatHaveNotBegunDelayNoFirstRecord(t *testing.T) {
	const partitions = 300
	log := staggered(1, 10_000, 200, 200)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000})
		r.add(partitions, log, 0)
		c := r.consumer(append(slices.Clone(aTenth), kgo.FetchMaxBytes(500_000))...)
		require.NotEmpty(t, r.poll(c, 8*time.Second, 1))
	})
}

// Partition 0 has only aborted transactions, so the application starves for as long as it is read, and partitions that
// have not begun leave the link to it. Partition 1 has had no records either, but it has been at its end. After a seek
// back, it must be fetched at once.
func TestSeekBesideAStarvingWaitGetsRecords(t *testing.T) {
	aborted := staggeredWithOutcome(false, 4, 20_000, 40, 1500)
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 2_000_000})
		r.add(1, aborted, 0)
		c := r.consumer()
		r.add(1, staggered(1, 100, 1, 20_000), 0)
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {1: kgo.NewOffset().AtEnd()}})
		require.Empty(t, r.poll(c, 4*time.Second, 1))

		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {1: {Epoch: -1}}})
		require.NotEmpty(t, r.poll(c, 4*time.Second, 1))
	})
}

// Only the last partition has committed records, and it has not begun when the application starts to starve. It leaves
// the link to the others' waits, but only for the time of one wait: their aborted backlogs take minutes.
func TestAbortedBacklogsDelayAPartitionForOneWait(t *testing.T) {
	t.Parallel()
	const backlogs = 30
	aborted := staggeredWithOutcome(false, 4, 10_000, 40, 1500)
	// The order in a request is random, so the last partition may begin early. Such a run shows nothing.
	for runs, heldBack := 0, false; !heldBack && !t.Failed(); runs++ {
		require.Less(t, runs, 30, "the partition always begins before the application starves")
		rctest.WithSerialEnv(t, 1, backlogs+1, func(t *testing.T, env *rctest.Env) {
			r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000})
			r.add(backlogs, aborted, 0)
			r.add(1, staggered(1, 1000, 1, 2000), 0)
			c := r.consumer(append(slices.Clone(aTenth), kgo.FetchMaxBytes(200_000))...)
			require.NotEmpty(t, r.poll(c, 20*time.Second, 1))
			heldBack = env.Elapsed() > markerwait.MaxTime
		})
	}
}

// Each assignment lasts 4 s, which is too short to reach a marker or the time limit of a wait. A wait keeps its time
// across assignments, so the one with the most must go first. If each assignment began with another partition, the
// application would get no record for minutes.
func TestFrequentAssignmentsEndOneWait(t *testing.T) {
	const partitions = 16
	log := staggered(1, 10_000, 400, 400)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000})
		r.add(partitions, log, 0)
		c := r.consumer(aTenth...)
		for len(r.poll(c, 4*time.Second, 1)) == 0 {
			require.Less(t, env.Elapsed(), 18*time.Second)
			r.reassign(c)
		}
	})
}

// Each partition's transactions overlap, so whichever has a turn is in a wait when its assignment ends.
func TestFrequentAssignmentsGiveEachPartitionATurn(t *testing.T) {
	const partitions = 8
	log := staggered(4, 5000, 60, 12_000)
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000})
		r.add(partitions, log, 0)
		c := r.consumer(aTenth...)
		for p := range int32(partitions) {
			for r.stored[p] == 0 {
				require.Less(t, env.Elapsed(), 10*time.Minute, "offsets %v", r.stored) // each assignment begins in a random order
				for until := env.Elapsed() + 4*time.Second; env.Elapsed() < until; {
					r.poll(c, 100*time.Millisecond, 0)
				}
				r.reassign(c)
			}
		}
	})
}

// Each partition leaves the queue as soon as its only wait has ended. That is progress, so the turns must not narrow to one.
func TestWaitsThatLeaveTheQueueKeepTheTurnsWide(t *testing.T) {
	const partitions = 32
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 20 * time.Millisecond})
		r.add(partitions, staggered(1, 60_000, 25, 25), 0)
		r.finish(r.consumer(rcconsumer.BufferBytes(10<<20), kgo.FetchMaxPartitionBytes(64_000)))
		require.Less(t, env.Elapsed(), 8*time.Second, "one turn at a time takes 12 s")
	})
}

// The first responses of all partitions take most of an assignment, and leave no wait the time for a second one. So a
// partition whose wait was interrupted must take a turn for its first response too.
func TestAssignmentsTooShortForAllFirstResponsesEndOneWait(t *testing.T) {
	log := staggered(1, 10_000, 400, 400)
	for _, partitions := range []int{46, 48, 49} {
		t.Run(strconv.Itoa(partitions), func(t *testing.T) {
			rctest.WithEnv(t, 1, int32(partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000})
				r.add(partitions, log, 0)
				c := r.consumer(aTenth...)
				for len(r.poll(c, 5*time.Second, 1)) == 0 {
					require.Less(t, env.Elapsed(), 20*time.Second)
					r.reassign(c)
				}
			})
		})
	}
}

// The application has had no records for seconds when the assignment begins, so one interrupted wait could get the link
// alone. The partition with plain records must still be in the first request.
func TestInterruptedWaitsDelayNoOtherBacklog(t *testing.T) {
	const waits = 8
	rctest.WithEnv(t, 1, waits+1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 1_000_000})
		r.add(waits, staggered(1, 10_000, 2000, 2000), 0)
		c := r.consumer(aTenth...)
		require.Empty(t, r.poll(c, 3*time.Second, 1))

		r.add(1, staggered(1, 1000, 1, 2000), 0)
		r.reassign(c)
		require.NotEmpty(t, r.poll(c, time.Second, 1))
	})
}

// The last partition has fetched plain records before its seek into a large transaction. They must not wait for a turn
// when the next assignment begins with them.
func TestWaitAfterASeekDelaysNoEarlierRecords(t *testing.T) {
	const waits, plain = 8, 50
	mixed := new(batchtest.Replica)
	for range plain {
		mixed.Write(batchtest.NoTxn, 1, 1000)
	}
	mixed.WriteTxn(7, true, 2000, 1, 10_000)
	mixed.Replicate(func() int { return 0 })
	rctest.WithEnv(t, 1, waits+1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: 5 * time.Millisecond, Bandwidth: 1_000_000})
		r.add(waits, staggered(1, 10_000, 2000, 2000), 0)
		r.add(1, mixed, 0)
		c := r.consumer(aTenth...)
		env.Sleep(1200 * time.Millisecond)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {waits: {Epoch: -1, Offset: plain}}})
		require.Empty(t, r.poll(c, 3*time.Second, 1))
		r.reassign(c)
		require.NotEmpty(t, r.poll(c, 3*time.Second, 1))
	})
}

// reassign is like an eager rebalance that leaves the consumer all partitions.
func (r *replicaRead) reassign(c *rcconsumer.Consumer) {
	c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: slices.Collect(maps.Keys(r.logs))})
	c.AddConsumePartitions(r.starts())
}
