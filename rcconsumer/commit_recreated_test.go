package rcconsumer_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// withoutTopicIDs caps Fetch at the given version, and commits and offset fetches at
// the last versions that name topics.
func withoutTopicIDs(fetch int16) kfake.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), fetch)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	return kfake.MaxVersions(versions)
}

// forEachTopicIDSupport runs test on a cluster with topic IDs in all requests, in Fetch
// only, and in Metadata only.
func forEachTopicIDSupport(t *testing.T, test func(*testing.T, *testEnv)) {
	t.Helper()
	t.Parallel()
	for name, opts := range map[string][]kfake.Opt{"by ID": nil, "commit by name": {withoutTopicIDs(13)}, "all by name": {withoutTopicIDs(12)}} {
		t.Run(name, func(t *testing.T) { withEnv(t, 1, 1, test, opts...) })
	}
}

func TestOffsetOfUnknownOriginIsNotCommittedToRecreatedTopic(t *testing.T) {
	rebuilt := &kgo.Record{Topic: topic, Offset: 99, LeaderEpoch: -1}
	old := map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: 100}}}
	for name, test := range map[string]struct {
		mark   func(*rcconsumer.Consumer)
		commit func(context.Context, *rcconsumer.Consumer) error
	}{
		"MarkCommitOffsets": {mark: func(c *rcconsumer.Consumer) { c.MarkCommitOffsets(old) }},
		"MarkCommitRecords": {mark: func(c *rcconsumer.Consumer) { c.MarkCommitRecords(rebuilt) }},
		"CommitRecords":     {commit: func(ctx context.Context, c *rcconsumer.Consumer) error { return c.CommitRecords(ctx, rebuilt) }},
		"CommitOffsetsSync": {commit: func(_ context.Context, c *rcconsumer.Consumer) error { return commitError(c, 100) }},
		"PreCommitFnContext": {commit: func(ctx context.Context, c *rcconsumer.Consumer) error {
			return c.CommitUncommittedOffsets(kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Offset = 100
				return nil
			}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
				var log warningLog
				env.produce(topic, 0, values(100)...)
				c := env.consumer(inGroup(kgo.AutoCommitMarks(), kgo.WithLogger(&log))...)
				read(t, c, 100)
				env.recreateTopic()
				env.produce(topic, 0, values(10)...)
				collectRecords(t, c, 10)
				if test.mark != nil {
					test.mark(c)
					require.NoError(t, c.CommitMarkedOffsets(t.Context()))
					require.Contains(t, log.read(), "ignoring a marked offset of a deleted topic")
				} else {
					require.ErrorIs(t, test.commit(t.Context(), c), kerr.UnknownTopicID)
				}
				require.EqualValues(t, -1, env.committed(0))

				require.NoError(t, commitError(c, 10), "the new topic explains this offset")
				require.NoError(t, commitError(c, 101), "the old topic does not explain this one")
				seek(c, 50)
				require.NoError(t, commitError(c, 50), "a seek confirms an offset")
			})
		})
	}
}

func TestGroupRestartsRecreatedTopicByResetPolicy(t *testing.T) {
	fromEnd := []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
	for name, meanwhile := range map[string]func(*rcconsumer.Consumer){
		"steady":    func(*rcconsumer.Consumer) {},
		"rebalance": func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic); c.ForceRebalance() },
	} {
		t.Run(name, func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(3)...)
				c := env.consumer(inGroup(append(fromEnd, manualCommit, kgo.Balancers(kgo.RangeBalancer()))...)...)
				requireEmptyPoll(t, c, 10*time.Second)
				meanwhile(c)
				env.recreateTopic()
				env.produce(topic, 0, values(5)...)
				c.ResumeFetchTopics(topic)
				env.sleep(30 * time.Second)
				require.Equal(t, offsetRange(0, 4), offsetsOf(collectRecords(t, c, 5)))
				c.ForceRebalance()
				require.Equal(t, offsetRange(0, 4), offsetsOf(collectRecords(t, c, 5)), "nothing was committed")
			})
		})
	}
}

func TestGroupStopsRecreatedTopicUnderNoResetOffset(t *testing.T) {
	forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(3)...)
		c := env.consumer(inGroup(manualCommit, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)
		requireEmptyPoll(t, c, 10*time.Second)
		env.recreateTopic()
		env.produce(topic, 0, values(5)...)
		env.sleep(30 * time.Second)
		require.ErrorIs(t, pollError(t, c).Err, kerr.UnknownTopicID)
		require.False(t, position(c).CaughtUp())
		seek(c, 0)
		require.Equal(t, offsetRange(0, 4), offsetsOf(collectRecords(t, c, 5)))
	})
}

// The new topic may be shorter or longer than the old position, and the member may have
// had time to notice it or not.
func TestOldRecordsAreNotCommittedByName(t *testing.T) {
	for _, size := range []int{2, 12} {
		for _, delay := range []time.Duration{time.Second, 15 * time.Second} {
			for _, paused := range [][]string{nil, {topic}} {
				t.Run(fmt.Sprint(size, " records ", delay, " paused ", paused), func(t *testing.T) {
					forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
						env.produce(topic, 0, values(10)...)
						c := env.consumer(inGroup(manualCommit)...)
						old := read(t, c, 10)
						c.PauseFetchTopics(paused...)
						env.sleep(time.Second)
						env.recreateTopic()
						require.NoError(t, env.MoveTopicPartition(topic, 0, 0)) // the same leader epoch as before
						env.produce(topic, 0, values(size)...)
						env.sleep(delay)
						require.Error(t, c.CommitRecords(t.Context(), old...))
						c.Close()
						env.produce(topic, 0, values(15-size)...)
						require.Equal(t, offsetRange(0, 14), readOffsets(t, env.consumer(inGroup(manualCommit)...), 15))
					})
				})
			}
		}
	}
}

func TestSessionDoesNotCommitOldOffsets(t *testing.T) {
	start := func(t *testing.T, env *testEnv) *rcconsumer.GroupTransactSession {
		t.Helper()
		env.produce(topic, 0, values(10)...)
		s, err := rcconsumer.NewGroupTransactSession(append(env.opts(), inGroup(kgo.TransactionalID("x"))...)...)
		require.NoError(t, err)
		t.Cleanup(s.Close)
		require.NoError(t, s.Begin())
		read(t, s.Client(), 10)
		s.Client().PauseFetchTopics(topic)
		env.sleep(time.Second)
		env.recreateTopic()
		env.produce(topic, 0, values(2)...)
		return s
	}
	requireAbort := func(ctx context.Context, t *testing.T, env *testEnv, s *rcconsumer.GroupTransactSession) {
		t.Helper()
		committed, _ := s.End(ctx, kgo.TryCommit)
		require.False(t, committed)
		require.EqualValues(t, -1, env.committed(0))
	}
	t.Run("unnoticed recreation", func(t *testing.T) {
		forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) { requireAbort(t.Context(), t, env, start(t, env)) })
	})
	t.Run("PreTxnCommitFnContext", func(t *testing.T) {
		forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
			s := start(t, env)
			s.Client().ResumeFetchTopics(topic)
			env.sleep(30 * time.Second)
			requireAbort(t.Context(), t, env, s)
			require.NoError(t, s.Begin())
			collectRecords(t, s, 2)
			requireAbort(kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Offset = 10
				return nil
			}), t, env, s)
		})
	})
}

func TestCommitByNameFailsIfTheTopicIDCannotBeVerified(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(inGroup(manualCommit)...)
		records := read(t, c, 10)
		env.update(func() { env.disconnectMetadata = true })
		require.ErrorContains(t, c.CommitRecords(t.Context(), records...), "verifying topic IDs")
		require.EqualValues(t, -1, env.committed(0))
		env.update(func() { env.disconnectMetadata = false })
		env.sleep(time.Second)
		env.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := env.metadataResponse(req, [16]byte{}, [2]int32{-1, -1})
			resp.Topics[0].ErrorCode = kerr.LeaderNotAvailable.Code
			return resp, nil, true
		})
		require.ErrorIs(t, c.CommitRecords(t.Context(), records...), kerr.LeaderNotAvailable)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: topic, Err: kerr.UnknownTopicOrPartition, Count: 1})
		require.NoError(t, c.CommitRecords(t.Context(), records...))
	}, withoutTopicIDs(12))
}

func TestCommitsByNameDoNotDelayEndOffsets(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(manualCommit)...)
		read(t, c, 1)
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		env.produce(topic, 0, "b")
		for range 5 {
			require.NoError(t, commitError(c, 1))
			env.sleep(rcconsumer.DefaultStableOffsetInterval / 5)
		}
		require.EqualValues(t, 1, position(c).ReadableLag())
	}, withoutTopicIDs(12))
}

func TestCommitFailureOfOldTopicLeavesHealth(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		c := env.consumer(inGroup(manualCommit)...)
		old := read(t, c, 10)
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		env.recreateTopic()
		require.ErrorIs(t, c.CommitRecords(t.Context(), old...), kerr.UnknownTopicID)
		env.produce(topic, 0, "new")
		c.ResumeFetchTopics(topic)
		collectRecords(t, c, 1)
		eventually(t, "no reason", func() bool { return len(c.Health().Reasons) == 0 })
	})
}

// A commit by name can reach the coordinator just after the recreation.
func TestOwnCommitOfOldTopicIsIgnored(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(10)...)
		link := env.newLink()
		c := env.consumer(inGroup(manualCommit, link.Option())...)
		old := read(t, c, 10)
		link.SetRule(func(r rctest.Request) bool {
			if r.Key() == kmsg.OffsetCommit {
				env.recreateTopic()
			}
			return false
		})
		c.PauseFetchTopics(topic)
		env.sleep(time.Second)
		require.NoError(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, 10, env.committed(0))
		link.SetRule(nil)
		env.produce(topic, 0, values(15)...)
		c.ResumeFetchTopics(topic)
		require.Equal(t, offsetRange(0, 14), offsetsOf(collectRecords(t, c, 15)))
	}, withoutTopicIDs(13))
}

func TestRecreationIsNoticedWithoutAFetchByID(t *testing.T) {
	for _, paused := range [][]string{nil, {topic}} {
		t.Run(fmt.Sprint("paused ", paused), func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(10)...)
				c := env.consumer(startAt(0))
				read(t, c, 10)
				c.PauseFetchTopics(topic)
				env.sleep(time.Second)
				env.recreateTopic()
				require.NoError(t, env.MoveTopicPartition(topic, 0, 0))
				env.produce(topic, 0, values(10)...)
				c.ResumeFetchTopics(topic)
				c.PauseFetchTopics(paused...)
				env.sleep(rcconsumer.DefaultStableOffsetInterval)
				require.False(t, position(c).CaughtUp())
				c.ResumeFetchTopics(topic)
				require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
			})
		})
	}
}

// kgo drops a deleted topic from a regex subscription, so no partition knows its ID.
func TestOldOffsetIsNotCommittedToUnsubscribedTopic(t *testing.T) {
	forEachTopicIDSupport(t, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, values(100)...)
		c := env.consumer(inGroup(kgo.ConsumeRegex(), manualCommit)...)
		collectRecords(t, c, 100)
		require.NoError(t, env.DeleteTopic(topic))
		env.sleep(2 * time.Minute)
		require.Empty(t, c.GetConsumeTopics())
		require.NoError(t, env.CreateTopic(topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), &kgo.Record{Topic: topic, Offset: 99, LeaderEpoch: -1}))
		require.Error(t, commitError(c, 100))
		require.EqualValues(t, -1, env.committed(0))
	})
}

func TestPartitionAddedAfterRecreationUsesTheStartOffset(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		var resets resetHook
		env.produce(topic, 0, "old")
		c := env.consumer(inGroup(manualCommit, rcconsumer.WithHooks(&resets),
			kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))...)
		read(t, c, 1)
		env.recreateTopic()
		eventually(t, "the reported reset", func() bool { return len(resets.all()) == 1 })
		env.addPartitions(topic, 2)
		env.produce(topic, 1, "x", "y")
		c.ForceMetadataRefresh()
		collectRecords(t, c, 2)
	})
}

func TestCommitByIDNeedsNoMetadata(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(manualCommit)...)
		records := read(t, c, 1)
		c.PauseFetchTopics(topic)
		env.update(func() { env.disconnectMetadata = true })
		env.sleep(time.Second)
		require.NoError(t, c.CommitRecords(t.Context(), records...))
	})
}

func TestCommitsByNameShareMetadataFromTheCoordinator(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(manualCommit)...)
		read(t, c, 1)
		env.sleep(500 * time.Millisecond)
		var requests, elsewhere atomic.Int32
		coordinator := env.CoordinatorFor("g")
		env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
			if requests.Add(1); env.CurrentNode() != coordinator {
				elsewhere.Add(1)
			}
			return nil, nil, false
		})
		for range 100 {
			require.NoError(t, commitError(c, 1))
			env.sleep(10 * time.Millisecond)
		}
		require.Equal(t, []int32{4, 0}, []int32{requests.Load(), elsewhere.Load()})
	}, withoutTopicIDs(12))
}
