package markertest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file cover which time counts towards the limit of a wait for a marker.

func awaitFate(t *testing.T, c *rcconsumer.Consumer) rctest.Fate {
	for range 10_000 {
		fetches := rctest.Poll(c, 100*time.Millisecond)
		for r := range fetches.RecordsAll() {
			if r.Partition == 0 && r.Offset == 0 {
				return rctest.Leaked
			} else if r.Partition == 0 {
				return rctest.Dropped
			}
		}
		if _, ok := errors.AsType[*rcconsumer.AnomalyError](fetches.Err()); ok {
			return rctest.Held
		}
	}
	require.FailNow(t, "the partition has stalled")
	return ""
}

func linkOf(env *rctest.Env, bandwidth int) *testnet.Link {
	link := env.NewLink()
	link.SetShape(testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: bandwidth})
	return link
}

func fetchByName() kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), 12)
	return kgo.MaxVersions(versions)
}

// The first read takes 3.5 s. The second takes as long, or four times as long.
func TestSecondReadOfAKnownEndHasNoLimit(t *testing.T) {
	kafkatest.Slow(t)
	for want, opt := range map[rctest.Fate]kgo.Opt{rctest.Held: kgo.WithHooks(), rctest.Dropped: fetchByName()} {
		for _, second := range []int{4_000_000, 1_000_000} {
			t.Run(fmt.Sprint(want, " at ", second), func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					stub, link := env.Stub(0, rctest.DistantEnd(14, want)...), linkOf(env, 4_000_000)
					env.Update(func() {
						stub.Handler = func(f rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
							if f.Offset == 0 && f.Nth > 0 {
								link.SetShape(testnet.Shape{Bandwidth: second})
							}
							return nil
						}
					})
					require.Equal(t, want, awaitFate(t, env.Consumer(rctest.StartAt(0), link.Option(), opt, rctest.Quiet())))
				})
			})
		}
	}
}

// The later assignments have a link on which the proof is 10 s away.
func TestHoldOutlastsRebalances(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.DistantEnd(10, rctest.Held)...)
		link := linkOf(env, 20_000_000)
		c := env.Consumer(rctest.InGroup(link.Option(), kgo.Balancers(kgo.RangeBalancer()), rctest.Quiet())...)
		for n := range 9 {
			require.Equal(t, rctest.Held, awaitFate(t, c), "after %d rebalances", n)
			if n == 6 {
				link.SetShape(testnet.Shape{Bandwidth: 1_000_000})
			}
			c.ForceRebalance()
		}
	})
}

// throttleEverySecondResponse models a quota: a response with records is followed by an empty one with a throttle time.
func throttleEverySecondResponse(env *rctest.Env, quota int) {
	owed := 0
	env.Update(func() {
		env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if owed == 0 {
				owed = rctest.RecordBytes(resp)
				return
			}
			resp.Topics = nil
			resp.ThrottleMillis = int32(owed * 1000 / quota)
			owed = 0
		}
	})
}

func TestOtherBacklogsUseUpNoWait(t *testing.T) {
	kafkatest.Slow(t)
	plain := plainLog(14, false)
	for _, test := range []struct {
		name             string
		brokers, others  int32
		megabytes        int64
		bandwidth, quota int
		opts             []kgo.Opt
	}{
		{name: "11 others", brokers: 1, others: 11, megabytes: 6, bandwidth: 8_000_000},
		{name: "47 others", brokers: 1, others: 47, megabytes: 4, bandwidth: 20_000_000},
		{name: "on other brokers", brokers: 3, others: 2, megabytes: 12, bandwidth: 4_000_000},
		{name: "one slot", brokers: 1, others: 11, megabytes: 12, bandwidth: 20_000_000, opts: []kgo.Opt{kgo.MaxConcurrentFetches(1)}},
		{name: "small responses", brokers: 1, others: 11, megabytes: 6, bandwidth: 4_000_000, opts: kafkaGo},
		{name: "a quota", brokers: 1, others: 11, megabytes: 6, quota: 4_000_000},
	} {
		for _, want := range []rctest.Fate{rctest.Dropped, rctest.Held} {
			t.Run(fmt.Sprint(test.name, ", ", want), func(t *testing.T) {
				if test.name != "11 others" {
					kafkatest.SkipIfShort(t, "moves up to 400 MB")
				}
				rctest.WithEnv(t, int(test.brokers), test.others+1, func(t *testing.T, env *rctest.Env) {
					env.Stub(0, rctest.DistantEnd(test.megabytes, want)...)
					for p := range test.others {
						env.StubReplica(p+1, plain)
					}
					if test.quota > 0 {
						throttleEverySecondResponse(env, test.quota)
					}
					c := env.Consumer(append([]kgo.Opt{rctest.FirstPartitions(test.others + 1), linkOf(env, test.bandwidth).Option(), rctest.Quiet()}, test.opts...)...)
					require.Equal(t, want, awaitFate(t, c))
					require.Greater(t, env.Elapsed(), markerwait.MaxTime, "the others have no effect")
					require.Zero(t, expiredWaits(c))
				})
			})
		}
	}
}

// The other brokers' responses each take over 5 s, and partition 0 has a broker of its own.
func TestResponsesInFlightFromOtherBrokersUseUpNoWait(t *testing.T) {
	const brokers, others = 4, 33
	plain := plainLog(3, false)
	rctest.WithEnv(t, brokers, others+1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.DistantEnd(8, rctest.Dropped)...)
		for p := int32(1); p <= others; p++ {
			require.NoError(t, env.MoveTopicPartition(rctest.Topic, p, 1+p%(brokers-1)))
			env.StubReplica(p, plain)
		}
		require.Equal(t, rctest.Dropped, awaitFate(t, env.Consumer(rctest.FirstPartitions(others+1), linkOf(env, 4_000_000).Option())))
	})
}

// Before the others get their backlogs, partition 0 has had the whole download.
func TestEarlierTrafficMakesNoThrottleAPartitionsOwn(t *testing.T) {
	kafkatest.Slow(t)
	const others, earlier = 23, 200
	rctest.WithEnv(t, 1, others+1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.BatchesOf(earlier, 1, 250_000, batchtest.None)...)
		for p := range int32(others) {
			env.Stub(p + 1)
		}
		c := env.Consumer(rctest.FirstPartitions(others + 1))
		rctest.Read(t, c, earlier)

		throttleEverySecondResponse(env, 4_000_000)
		plain := plainLog(8, false)
		for p := range int32(others) {
			env.StubReplica(p+1, plain)
		}
		log := batchtest.Log{rctest.RecordOf(earlier, 7)}
		for offset := int64(earlier + 1); offset < earlier+24; offset++ {
			log = append(log, batchtest.Data(offset, offset).Size(250_000))
		}
		env.AppendLog(stub, append(log, batchtest.Abort(earlier+24, 7))...)
		for rctest.Position(c).Next <= earlier {
			rctest.Poll(c, time.Second)
		}
		require.Zero(t, expiredWaits(c))
	})
}

func TestPauseOfTheBrokerUsesUpNoWait(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.DistantEnd(8, rctest.Dropped)...)
		c := env.Consumer(rctest.StartAt(0), linkOf(env, 20_000_000).Option())
		rctest.RequireEmptyPoll(t, c, 150*time.Millisecond)
		env.Update(func() { env.HangFetch[0] = true })
		rctest.RequireEmptyPoll(t, c, 9*time.Second)
		env.Update(func() { env.HangFetch[0] = false })
		require.Equal(t, rctest.Dropped, awaitFate(t, c))
	})
}

func TestIdleBrokersWithTheOnlySlotUseUpNoWait(t *testing.T) {
	rctest.WithEnv(t, 3, 3, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.DistantEnd(20, rctest.Dropped)...)
		env.Stub(1)
		env.Stub(2)
		require.Equal(t, rctest.Dropped, awaitFate(t, env.Consumer(rctest.FirstPartitions(3), kgo.MaxConcurrentFetches(1))))
	})
}

func TestOutageUsesUpNoWait(t *testing.T) {
	for name, fail := range map[string]func(*rctest.Env, *rctest.StubPartition, *testnet.Link) (restore func()){
		"the network": func(_ *rctest.Env, _ *rctest.StubPartition, link *testnet.Link) func() {
			link.Disconnect()
			return link.Restore
		},
		"a starting broker": func(env *rctest.Env, stub *rctest.StubPartition, _ *testnet.Link) func() {
			env.Update(func() { stub.Handler = rctest.Always(rctest.ErrorPartition(kerr.NotLeaderForPartition)) })
			return func() { env.Update(func() { stub.Handler = nil }) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub, link := env.Stub(0, rctest.DistantEnd(8, rctest.Dropped)...), linkOf(env, 4_000_000)
				c := env.Consumer(rctest.StartAt(0), link.Option(), rctest.Quiet())
				rctest.RequireEmptyPoll(t, c, time.Second)
				restore := fail(env, stub, link)
				rctest.RequireEmptyPoll(t, c, time.Minute)
				require.NotEmpty(t, c.Health().Reasons)
				restore()
				require.Equal(t, rctest.Dropped, awaitFate(t, c))
			})
		})
	}
}

func TestLookAheadThatHangsEndsTheWaitAfterOneTimeout(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, beyondLSO...)
		env.Update(func() {
			stub.LSO = 3
			env.EditFetch = func(req *kmsg.FetchRequest, _ *kmsg.FetchResponse) {
				env.HangFetch = map[int32]bool{0: req.IsolationLevel == 0}
			}
		})
		rctest.Read(t, env.Consumer(rctest.StartAt(0), rctest.Quiet()), 3)
		require.Less(t, env.Elapsed(), 25*time.Second)
	})
}

// 120 MB at 4 MB/s. With several partitions, each wait has only a share of the link.
func TestJobThatEndsAfterTenIdleSecondsAdvances(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves 120 MB for each case")
	for _, test := range []struct {
		brokers, partitions int
		beyondLSO           bool
		opts                []kgo.Opt
	}{
		{brokers: 1, partitions: 1},
		{brokers: 1, partitions: 4},
		{brokers: 3, partitions: 3},
		{brokers: 1, partitions: 12},
		{brokers: 1, partitions: 12, opts: []kgo.Opt{kgo.MaxConcurrentFetches(1)}},
		{brokers: 1, partitions: 30, opts: kafkaGo},
		{brokers: 1, partitions: 1, beyondLSO: true},
		{brokers: 1, partitions: 4, beyondLSO: true},
	} {
		t.Run(fmt.Sprintf("%d brokers, %d partitions, %d options, beyond the LSO: %t", test.brokers, test.partitions, len(test.opts), test.beyondLSO), func(t *testing.T) {
			const batchBytes = 100_000
			log, batches := new(batchtest.Replica), 120_000_000/batchBytes/test.partitions
			for i := range batches {
				if i == 20 {
					log.Write(8, 1, 10)
				}
				log.Write(7, 1, batchBytes)
			}
			log.EndTxn(7, true)
			log.EndTxn(8, true)
			log.Replicate(func() int { return 0 })

			rctest.WithEnv(t, test.brokers, int32(test.partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 4_000_000})
				r.add(test.partitions, log, 0)
				setLSO := func(lso int64) {
					env.UpdateOffsets(func() {
						for _, stub := range env.Stubs {
							stub.LSO = lso
						}
					})
				}
				if test.beyondLSO {
					setLSO(20)
				}
				c := r.consumer(test.opts...)
				for returned := 0; !r.done(); {
					n := len(r.poll(c, 10*time.Second, 0))
					require.Positive(t, n, "idle at %v", r.stored)
					returned += n
					if returned == 20*test.partitions {
						setLSO(log.End())
					}
				}
			})
		})
	}
}

// Each commit makes 10 s of the log stable, and the look-ahead for its marker takes 6 s.
func TestTimeLimitDropsNoCopiesOfALookAhead(t *testing.T) {
	const producers, rounds, roundBatches = 3, 9, 60
	log := new(batchtest.Replica)
	var starts, ends []int64 // of each round
	for round := range int64(rounds) {
		starts = append(starts, log.End())
		for i := range int64(roundBatches) {
			log.Write((round-i%min(round+1, producers))%producers, 1, 50_000)
		}
		if round >= producers-1 {
			log.EndTxn((round+1)%producers, true)
		}
		ends = append(ends, log.End())
	}
	log.EndTxn((rounds-2)%producers, true)
	log.EndTxn((rounds-1)%producers, true)
	log.Replicate(func() int { return 0 })

	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		r := newReplicaRead(t, env, testnet.Shape{RoundTrip: time.Millisecond, Bandwidth: 500_000})
		r.add(1, log, 0)
		stub := env.Stubs[0]
		setEnds := func(lso, hw int64) {
			env.UpdateOffsets(func() {
				stub.LSO = lso
				stub.HW = hw
			})
		}
		setEnds(0, 0)
		c := r.consumer(kgo.FetchMaxPartitionBytes(250_000))
		for round := producers - 1; round < rounds; round++ {
			lso := starts[round-producers+2]
			setEnds(lso, ends[round])
			for end := env.Elapsed() + 10*time.Second; env.Elapsed() < end; {
				r.poll(c, end-env.Elapsed(), 0)
			}
			require.True(t, round < 2*producers || rctest.Position(c).Next == lso, "round %d is late", round)
		}
		setEnds(log.End(), log.End())
		r.finish(c)
		require.Less(t, r.downloads(), 1.25) // each response ends in a truncated batch
	})
}
