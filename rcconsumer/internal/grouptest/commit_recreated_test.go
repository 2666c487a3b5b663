package grouptest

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

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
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
func forEachTopicIDSupport(t *testing.T, test func(*testing.T, *rctest.Env)) {
	t.Helper()
	t.Parallel()
	for name, opts := range map[string][]kfake.Opt{"by ID": nil, "commit by name": {withoutTopicIDs(13)}, "all by name": {withoutTopicIDs(12)}} {
		t.Run(name, func(t *testing.T) { rctest.WithEnv(t, 1, 1, test, opts...) })
	}
}

func TestOffsetOfUnknownOriginIsNotCommittedToRecreatedTopic(t *testing.T) {
	rebuilt := &kgo.Record{Topic: rctest.Topic, Offset: 99, LeaderEpoch: -1}
	old := map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: -1, Offset: 100}}}
	for name, test := range map[string]struct {
		mark   func(*rcconsumer.Consumer)
		commit func(context.Context, *rcconsumer.Consumer) error
	}{
		"MarkCommitOffsets": {mark: func(c *rcconsumer.Consumer) { c.MarkCommitOffsets(old) }},
		"MarkCommitRecords": {mark: func(c *rcconsumer.Consumer) { c.MarkCommitRecords(rebuilt) }},
		"CommitRecords":     {commit: func(ctx context.Context, c *rcconsumer.Consumer) error { return c.CommitRecords(ctx, rebuilt) }},
		"CommitOffsetsSync": {commit: func(_ context.Context, c *rcconsumer.Consumer) error { return rctest.CommitError(c, 100) }},
		"PreCommitFnContext": {commit: func(ctx context.Context, c *rcconsumer.Consumer) error {
			return c.CommitUncommittedOffsets(kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Offset = 100
				return nil
			}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
				var log rctest.WarningLog
				env.Produce(rctest.Topic, 0, rctest.Values(100)...)
				c := env.Consumer(rctest.InGroup(kgo.AutoCommitMarks(), kgo.WithLogger(&log))...)
				rctest.Read(t, c, 100)
				env.RecreateTopic()
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				rctest.CollectRecords(t, c, 10)
				if test.mark != nil {
					test.mark(c)
					require.NoError(t, c.CommitMarkedOffsets(t.Context()))
					require.Contains(t, log.Lines(), "ignoring a marked offset of a deleted topic")
				} else {
					require.ErrorIs(t, test.commit(t.Context(), c), kerr.UnknownTopicID)
				}
				require.EqualValues(t, -1, env.Committed(0))

				require.NoError(t, rctest.CommitError(c, 10), "the new topic explains this offset")
				require.NoError(t, rctest.CommitError(c, 101), "the old topic does not explain this one")
				rctest.Seek(c, 50)
				require.NoError(t, rctest.CommitError(c, 50), "a seek confirms an offset")
			})
		})
	}
}

func TestGroupRestartsRecreatedTopicByResetPolicy(t *testing.T) {
	fromEnd := []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
	for name, meanwhile := range map[string]func(*rcconsumer.Consumer){
		"steady":    func(*rcconsumer.Consumer) {},
		"rebalance": func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic); c.ForceRebalance() },
	} {
		t.Run(name, func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(3)...)
				c := env.Consumer(rctest.InGroup(append(fromEnd, rctest.ManualCommit, kgo.Balancers(kgo.RangeBalancer()))...)...)
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				meanwhile(c)
				env.RecreateTopic()
				env.Produce(rctest.Topic, 0, rctest.Values(5)...)
				c.ResumeFetchTopics(rctest.Topic)
				env.Sleep(30 * time.Second)
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.OffsetsOf(rctest.CollectRecords(t, c, 5)))
				c.ForceRebalance()
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.OffsetsOf(rctest.CollectRecords(t, c, 5)), "nothing was committed")
			})
		})
	}
}

func TestGroupStopsRecreatedTopicUnderNoResetOffset(t *testing.T) {
	forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(3)...)
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit, rctest.StartAtEnd, kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		env.RecreateTopic()
		env.Produce(rctest.Topic, 0, rctest.Values(5)...)
		env.Sleep(30 * time.Second)
		require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.UnknownTopicID)
		require.False(t, rctest.Position(c).CaughtUp())
		rctest.Seek(c, 0)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.OffsetsOf(rctest.CollectRecords(t, c, 5)))
	})
}

// The new topic may be shorter or longer than the old position, and the member may have
// had time to notice it or not.
func TestOldRecordsAreNotCommittedByName(t *testing.T) {
	for _, size := range []int{2, 12} {
		for _, delay := range []time.Duration{time.Second, 15 * time.Second} {
			for _, paused := range [][]string{nil, {rctest.Topic}} {
				t.Run(fmt.Sprint(size, " records ", delay, " paused ", paused), func(t *testing.T) {
					kafkatest.SlowCase(t, 4)
					forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
						env.Produce(rctest.Topic, 0, rctest.Values(10)...)
						c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
						old := rctest.Read(t, c, 10)
						c.PauseFetchTopics(paused...)
						env.Sleep(time.Second)
						env.RecreateTopic()
						require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0)) // the same leader epoch as before
						env.Produce(rctest.Topic, 0, rctest.Values(size)...)
						env.Sleep(delay)
						require.Error(t, c.CommitRecords(t.Context(), old...))
						c.Close()
						env.Produce(rctest.Topic, 0, rctest.Values(15-size)...)
						require.Equal(t, rctest.OffsetRange(0, 14), rctest.ReadOffsets(t, env.Consumer(rctest.InGroup(rctest.ManualCommit)...), 15))
					})
				})
			}
		}
	}
}

func TestSessionDoesNotCommitOldOffsets(t *testing.T) {
	start := func(t *testing.T, env *rctest.Env) *rcconsumer.GroupTransactSession {
		t.Helper()
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		s, err := rcconsumer.NewGroupTransactSession(append(env.Options(), rctest.InGroup(kgo.TransactionalID("x"))...)...)
		require.NoError(t, err)
		t.Cleanup(s.Close)
		require.NoError(t, s.Begin())
		rctest.Read(t, s.Client(), 10)
		s.Client().PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Second)
		env.RecreateTopic()
		env.Produce(rctest.Topic, 0, rctest.Values(2)...)
		return s
	}
	requireAbort := func(ctx context.Context, t *testing.T, env *rctest.Env, s *rcconsumer.GroupTransactSession) {
		t.Helper()
		committed, _ := s.End(ctx, kgo.TryCommit)
		require.False(t, committed)
		require.EqualValues(t, -1, env.Committed(0))
	}
	t.Run("unnoticed recreation", func(t *testing.T) {
		forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) { requireAbort(t.Context(), t, env, start(t, env)) })
	})
	t.Run("PreTxnCommitFnContext", func(t *testing.T) {
		forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
			s := start(t, env)
			s.Client().ResumeFetchTopics(rctest.Topic)
			env.Sleep(30 * time.Second)
			requireAbort(t.Context(), t, env, s)
			require.NoError(t, s.Begin())
			rctest.CollectRecords(t, s, 2)
			requireAbort(kgo.PreTxnCommitFnContext(t.Context(), func(req *kmsg.TxnOffsetCommitRequest) error {
				req.Topics[0].Partitions[0].Offset = 10
				return nil
			}), t, env, s)
		})
	})
}

func TestCommitByNameFailsIfTheTopicIDCannotBeVerified(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		records := rctest.Read(t, c, 10)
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
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: rctest.Topic, Err: kerr.UnknownTopicOrPartition, Count: 1})
		require.NoError(t, c.CommitRecords(t.Context(), records...))
	}, withoutTopicIDs(12))
}

func TestCommitsByNameDoNotDelayEndOffsets(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		rctest.Read(t, c, 1)
		c.PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Second)
		env.Produce(rctest.Topic, 0, "b")
		for range 5 {
			require.NoError(t, rctest.CommitError(c, 1))
			env.Sleep(rcconsumer.DefaultStableOffsetInterval / 5)
		}
		require.EqualValues(t, 1, rctest.Position(c).ReadableLag())
	}, withoutTopicIDs(12))
}

func TestCommitFailureOfOldTopicLeavesHealth(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		old := rctest.Read(t, c, 10)
		c.PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Second)
		env.RecreateTopic()
		require.ErrorIs(t, c.CommitRecords(t.Context(), old...), kerr.UnknownTopicID)
		env.Produce(rctest.Topic, 0, "new")
		c.ResumeFetchTopics(rctest.Topic)
		rctest.CollectRecords(t, c, 1)
		rctest.Eventually(t, "no reason", func() bool { return len(c.Health().Reasons) == 0 })
	})
}

// The topic ID decides whether a failure is obsolete, and not how soon it follows the recreation.
func TestCommitFailureOfNewTopicStaysInHealth(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "old")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		rctest.Read(t, c, 1)
		env.RecreateTopic()
		env.Produce(rctest.Topic, 0, "new")
		rctest.CollectRecords(t, c, 1)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownTopicID, Count: -1})
		require.ErrorIs(t, c.CommitUncommittedOffsets(t.Context()), kerr.UnknownTopicID)
		env.Sleep(time.Minute)
		require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseCommit)
	})
}

// A commit by name can reach the coordinator just after the recreation.
func TestOwnCommitOfOldTopicIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		link := env.NewLink()
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit, link.Option())...)
		old := rctest.Read(t, c, 10)
		link.SetRule(func(r testnet.Request) bool {
			if r.Key() == kmsg.OffsetCommit {
				env.RecreateTopic()
			}
			return false
		})
		c.PauseFetchTopics(rctest.Topic)
		env.Sleep(time.Second)
		require.NoError(t, c.CommitRecords(t.Context(), old...))
		require.EqualValues(t, 10, env.Committed(0))
		link.SetRule(nil)
		env.Produce(rctest.Topic, 0, rctest.Values(15)...)
		c.ResumeFetchTopics(rctest.Topic)
		require.Equal(t, rctest.OffsetRange(0, 14), rctest.OffsetsOf(rctest.CollectRecords(t, c, 15)))
	}, withoutTopicIDs(13))
}

func TestRecreationIsNoticedWithoutAFetchByID(t *testing.T) {
	for _, paused := range [][]string{nil, {rctest.Topic}} {
		t.Run(fmt.Sprint("paused ", paused), func(t *testing.T) {
			forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				c := env.Consumer(rctest.StartAt(0))
				rctest.Read(t, c, 10)
				c.PauseFetchTopics(rctest.Topic)
				env.Sleep(time.Second)
				env.RecreateTopic()
				require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 0))
				env.Produce(rctest.Topic, 0, rctest.Values(10)...)
				c.ResumeFetchTopics(rctest.Topic)
				c.PauseFetchTopics(paused...)
				env.Sleep(rcconsumer.DefaultStableOffsetInterval)
				require.False(t, rctest.Position(c).CaughtUp())
				c.ResumeFetchTopics(rctest.Topic)
				require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
			})
		})
	}
}

// kgo drops a deleted topic from a regex subscription, so no partition knows its ID.
func TestOldOffsetIsNotCommittedToUnsubscribedTopic(t *testing.T) {
	forEachTopicIDSupport(t, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(100)...)
		c := env.Consumer(rctest.InGroup(kgo.ConsumeRegex(), rctest.ManualCommit)...)
		rctest.CollectRecords(t, c, 100)
		require.NoError(t, env.DeleteTopic(rctest.Topic))
		env.Sleep(2 * time.Minute)
		require.Empty(t, c.GetConsumeTopics())
		require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
		require.Error(t, c.CommitRecords(t.Context(), &kgo.Record{Topic: rctest.Topic, Offset: 99, LeaderEpoch: -1}))
		require.Error(t, rctest.CommitError(c, 100))
		require.EqualValues(t, -1, env.Committed(0))
	})
}

func TestPartitionAddedAfterRecreationUsesTheStartOffset(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var resets rctest.ResetHook
		env.Produce(rctest.Topic, 0, "old")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit, rcconsumer.WithHooks(&resets),
			kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))...)
		rctest.Read(t, c, 1)
		env.RecreateTopic()
		rctest.Eventually(t, "the reported reset", func() bool { return len(resets.All()) == 1 })
		env.AddPartitions(rctest.Topic, 2)
		env.Produce(rctest.Topic, 1, "x", "y")
		c.ForceMetadataRefresh()
		rctest.CollectRecords(t, c, 2)
	})
}

func TestCommitByIDNeedsNoMetadata(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		records := rctest.Read(t, c, 1)
		c.PauseFetchTopics(rctest.Topic)
		env.Update(func() { env.DisconnectMetadata = true })
		env.Sleep(time.Second)
		require.NoError(t, c.CommitRecords(t.Context(), records...))
	})
}

func TestCommitsByNameShareMetadataFromTheCoordinator(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(rctest.ManualCommit)...)
		rctest.Read(t, c, 1)
		env.Sleep(500 * time.Millisecond)
		var requests, elsewhere atomic.Int32
		coordinator := env.CoordinatorFor("g")
		env.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
			requests.Add(1)
			if env.CurrentNode() != coordinator {
				elsewhere.Add(1)
			}
			return nil, nil, false
		})
		for range 100 {
			require.NoError(t, rctest.CommitError(c, 1))
			env.Sleep(10 * time.Millisecond)
		}
		require.Equal(t, []int32{4, 0}, []int32{requests.Load(), elsewhere.Load()})
	}, withoutTopicIDs(12))
}
