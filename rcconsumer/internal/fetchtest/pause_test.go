package fetchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestPauseResultsMatchKgo(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	type pauser interface {
		PauseFetchTopics(topics ...string) []string
		PauseFetchPartitions(partitions map[string][]int32) map[string][]int32
		ResumeFetchTopics(topics ...string)
		ResumeFetchPartitions(partitions map[string][]int32)
	}
	ref, err := kgo.NewClient()
	require.NoError(t, err)
	t.Cleanup(ref.Close)
	ours, err := rcconsumer.New()
	require.NoError(t, err)
	t.Cleanup(ours.Close)
	for _, step := range []struct {
		name string
		do   func(pauser)
	}{
		{"nothing is paused", func(pauser) {}},
		{"pause a topic", func(p pauser) { p.PauseFetchTopics("whole") }},
		{"pause partitions of another topic", func(p pauser) { p.PauseFetchPartitions(map[string][]int32{"some": {2, 1}}) }},
		{"pause a partition of the paused topic", func(p pauser) { p.PauseFetchPartitions(map[string][]int32{"whole": {7}}) }},
		{"resume the topic", func(p pauser) { p.ResumeFetchTopics("whole") }},
		{"resume one partition", func(p pauser) { p.ResumeFetchPartitions(map[string][]int32{"some": {1}, "never": {0}}) }},
		{"resume all partitions", func(p pauser) { p.ResumeFetchPartitions(map[string][]int32{"some": {2}, "whole": {7}}) }},
	} {
		lists := func(p pauser) ([]string, map[string][]int32) {
			step.do(p)
			topics, partitions := p.PauseFetchTopics(), p.PauseFetchPartitions(nil)
			slices.Sort(topics)
			for _, ids := range partitions {
				slices.Sort(ids)
			}
			return topics, partitions
		}
		wantTopics, wantPartitions := lists(ref)
		topics, partitions := lists(ours)
		require.Equal(t, wantTopics, topics, step.name)
		require.Equal(t, wantPartitions, partitions, step.name)
	}
}

func TestPauseAndResume(t *testing.T) {
	pauses := map[string][2]func(*rcconsumer.Consumer){
		"topic": {
			func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(rctest.Topic) },
		},
		"partition": {
			func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}}) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0}}) },
		},
	}
	for name, p := range pauses {
		pause, resume := p[0], p[1]
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19))
				c := env.Consumer(rctest.StartAt(0))
				require.Equal(t, rctest.OffsetRange(0, 2), rctest.Offsets(c.PollRecords(t.Context(), 3)))
				pause(c)
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.Zero(t, env.FetchesDuring(10*time.Second))
				resume(c)
				require.Equal(t, rctest.OffsetRange(3, 19), rctest.ReadOffsets(t, c, 17))
				pause(c)
				rctest.Seek(c, 15)
				rctest.RequireEmptyPoll(t, c, 5*time.Second)
				resume(c)
				require.Equal(t, rctest.OffsetRange(15, 19), rctest.ReadOffsets(t, c, 5))
			})
		})
	}
}

func TestTopicAndPartitionPausesAreIndependent(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9))
		env.Stub(1, batchtest.Data(0, 4))
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		require.Equal(t, []string{"later", rctest.Topic}, c.PauseFetchTopics(rctest.Topic, "later"))
		require.Equal(t, map[string][]int32{rctest.Topic: {0}, "later": {}}, c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}}))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(rctest.Topic)
		require.Equal(t, []string{"later"}, c.PauseFetchTopics())
		for _, r := range rctest.Read(t, c, 5) {
			require.Equal(t, int32(1), r.Partition)
		}
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		require.Equal(t, map[string][]int32{"later": {}}, c.PauseFetchPartitions(nil))
	})
}

func TestPausedPartitionErrorIsReturnedAfterResume(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.SingleRecordBatches(0, 9)...)
		c := env.Consumer(rctest.StartAt(0), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		rctest.ReadOffsets(t, c, 10)
		env.Update(func() {
			stub.LSO = 5
			stub.HW = 5
			stub.Log = stub.Log[:5]
		})
		rctest.Eventually(t, "the loss to be detected", func() bool { return rctest.Position(c).HighWatermark == 5 })
		c.PauseFetchTopics(rctest.Topic)
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(rctest.Topic)
		require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.OffsetOutOfRange)
	})
}

func TestPauseKeepsPendingDataLossError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 9))
		var hook rctest.ResetHook
		c := env.Consumer(rctest.StartAt(0), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), rcconsumer.WithHooks(&hook))
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4)}
			stub.LSO = 5
			stub.HW = 5
		})
		rctest.Eventually(t, "the reset", func() bool { return len(hook.All()) > 0 })
		c.PauseFetchTopics(rctest.Topic)
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4), batchtest.Data(5, 14)}
			stub.LSO = 15
			stub.HW = 15
		})
		c.ResumeFetchTopics(rctest.Topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, int64(5), lost.ResetTo)
		require.Equal(t, rctest.OffsetRange(5, 14), rctest.ReadOffsets(t, c, 10))
	})
}

func TestPauseAroundEachHandlerCallCostsNoRequests(t *testing.T) {
	t.Parallel()
	const partitions = 48
	first := map[string][]int32{rctest.Topic: {0}}
	for name, backlogs := range map[string]int32{"in the paused partition": 1, "in all partitions": partitions} {
		t.Run("a backlog "+name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				for p := range int32(partitions) {
					env.Stub(p)
				}
				for p := range backlogs {
					env.Stub(p, rctest.BatchesOf(30, 10, 100, batchtest.None)...)
				}
				b, c := rctest.NewBacklog(env, nearby)
				b.Poll(t, c, 1)
				fetches, dials := env.FetchCount(), b.Link.Traffic().Dials
				for range 250 {
					c.PauseFetchPartitions(first)
					env.Sleep(20 * time.Millisecond)
					c.ResumeFetchPartitions(first)
					b.Poll(t, c, 1)
				}
				require.LessOrEqual(t, env.FetchCount()-fetches, 12)
				require.Equal(t, dials, b.Link.Traffic().Dials)
			})
		})
	}
}

func TestResumeIsFastAfterAPauseOfAnyLength(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, pause := range []time.Duration{10 * time.Millisecond, 499 * time.Millisecond, 501 * time.Millisecond, time.Minute} {
		for _, seek := range []bool{false, true} {
			t.Run(fmt.Sprint(pause, " seek=", seek), func(t *testing.T) {
				rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
					stub := env.Stub(0, batchtest.Data(0, 0))
					env.Stub(1)
					_, c := rctest.NewBacklog(env, nearby, longPolls)
					rctest.Read(t, c, 1)
					env.Sleep(2 * time.Second)
					c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}})
					rctest.RequireEmptyPoll(t, c, pause)
					if seek {
						rewind(c, 0)
					} else {
						env.AppendLog(stub, batchtest.Data(1, 1))
					}
					c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0}})
					require.Equal(t, 1, rctest.Poll(c, 10*time.Millisecond).NumRecords())
				})
			})
		}
	}
}

func TestPauseAroundEachHandlerCallStarvesNoNewPartition(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(10, 10, 100, batchtest.None)...)
		env.Stub(1, batchtest.Data(0, 0))
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, 1, c.PollRecords(t.Context(), 1).NumRecords())
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {1: kgo.NewOffset().AtStart()}})
		for polls := 0; c.PollRecords(t.Context(), 1).Records()[0].Partition != 1; polls++ {
			require.Less(t, polls, 50)
			c.PauseFetchTopics(rctest.Topic)
			env.Sleep(100 * time.Millisecond)
			c.ResumeFetchTopics(rctest.Topic)
		}
	})
}

func TestResumeIsFastIfTheLeaderMovedDuringABriefPause(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		for p := range int32(2) {
			require.NoError(t, env.MoveTopicPartition(rctest.Topic, p, p))
		}
		_, c := rctest.NewBacklog(env, nearby, longPolls, kgo.MetadataMinAge(10*time.Millisecond))
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		c.PauseFetchTopics(rctest.Topic)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 1, 0))
		c.ForceMetadataRefresh()
		producer := env.KgoClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic, Partition: 1}).FirstErr())
		env.Sleep(400 * time.Millisecond)
		c.ResumeFetchTopics(rctest.Topic)
		require.Equal(t, 1, rctest.Poll(c, 10*time.Millisecond).NumRecords())
	})
}

func TestPauseAroundEachHandlerCallStarvesNoBacklogBesideALiveStream(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.BatchesOf(10, 1, rctest.MiB/2, batchtest.None)...)
		stream := newLiveStream(env, 1, 2)
		b, c := rctest.NewBacklog(env, nearby)
		for polls := 0; b.Next[0] < 10; polls++ {
			require.Less(t, polls, 20)
			b.Poll(t, c, 0)
			c.PauseFetchTopics(rctest.Topic)
			stream.send(20)
			c.ResumeFetchTopics(rctest.Topic)
		}
	})
}

func TestPollsDuringAPauseCostNoPartitionItsTurn(t *testing.T) {
	t.Parallel()
	const partitions, rounds = 4, 5
	all := map[string][]int32{rctest.Topic: {0, 1, 2, 3}}
	for name, x := range map[string]struct{ pause, resume func(*rcconsumer.Consumer) }{
		"topic": {
			func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(rctest.Topic) },
		},
		"partitions": {
			func(c *rcconsumer.Consumer) { c.PauseFetchPartitions(all) },
			func(c *rcconsumer.Consumer) { c.ResumeFetchPartitions(all) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
				for p := range int32(partitions) {
					env.Stub(p, rctest.BatchesOf(20, 10, 1000, batchtest.None)...)
				}
				_, c := rctest.NewBacklog(env, nearby)
				env.Sleep(time.Second)
				turns := make([]int, partitions)
				for range partitions * rounds {
					turns[c.PollRecords(t.Context(), 10).Records()[0].Partition]++
					x.pause(c)
					time.AfterFunc(time.Second, func() { x.resume(c) }) // during the next poll
				}
				require.Equal(t, slices.Repeat([]int{rounds}, partitions), turns)
				env.Sleep(time.Second)
			})
		})
	}
}

// handlePaused reads n records. It keeps polling while the topic is paused for each call of the handler.
func handlePaused(t *testing.T, c *rcconsumer.Consumer, n int) (fetched, delivered int64) {
	for n > 0 {
		fetches := c.PollRecords(t.Context(), min(n, 2000))
		require.NoError(t, fetches.Err())
		n -= fetches.NumRecords()
		c.PauseFetchTopics(rctest.Topic)
		rctest.RequireEmptyPoll(t, c, time.Second)
		c.ResumeFetchTopics(rctest.Topic)
	}
	for _, s := range c.Stats()[rctest.Topic] {
		fetched += s.FetchedBytes
		delivered += s.DeliveredBytes
	}
	return fetched, delivered
}

// withFullPausedBuffer has a backlog on 12 paused partitions, and an idle partition 12 that ends at offset 1.
func withFullPausedBuffer(t *testing.T, opt kgo.Opt, test func(*testing.T, *rctest.Env, *rctest.Backlog, *rcconsumer.Consumer, *rctest.StubPartition)) {
	const paused = 12
	rctest.WithEnv(t, 2, paused+1, func(t *testing.T, env *rctest.Env) {
		var ids []int32
		for p := range int32(paused) {
			env.Stub(p, rctest.BatchesOf(20, 10, 10_000, batchtest.None)...)
			ids = append(ids, p)
		}
		idle := env.Stub(paused, batchtest.Commit(0, 1))
		b, c := rctest.NewBacklog(env, nearby, opt)
		b.Next = map[int32]int64{paused: 1}
		env.Sleep(time.Second)
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: ids})
		rctest.RequireEmptyPoll(t, c, 3*time.Second) // the first Fetch of the idle partition may need an eviction
		c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: ids})
		env.Sleep(time.Second)
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: ids})
		env.Sleep(time.Second)
		test(t, env, b, c, idle)
	})
}

func TestPausedRecordsAreEvictedOnlyOnceAnIdlePartitionHasARecord(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for name, opt := range map[string]kgo.Opt{"bytes": rcconsumer.BufferBytes(rctest.MiB), "slots": kgo.MaxConcurrentFetches(1)} {
		t.Run(name, func(t *testing.T) {
			withFullPausedBuffer(t, opt, func(t *testing.T, env *rctest.Env, _ *rctest.Backlog, c *rcconsumer.Consumer, idle *rctest.StubPartition) {
				buffered := c.BufferedFetchRecords()
				require.Positive(t, buffered)
				rctest.RequireEmptyPoll(t, c, time.Minute+100*time.Millisecond)
				require.Equal(t, buffered, c.BufferedFetchRecords())
				time.AfterFunc(10*time.Millisecond, func() { env.AppendLog(idle, batchtest.Data(1, 1)) })
				require.Equal(t, 1, rctest.Poll(c, 100*time.Millisecond).NumRecords())
			})
		})
	}
}

func TestIdlePartitionBesidePausedRecordsIsFetchedUnlessListOffsetsConfirmsItsEnd(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*rctest.Env){
		"no response": func(env *rctest.Env) { env.HangListOffsets = map[int32]bool{0: true, 1: true} },
		"a lower end": func(env *rctest.Env) {
			env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
				for i := range resp.Topics[0].Partitions {
					resp.Topics[0].Partitions[i].Offset = 0
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFullPausedBuffer(t, rcconsumer.BufferBytes(rctest.MiB), func(t *testing.T, env *rctest.Env, _ *rctest.Backlog, c *rcconsumer.Consumer, idle *rctest.StubPartition) {
				env.Locked(func() { fault(env) })
				env.AppendLog(idle, batchtest.Data(1, 1))
				require.Equal(t, 1, rctest.Poll(c, 2*time.Second).NumRecords())
			})
		})
	}
}

func TestLimitAfterAnEvictionEndsWithTheBacklogs(t *testing.T) {
	withFullPausedBuffer(t, rcconsumer.BufferBytes(rctest.MiB), func(t *testing.T, env *rctest.Env, b *rctest.Backlog, c *rcconsumer.Consumer, idle *rctest.StubPartition) {
		var live int64
		for buffered := c.BufferedFetchRecords(); c.BufferedFetchRecords() >= buffered; { // a Fetch in flight needs no eviction
			live++
			require.Less(t, live, int64(5), "no eviction")
			env.AppendLog(idle, batchtest.Data(live, live))
			b.Poll(t, c, 0)
		}
		before := env.FetchCount()
		c.ResumeFetchPartitions(c.PauseFetchPartitions(nil))
		for int64(b.Total) < 12*200+live {
			b.Poll(t, c, 0)
		}
		rctest.RequireEmptyPoll(t, c, 3*time.Second)
		limits := env.PartitionLimits(before)
		require.LessOrEqual(t, limits[0], int32(130_000), "a batch and a quarter")
		require.Greater(t, limits[len(limits)-1], int32(rctest.MiB/4))
	})
}

func TestPausedRecordsAreNotEvictedForPausedPartitions(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	const partitions, bufferBytes = 96, 4 * rctest.MiB
	for name, opt := range map[string]kgo.Opt{"bytes": kgo.WithHooks(), "slots": kgo.MaxConcurrentFetches(1)} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, partitions, func(t *testing.T, env *rctest.Env) {
				log := rctest.BatchesOf(20, 10, 1000, batchtest.None)
				for p := range int32(partitions) {
					env.Stub(p, log...)
				}
				_, c := rctest.NewBacklog(env, nearby, rcconsumer.BufferBytes(bufferBytes), opt)
				fetched, delivered := handlePaused(t, c, 8000)
				require.LessOrEqual(t, fetched, delivered*13/10+bufferBytes)
			})
		})
	}
}

func TestPausedLiveRecordsLeaveRoomForOthersBesideAFullBuffer(t *testing.T) {
	const backlogs, live, all = 30, 30, 54
	rctest.WithEnv(t, 3, all, func(t *testing.T, env *rctest.Env) {
		log := rctest.BatchesOf(120, 16, 1000, batchtest.None)
		var stubs []*rctest.StubPartition
		var others []int32
		for p := range int32(all) {
			stubs = append(stubs, env.Stub(p))
			switch {
			case p < backlogs:
				env.AppendLog(stubs[p], log...)
			case p > live:
				others = append(others, p)
			}
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.BufferBytes(16*rctest.MiB))
		// pollUntil is a slow handler, which frees none of the buffer.
		pollUntil := func(wanted func(*kgo.Record) bool) {
			for began := time.Now(); !slices.ContainsFunc(c.PollRecords(t.Context(), 20).Records(), wanted); time.Sleep(100 * time.Millisecond) {
				require.Less(t, time.Since(began), 2*time.Second)
			}
		}
		pollUntil(func(*kgo.Record) bool { return env.Elapsed() > time.Second })
		for _, p := range others {
			env.AppendLog(stubs[p], rctest.BatchesOf(15, 4, 1000, batchtest.None)...)
		}
		pollUntil(func(r *kgo.Record) bool { return r.Partition > live })
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: others})
		for offset := range int64(5) {
			env.AppendLog(stubs[live], batchtest.Data(offset, offset))
			pollUntil(func(r *kgo.Record) bool { return r.Partition == live })
		}
	})
}
