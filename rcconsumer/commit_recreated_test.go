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
func forEachTopicIDSupport(t *testing.T, test func(*testing.T, *Env)) {
	t.Helper()
	t.Parallel()
	for name, opts := range map[string][]kfake.Opt{"by ID": nil, "commit by name": {withoutTopicIDs(13)}, "all by name": {withoutTopicIDs(12)}} {
		t.Run(name, func(t *testing.T) { WithEnv(t, 1, 1, test, opts...) })
	}
}

func TestOffsetOfUnknownOriginIsNotCommittedToRecreatedTopic(t *testing.T) {
	rebuilt := &kgo.Record{Topic: Topic, Offset: 99, LeaderEpoch: -1}
	old := map[string]map[int32]kgo.EpochOffset{Topic: {0: {Epoch: -1, Offset: 100}}}
	for name, test := range map[string]struct {
		mark   func(*rcconsumer.Consumer)
		commit func(context.Context, *rcconsumer.Consumer) error
	}{
		"MarkCommitOffsets": {mark: func(c *rcconsumer.Consumer) { c.MarkCommitOffsets(old) }},
		"MarkCommitRecords": {mark: func(c *rcconsumer.Consumer) { c.MarkCommitRecords(rebuilt) }},
		"CommitRecords":     {commit: func(ctx context.Context, c *rcconsumer.Consumer) error { return c.CommitRecords(ctx, rebuilt) }},
		"CommitOffsetsSync": {commit: func(_ context.Context, c *rcconsumer.Consumer) error { return CommitError(c, 100) }},
		"PreCommitFnContext": {commit: func(ctx context.Context, c *rcconsumer.Consumer) error {
			return c.CommitUncommittedOffsets(kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Offset = 100
				return nil
			}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
				var log WarningLog
				env.Produce(Topic, 0, Values(100)...)
				c := env.Consumer(InGroup(kgo.AutoCommitMarks(), kgo.WithLogger(&log))...)
				Read(t, c, 100)
				env.RecreateTopic()
				env.Produce(Topic, 0, Values(10)...)
				CollectRecords(t, c, 10)
				if test.mark != nil {
					test.mark(c)
					require.NoError(t, c.CommitMarkedOffsets(t.Context()))
					require.Contains(t, log.Lines(), "ignoring a marked offset of a deleted topic")
				} else {
					require.ErrorIs(t, test.commit(t.Context(), c), kerr.UnknownTopicID)
				}
				require.EqualValues(t, -1, env.Committed(0))

				require.NoError(t, CommitError(c, 10), "the new topic explains this offset")
				require.NoError(t, CommitError(c, 101), "the old topic does not explain this one")
				Seek(c, 50)
				require.NoError(t, CommitError(c, 50), "a seek confirms an offset")
			})
		})
	}
}

func TestGroupRestartsRecreatedTopicByResetPolicy(t *testing.T) {
	fromEnd := []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
	for name, meanwhile := range map[string]func(*rcconsumer.Consumer){
		"steady":    func(*rcconsumer.Consumer) {},
		"rebalance": func(c *rcconsumer.Consumer) { c.PauseFetchTopics(Topic); c.ForceRebalance() },
	} {
		t.Run(name, func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
				env.Produce(Topic, 0, Values(3)...)
				c := env.Consumer(InGroup(append(fromEnd, ManualCommit, kgo.Balancers(kgo.RangeBalancer()))...)...)
				RequireEmptyPoll(t, c, 10*time.Second)
				meanwhile(c)
				env.RecreateTopic()
				env.Produce(Topic, 0, Values(5)...)
				c.ResumeFetchTopics(Topic)
				env.Sleep(30 * time.Second)
				require.Equal(t, OffsetRange(0, 4), OffsetsOf(CollectRecords(t, c, 5)))
				c.ForceRebalance()
				require.Equal(t, OffsetRange(0, 4), OffsetsOf(CollectRecords(t, c, 5)), "nothing was committed")
			})
		})
	}
}

func TestGroupStopsRecreatedTopicUnderNoResetOffset(t *testing.T) {
	forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(3)...)
		c := env.Consumer(InGroup(ManualCommit, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)
		RequireEmptyPoll(t, c, 10*time.Second)
		env.RecreateTopic()
		env.Produce(Topic, 0, Values(5)...)
		env.Sleep(30 * time.Second)
		require.ErrorIs(t, PollError(t, c).Err, kerr.UnknownTopicID)
		require.False(t, Position(c).CaughtUp())
		Seek(c, 0)
		require.Equal(t, OffsetRange(0, 4), OffsetsOf(CollectRecords(t, c, 5)))
	})
}

// The new topic may be shorter or longer than the old position, and the member may have
// had time to notice it or not.
func TestOldRecordsAreNotCommittedByName(t *testing.T) {
	for _, size := range []int{2, 12} {
		for _, delay := range []time.Duration{time.Second, 15 * time.Second} {
			for _, paused := range [][]string{nil, {Topic}} {
				t.Run(fmt.Sprint(size, " records ", delay, " paused ", paused), func(t *testing.T) {
					forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
						env.Produce(Topic, 0, Values(10)...)
						c := env.Consumer(InGroup(ManualCommit)...)
						old := Read(t, c, 10)
						c.PauseFetchTopics(paused...)
						env.Sleep(time.Second)
						env.RecreateTopic()
						require.NoError(t, env.MoveTopicPartition(Topic, 0, 0)) // the same leader epoch as before
						env.Produce(Topic, 0, Values(size)...)
						env.Sleep(delay)
						require.Error(t, c.CommitRecords(t.Context(), old...))
						c.Close()
						env.Produce(Topic, 0, Values(15-size)...)
						require.Equal(t, OffsetRange(0, 14), ReadOffsets(t, env.Consumer(InGroup(ManualCommit)...), 15))
					})
				})
			}
		}
	}
}

func TestSessionDoesNotCommitOldOffsets(t *testing.T) {
	start := func(t *testing.T, env *Env) *rcconsumer.GroupTransactSession {
		t.Helper()
		env.Produce(Topic, 0, Values(10)...)
		s, err := rcconsumer.NewGroupTransactSession(append(env.Options(), InGroup(kgo.TransactionalID("x"))...)...)
		require.NoError(t, err)
		t.Cleanup(s.Close)
		require.NoError(t, s.Begin())
		Read(t, s.Client(), 10)
		s.Client().PauseFetchTopics(Topic)
		env.Sleep(time.Second)
		env.RecreateTopic()
		env.Produce(Topic, 0, Values(2)...)
		return s
	}
	requireAbort := func(ctx context.Context, t *testing.T, env *Env, s *rcconsumer.GroupTransactSession) {
		t.Helper()
		committed, _ := s.End(ctx, kgo.TryCommit)
		require.False(t, committed)
		require.EqualValues(t, -1, env.Committed(0))
	}
	t.Run("unnoticed recreation", func(t *testing.T) {
		forEachTopicIDSupport(t, func(t *testing.T, env *Env) { requireAbort(t.Context(), t, env, start(t, env)) })
	})
	t.Run("PreTxnCommitFnContext", func(t *testing.T) {
		forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
			s := start(t, env)
			s.Client().ResumeFetchTopics(Topic)
			env.Sleep(30 * time.Second)
			requireAbort(t.Context(), t, env, s)
			require.NoError(t, s.Begin())
			CollectRecords(t, s, 2)
			requireAbort(kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Offset = 10
				return nil
			}), t, env, s)
		})
	})
}

func TestCommitByNameFailsIfTheTopicIDCannotBeVerified(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		c := env.Consumer(InGroup(ManualCommit)...)
		records := Read(t, c, 10)
		env.Update(func() { env.DisconnectMetadata = true })
		require.ErrorContains(t, c.CommitRecords(t.Context(), records...), "verifying topic IDs")
		require.EqualValues(t, -1, env.Committed(0))
		env.Update(func() { env.DisconnectMetadata = false })
		env.Sleep(time.Second)
		env.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := env.MetadataResponse(req, [16]byte{}, [2]int32{-1, -1})
			resp.Topics[0].ErrorCode = kerr.LeaderNotAvailable.Code
			return resp, nil, true
		})
		require.ErrorIs(t, c.CommitRecords(t.Context(), records...), kerr.LeaderNotAvailable)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: Topic, Err: kerr.UnknownTopicOrPartition, Count: 1})
		require.NoError(t, c.CommitRecords(t.Context(), records...))
	}, withoutTopicIDs(12))
}

func TestCommitsByNameDoNotDelayEndOffsets(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, "a")
		c := env.Consumer(InGroup(ManualCommit)...)
		Read(t, c, 1)
		c.PauseFetchTopics(Topic)
		env.Sleep(time.Second)
		env.Produce(Topic, 0, "b")
		for range 5 {
			require.NoError(t, CommitError(c, 1))
			env.Sleep(rcconsumer.DefaultStableOffsetInterval / 5)
		}
		require.EqualValues(t, 1, Position(c).ReadableLag())
	}, withoutTopicIDs(12))
}

func TestCommitFailureOfOldTopicLeavesHealth(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		c := env.Consumer(InGroup(ManualCommit)...)
		old := Read(t, c, 10)
		c.PauseFetchTopics(Topic)
		env.Sleep(time.Second)
		env.RecreateTopic()
		require.ErrorIs(t, c.CommitRecords(t.Context(), old...), kerr.UnknownTopicID)
		env.Produce(Topic, 0, "new")
		c.ResumeFetchTopics(Topic)
		CollectRecords(t, c, 1)
		Eventually(t, "no reason", func() bool { return len(c.Health().Reasons) == 0 })
	})
}

// A commit by name can reach the coordinator just after the recreation.
func TestOwnCommitOfOldTopicIsIgnored(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(10)...)
		link := env.NewLink()
		c := env.Consumer(InGroup(ManualCommit, link.Option())...)
		old := Read(t, c, 10)
		link.SetRule(func(r rctest.Request) bool {
			if r.Key() == kmsg.OffsetCommit {
				env.RecreateTopic()
			}
			return false
		})
		c.PauseFetchTopics(Topic)
		env.Sleep(time.Second)
		require.NoError(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, 10, env.Committed(0))
		link.SetRule(nil)
		env.Produce(Topic, 0, Values(15)...)
		c.ResumeFetchTopics(Topic)
		require.Equal(t, OffsetRange(0, 14), OffsetsOf(CollectRecords(t, c, 15)))
	}, withoutTopicIDs(13))
}

func TestRecreationIsNoticedWithoutAFetchByID(t *testing.T) {
	for _, paused := range [][]string{nil, {Topic}} {
		t.Run(fmt.Sprint("paused ", paused), func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
				env.Produce(Topic, 0, Values(10)...)
				c := env.Consumer(StartAt(0))
				Read(t, c, 10)
				c.PauseFetchTopics(Topic)
				env.Sleep(time.Second)
				env.RecreateTopic()
				require.NoError(t, env.MoveTopicPartition(Topic, 0, 0))
				env.Produce(Topic, 0, Values(10)...)
				c.ResumeFetchTopics(Topic)
				c.PauseFetchTopics(paused...)
				env.Sleep(rcconsumer.DefaultStableOffsetInterval)
				require.False(t, Position(c).CaughtUp())
				c.ResumeFetchTopics(Topic)
				require.Equal(t, OffsetRange(0, 9), ReadOffsets(t, c, 10))
			})
		})
	}
}

// kgo drops a deleted topic from a regex subscription, so no partition knows its ID.
func TestOldOffsetIsNotCommittedToUnsubscribedTopic(t *testing.T) {
	forEachTopicIDSupport(t, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, Values(100)...)
		c := env.Consumer(InGroup(kgo.ConsumeRegex(), ManualCommit)...)
		CollectRecords(t, c, 100)
		require.NoError(t, env.DeleteTopic(Topic))
		env.Sleep(2 * time.Minute)
		require.Empty(t, c.GetConsumeTopics())
		require.NoError(t, env.CreateTopic(Topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), &kgo.Record{Topic: Topic, Offset: 99, LeaderEpoch: -1}))
		require.Error(t, CommitError(c, 100))
		require.EqualValues(t, -1, env.Committed(0))
	})
}

func TestPartitionAddedAfterRecreationUsesTheStartOffset(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		var resets ResetHook
		env.Produce(Topic, 0, "old")
		c := env.Consumer(InGroup(ManualCommit, rcconsumer.WithHooks(&resets),
			kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))...)
		Read(t, c, 1)
		env.RecreateTopic()
		Eventually(t, "the reported reset", func() bool { return len(resets.All()) == 1 })
		env.AddPartitions(Topic, 2)
		env.Produce(Topic, 1, "x", "y")
		c.ForceMetadataRefresh()
		CollectRecords(t, c, 2)
	})
}

func TestCommitByIDNeedsNoMetadata(t *testing.T) {
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, "a")
		c := env.Consumer(InGroup(ManualCommit)...)
		records := Read(t, c, 1)
		c.PauseFetchTopics(Topic)
		env.Update(func() { env.DisconnectMetadata = true })
		env.Sleep(time.Second)
		require.NoError(t, c.CommitRecords(t.Context(), records...))
	})
}

func TestCommitsByNameShareMetadataFromTheCoordinator(t *testing.T) {
	WithEnv(t, 3, 1, func(t *testing.T, env *Env) {
		env.Produce(Topic, 0, "a")
		c := env.Consumer(InGroup(ManualCommit)...)
		Read(t, c, 1)
		env.Sleep(500 * time.Millisecond)
		var requests, elsewhere atomic.Int32
		coordinator := env.CoordinatorFor("g")
		env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
			if requests.Add(1); env.CurrentNode() != coordinator {
				elsewhere.Add(1)
			}
			return nil, nil, false
		})
		for range 100 {
			require.NoError(t, CommitError(c, 1))
			env.Sleep(10 * time.Millisecond)
		}
		require.Equal(t, []int32{4, 0}, []int32{requests.Load(), elsewhere.Load()})
	}, withoutTopicIDs(12))
}
