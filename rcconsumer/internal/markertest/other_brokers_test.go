package markertest

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// The tests of this file emulate brokers other than Apache Kafka. docs/brokers.md describes them.

// needsReadTime returns no records and offsets of -1 if a request with records has a shorter max wait, as AutoMQ does.
func needsReadTime(millis int32) func(*kmsg.FetchRequest, *kmsg.FetchResponse) {
	return func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		if req.MaxWaitMillis >= millis || rctest.RecordBytes(resp) == 0 {
			return
		}
		for _, topic := range resp.Topics {
			for i, p := range topic.Partitions {
				topic.Partitions[i] = *rctest.EmptyPartition(-1, -1)
				topic.Partitions[i].Partition = p.Partition
			}
		}
	}
}

func TestRequestsThatDoNotWaitLeaveTimeToRead(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, beyondLSO...)
		env.Update(func() {
			stub.LSO = 3
			env.EditFetch = needsReadTime(200)
		})
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress(), rctest.RequireMarkers)
		require.Equal(t, []int64{1, 2}, rctest.ReadOffsets(t, c, 2))
		require.Less(t, env.Elapsed(), 100*time.Millisecond)
	})
}

func TestResponseWithoutOffsetsConfirmsNothing(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 0))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Read(t, c, 1)
		env.Update(func() { env.EditFetch = needsReadTime(60_000) })
		env.AppendLog(stub, batchtest.Data(1, 1))

		require.Less(t, env.FetchesDuring(time.Minute), 150)
		require.False(t, rctest.Position(c).CaughtUp())
		reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseFetch)
		require.Contains(t, reason.Text, "neither records nor end offsets")

		env.Update(func() { env.EditFetch = nil })
		require.Equal(t, []int64{1}, rctest.ReadOffsets(t, c, 1))
		require.Empty(t, c.Health().Reasons)
	})
}

// omitsOffsetsAtEnd responds as KoP does at the log's end. It accepts offsets beyond the end too.
func omitsOffsetsAtEnd(env *rctest.Env, stub *rctest.StubPartition) *rctest.StubPartition {
	env.Update(func() {
		stub.Distort = func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
			part := serve(pf.Offset)
			if pf.Offset >= stub.HW {
				part = rctest.EmptyPartition(-1, -1)
			}
			part.LogStartOffset = -1
			return part
		}
	})
	return stub
}

func TestIdlePartitionWithoutOffsetsIsHealthyAndCaughtUp(t *testing.T) {
	kafkatest.Slow(t)
	events := map[string]func(*rctest.Env, *rcconsumer.Consumer){
		"none":                   func(*rctest.Env, *rcconsumer.Consumer) {},
		"seek back over markers": func(_ *rctest.Env, c *rcconsumer.Consumer) { rctest.Seek(c, 1) },
		"unknown topic": func(env *rctest.Env, _ *rcconsumer.Consumer) {
			env.Update(func() { env.Stubs[0].Handler = rctest.Always(rctest.ErrorPartition(kerr.UnknownTopicOrPartition)) })
			env.Sleep(time.Second)
			env.Update(func() { env.Stubs[0].Handler = nil })
		},
		"long pause": func(env *rctest.Env, c *rcconsumer.Consumer) {
			c.PauseFetchTopics(rctest.Topic)
			env.Sleep(time.Minute)
			c.ResumeFetchTopics(rctest.Topic)
		},
	}
	options := map[string]kgo.Opt{"default": kgo.WithHooks(), "markers": rctest.RequireMarkers, "progress": rcconsumer.ReturnOnProgress(), "uncommitted": rcconsumer.ReadUncommitted()}
	for event, happen := range events {
		for option, opt := range options {
			for start, records := range map[int64]int{0: 1, 2: 0} {
				t.Run(fmt.Sprint(event, ", ", option, ", from ", start), func(t *testing.T) {
					rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
						stub := omitsOffsetsAtEnd(env, env.Stub(0, rctest.RecordOf(0, 1), batchtest.Commit(1, 1)))
						c := env.Consumer(rctest.StartAt(start), opt, rcconsumer.StableOffsetInterval(time.Hour))
						rctest.Read(t, c, records)
						env.Sleep(time.Second)
						require.Empty(t, c.Health().Reasons)

						happen(env, c)
						env.Sleep(3 * time.Second)
						require.True(t, rctest.Position(c).CaughtUp())
						require.LessOrEqual(t, env.FetchesDuring(time.Minute), 121, "only long polls")
						require.Empty(t, c.Health().Reasons)

						env.AppendLog(stub, batchtest.Data(2, 2))
						require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
					})
				})
			}
		}
	}
}

// The seek keeps the fetch offset, because a backlog is known. That backlog is only a marker.
func TestSeekBackDuringReadCatchesUpWithoutOffsets(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := omitsOffsetsAtEnd(env, env.Stub(0, rctest.RecordOf(0, 1), batchtest.Commit(1, 1), batchtest.Commit(2, 2)))
		env.Update(func() {
			stub.MaxBatches = 2
			env.FetchDelay = 100 * time.Millisecond
		})
		c := env.Consumer(rctest.StartAt(0))
		rctest.Read(t, c, 1)
		rctest.Seek(c, 1)
		env.Sleep(2 * time.Second)
		require.True(t, rctest.Position(c).CaughtUp())
		require.Empty(t, c.Health().Reasons)
	})
}

func TestPollReturnsOnceAnEmptyPartitionWithoutOffsetsIsCaughtUp(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		omitsOffsetsAtEnd(env, env.Stub(0))
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress())
		for !rctest.Position(c).CaughtUp() {
			rctest.Poll(c, time.Second)
			require.Less(t, env.Elapsed(), time.Second)
		}
	})
}

func TestStallOfAnIdlePartitionShowsAtOnce(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		c := env.Consumer(rctest.StartAt(0), rcconsumer.StableOffsetInterval(time.Hour))
		env.Sleep(time.Second)
		env.Update(func() { env.EditFetch = needsReadTime(60_000) })
		env.AppendLog(stub, batchtest.Data(0, 0))
		env.Sleep(time.Second)
		require.False(t, rctest.Position(c).CaughtUp())
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseFetch)
	})
}

func TestPositionBeyondTheEndIsNotIdle(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		omitsOffsetsAtEnd(env, env.Stub(0, batchtest.Data(0, 0)))
		c := env.Consumer(rctest.StartAt(2))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.False(t, rctest.Position(c).CaughtUp())
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseFetch)
	})
}

func TestPositionBeyondAShrunkLogIsNotIdle(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := omitsOffsetsAtEnd(env, env.Stub(0, rctest.SingleRecordBatches(0, 9)...))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Read(t, c, 10)
		env.ReplaceLog(stub, 0, rctest.SingleRecordBatches(0, 8))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseFetch)
	})
}

func TestStallAfterRecordsShowsAtOnce(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		c := env.Consumer(rctest.StartAt(0), rcconsumer.StableOffsetInterval(time.Hour))
		env.Sleep(1100 * time.Millisecond)
		env.Update(func() {
			stub.Distort = func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
				if pf.Offset > 0 {
					return rctest.EmptyPartition(-1, -1)
				}
				return serve(pf.Offset)
			}
		})
		env.AppendLog(stub, batchtest.Data(0, 0))
		rctest.Read(t, c, 1)
		env.AppendLog(stub, batchtest.Data(1, 1))
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseFetch)
	})
}

func TestResponseWithoutOffsetsRefreshesNoOutdatedEnd(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 0))
		c := env.Consumer(rctest.StartAt(0), rcconsumer.StableOffsetInterval(time.Hour))
		rctest.Read(t, c, 1)
		c.PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Minute)
		env.Update(func() { env.EditFetch = needsReadTime(60_000) })
		env.AppendLog(stub, batchtest.Data(1, 1))
		c.ResumeFetchTopics(rctest.Topic)
		for range 500 {
			require.False(t, rctest.Position(c).CaughtUp())
			env.Sleep(10 * time.Millisecond)
		}
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseFetch)
	})
}

// Redpanda begins each transaction with a fence, which takes an offset and is never served. This log
// has those of producers 1 and 2 at offsets 1 and 2, so its LSO is 2.
var fenced = batchtest.Log{batchtest.Data(0, 0), rctest.RecordOf(3, 1), rctest.RecordOf(4, 2), batchtest.Commit(5, 1)}

func TestPartitionsBeforeFencesAreCaughtUpAndBlocked(t *testing.T) {
	const partitions = 40
	rctest.WithEnv(t, 1, partitions+1, func(t *testing.T, env *rctest.Env) {
		for p := range int32(partitions) {
			stub := env.Stub(p, fenced...)
			env.Update(func() { stub.LSO = 2 })
		}
		live := env.Stub(partitions)
		env.Update(func() { env.FetchDelay = 20 * time.Millisecond })
		c := env.Consumer(rctest.FirstPartitions(partitions+1), rcconsumer.BlockedAfter(time.Second))
		rctest.Read(t, c, partitions)
		for offset := int64(0); env.Elapsed() < 10*time.Second; offset++ {
			env.AppendLog(live, batchtest.Data(offset, offset))
			require.Equal(t, []int64{offset}, rctest.Offsets(rctest.Poll(c, 750*time.Millisecond)))
		}

		for p := range int32(partitions) {
			position, _ := c.Position(rctest.Topic, p)
			require.True(t, position.CaughtUp(), p)
			require.Len(t, slices.DeleteFunc(env.FetchesOf(env.Stubs[p]), func(f rctest.PartitionFetch) bool { return f.Isolation == 1 }), 2)
		}
		reasons := c.Health().Details
		require.NotEmpty(t, reasons)
		for _, reason := range reasons {
			require.Equal(t, rcconsumer.CauseBlocked, reason.Cause)
		}

		env.AppendLog(env.Stubs[0], batchtest.Commit(6, 2))
		require.Equal(t, []int64{3, 4}, rctest.ReadOffsets(t, c, 2))
	})
}

// Offset 1 has a record, which reads at read_committed do not return for a while.
func TestOnlyTwoSuccessivePeeksBeyondTheLSOProveTheEnd(t *testing.T) {
	for name, peeksFrom := range map[string][]int64{"empty": {6}, "below the LSO": {1}, "one jumps": {3, 1}, "one jumps, one is empty": {3, 6}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub, peeks := env.Stub(0, append(batchtest.Log{batchtest.Data(1, 1)}, fenced[1:]...)...), 0
				env.Update(func() {
					stub.LSO = 2
					stub.Distort = func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
						if pf.Isolation == 1 {
							return serve(2)
						}
						peeks++
						return serve(peeksFrom[(peeks-1)%len(peeksFrom)])
					}
				})
				c := env.Consumer(rctest.StartAt(1))
				rctest.RequireEmptyPoll(t, c, time.Minute)
				require.False(t, rctest.Position(c).CaughtUp())
				env.Update(func() { stub.Distort = nil })
				require.InDelta(t, 9, peeks, 5)
				require.Equal(t, []int64{1}, rctest.ReadOffsets(t, c, 1))
			})
		})
	}
}

func TestHealthNamesTheACLThatWouldProveACompactedTail(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		env.StubFunc(0, rctest.Always(rctest.EmptyPartition(5, 5)))
		c := env.Consumer(rctest.StartAt(0), kgo.MaxVersions(kversion.V2_8_0()))
		rctest.RequireEmptyPoll(t, c, time.Minute)
		reason, _ := rctest.FindReason(c.Health(), rcconsumer.CauseNoData)
		require.Contains(t, reason.Text, "DESCRIBE_CONFIGS")
	})
}

// drawFenced draws overlapping transactions with fences, and returns the values that the LSO has had.
func drawFenced(r *rand.Rand, logBytes int) (log *batchtest.Replica, lsos []int64) {
	log = new(batchtest.Replica)
	producers, batchBytes, length := 1+r.Int64N(5), logUniform(r, logBytes/500, logBytes/20), logUniform(r, 2, 30)
	fences := make(map[int64]int64) // of the open transactions
	for log.BytesFrom(0) < logBytes || len(fences) > 0 {
		producer, full := r.Int64N(producers), log.BytesFrom(0) >= logBytes
		_, open := fences[producer]
		switch {
		case open && (full || r.IntN(length) == 0):
			log.EndTxn(producer, r.IntN(2) == 0)
			delete(fences, producer)
			lsos = append(lsos, slices.Min(append(slices.Collect(maps.Values(fences)), log.End())))
		case open:
			log.Write(producer, 1, batchBytes)
		case !full:
			fences[producer] = log.End()
			log.Fence(producer)
		}
	}
	log.Replicate(func() int { return 0 })
	return log, slices.Compact(lsos)
}

// The programs of TestRandomReplicas get exactly the committed records, and catch up with each LSO.
func TestRandomLogsWithFences(t *testing.T) {
	const peeks = "a fence precedes the LSO"
	coverage := testseed.NewCoverage(t, map[string]int{peeks: 10})
	for i, seed := range testseed.Series(t, cmp.Or(*replicaCases, kafkatest.ByTier[uint64](20, 60, 500))) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			random, c := rand.New(rand.NewPCG(seed, 4)), coverage.NewCase()
			sc := drawReplicaCase(random)
			log, lsos := drawFenced(random, sc.logs[0].BytesFrom(0)/4)
			opts := append(sc.options(), []kgo.Opt{rctest.RequireMarkers, kgo.WithHooks()}[random.IntN(2)])
			t.Logf("%+v", sc)
			rctest.WithSerialEnv(t, sc.Brokers, int32(sc.Partitions), func(t *testing.T, env *rctest.Env) {
				r := newReplicaRead(t, env, sc.Shape)
				r.add(sc.Partitions, log, 0)
				env.Update(func() { env.EditFetch = needsReadTime(1) })
				r.setLSO(0)
				step, n := sc.program(r, random, opts), 0
				for at := 0; at < len(lsos); at += 1 + random.IntN(len(lsos)) {
					r.setLSO(lsos[at])
					// A seek moves a partition back before its last marker, so all may never be caught up at once.
					for caughtUp := r.caughtUpWith(lsos[at]); len(caughtUp) < sc.Partitions; n++ {
						require.Less(t, env.Elapsed(), 30*time.Minute, "stalled at %v below %d", r.stored, lsos[at])
						step(n)
						maps.Copy(caughtUp, r.caughtUpWith(lsos[at]))
					}
				}
				sc.checkRequests(r)
				c.Applies(peeks, slices.ContainsFunc(env.FetchesSince(0), func(f *rctest.RecordedFetch) bool {
					return f.Req.IsolationLevel == 0 && f.Bytes > 0 && f.Req.Topics[0].Partitions[0].PartitionMaxBytes == 1
				}))
			})
		})
	}
}

func (r *replicaRead) setLSO(lso int64) {
	r.env.UpdateOffsets(func() {
		for _, stub := range r.env.Stubs {
			stub.LSO = lso
		}
	})
}

// caughtUpWith returns the partitions that are caught up with an LSO, and checks that they have no record left.
func (r *replicaRead) caughtUpWith(lso int64) map[int32]bool {
	partitions := map[int32]bool{}
	for p, log := range r.logs {
		position, _ := r.client.Position(rctest.Topic, p)
		caughtUp, left := position.LastStableOffset == lso && position.CaughtUp(), log.Committed(r.stored[p])
		require.False(r.t, caughtUp && len(left) > 0 && left[0] < lso, "partition %d is caught up too early", p)
		if caughtUp {
			partitions[p] = true
		}
	}
	return partitions
}
