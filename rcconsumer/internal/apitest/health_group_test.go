package apitest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// requestFault returns a healthFault that fails requests as f specifies.
func requestFault(name string, cause rcconsumer.Cause, text string, f kfake.Fault) healthFault {
	fault := healthFault{name: name, cause: cause, text: text}
	fault.inject, fault.repair = persistentFault(f)
	return fault
}

// thenProduce also produces a record on injection, so that the member has an
// offset to commit.
func (fault healthFault) thenProduce() healthFault {
	begin := fault.inject
	fault.inject = func(env *rctest.Env, hc *rctest.HealthConsumer) {
		begin(env, hc)
		env.Produce(rctest.Topic, 0, "x")
	}
	return fault
}

// thenRejoin also fences the member on injection, so that it must rejoin.
func (fault healthFault) thenRejoin() healthFault {
	begin := fault.inject
	fault.inject = func(env *rctest.Env, hc *rctest.HealthConsumer) {
		begin(env, hc)
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat}, Err: kerr.UnknownMemberID, TopLevel: true, Count: 1})
	}
	return fault
}

var membershipKeys = []kmsg.Key{kmsg.JoinGroup, kmsg.ConsumerGroupHeartbeat}

func groupFaults() []healthFault {
	return []healthFault{
		requestFault("join fails", rcconsumer.CauseGroup, "group membership failed: group g (GROUP_MAX_SIZE_REACHED)",
			kfake.Fault{Keys: membershipKeys, Err: kerr.GroupMaxSizeReached, TopLevel: true}).thenRejoin(),
		requestFault("missing group ACL", rcconsumer.CauseMissingRight, "missing ACL: group g (GROUP_AUTHORIZATION_FAILED)",
			kfake.Fault{Keys: membershipKeys, Err: kerr.GroupAuthorizationFailed, TopLevel: true}).thenRejoin(),
		requestFault("commits fail", rcconsumer.CauseCommit, "offset commit failed: group g (OFFSET_METADATA_TOO_LARGE)",
			kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.OffsetMetadataTooLarge}).thenProduce(),
		requestFault("missing topic ACL on commit", rcconsumer.CauseMissingRight, "missing ACL: group g (TOPIC_AUTHORIZATION_FAILED)",
			kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.TopicAuthorizationFailed}).thenProduce(),
		requestFault("OffsetFetch fails", rcconsumer.CauseGroupOffsets, "committed offsets unavailable: t/0",
			kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Err: kerr.UnstableOffsetCommit}).thenRejoin(),
	}
}

func TestHealthReportsGroupFaults(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]kgo.Opt{"classic": rctest.BalancerOpts["range"], "KIP-848": rctest.BalancerOpts["KIP-848"]} {
		for _, fault := range groupFaults() {
			t.Run(fmt.Sprintf("%s, %s", name, fault.name), func(t *testing.T) {
				rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
					hc := env.NewHealthConsumer(rctest.InGroup(append(opts, kgo.AutoCommitInterval(time.Second))...)...)
					rctest.Eventually(t, "partitions", func() bool { return len(rctest.Assignment(hc.Consumer)) == 2 })
					testFaultAndRecovery(t, env, fault, hc)
				})
			})
		}
	}
}

// kgo does not report an unresponsive coordinator until its retries are
// exhausted.
func TestHealthReportsUnresponsiveCoordinator(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		hc := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		rctest.Eventually(t, "a partition", func() bool { return len(rctest.Assignment(hc.Consumer)) == 1 })
		hc.WaitHealthy(t)
		began := time.Now()
		hang := true
		env.ControlKey(int16(heartbeatKey(opts)), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			if !hang {
				return nil, nil, false
			}
			env.SleepControl(func() {
				select {
				case <-time.After(time.Minute):
				case <-env.Done():
				}
			})
			return nil, errors.New("injected disconnect"), true
		})
		h, r := hc.WaitForCause(t, rcconsumer.CauseGroup)
		require.Contains(t, r.Text, "group g (no heartbeat response)")
		require.WithinDuration(t, began, r.Since, 6*time.Second)
		require.True(t, h.Ready && h.Live)
		env.Locked(func() { hang = false })
		hc.WaitHealthy(t)
	}, "range", "KIP-848")
}

func heartbeatKey(opts []kgo.Opt) kmsg.Key {
	if len(opts) == 1 && fmt.Sprintf("%p", opts[0]) == fmt.Sprintf("%p", rctest.BalancerOpts["KIP-848"][0]) {
		return kmsg.ConsumerGroupHeartbeat
	}
	return kmsg.Heartbeat
}

func TestMemberWithEmptyAssignmentIsHealthy(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		first, second := env.NewHealthConsumer(rctest.InGroup(opts...)...), env.NewHealthConsumer(rctest.InGroup(opts...)...)
		first.WaitHealthy(t)
		second.WaitHealthy(t)
		time.Sleep(rctest.LongIdle)
		first.WaitHealthy(t)
		second.WaitHealthy(t)
		require.Len(t, append(rctest.Assignment(first.Consumer), rctest.Assignment(second.Consumer)...), 1)
	}, "range", "KIP-848")
}

func TestMemberIsNotReadyBeforeJoin(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		reject := env.Fault(kfake.Fault{Keys: membershipKeys, Err: kerr.GroupAuthorizationFailed, TopLevel: true, Count: -1})
		hc := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		hc.WaitForCause(t, rcconsumer.CauseMissingRight)
		for range 10 {
			h, _ := hc.WaitForCause(t, rcconsumer.CauseStarting)
			require.False(t, h.Ready)
			require.True(t, h.Live)
			time.Sleep(time.Minute)
		}
		_, r := hc.WaitForCause(t, rcconsumer.CauseStarting)
		require.Equal(t, "group g: starting: the member has not joined group g yet; since 2000-01-01T00:00:00Z", r.Text)
		reject.Remove()
		hc.WaitHealthy(t)
	}, "range", "KIP-848")
}

// The transactional producer also sends FindCoordinator, which must not be
// mistaken for a pending join.
func TestTransactionalMemberWithoutTopicsIsReady(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		hc := env.NewHealthConsumer(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("later"), kgo.TransactionalID("x"))
		require.NoError(t, hc.BeginTransaction())
		require.NoError(t, hc.ProduceSync(t.Context(), &kgo.Record{Topic: rctest.Topic}).FirstErr())
		require.NoError(t, hc.EndTransaction(t.Context(), kgo.TryCommit))
		rctest.Eventually(t, "the member to be ready without joining", func() bool { return hc.Health().Ready })
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseTopic}, rctest.Causes(hc.Health()))
		hc.AddConsumeTopics(rctest.Topic)
		hc.PurgeTopicsFromConsuming("later")
		hc.WaitHealthy(t)
		require.Equal(t, []string{"t/0"}, rctest.Assignment(hc.Consumer))

		hc = env.NewHealthConsumer(kgo.ConsumerGroup("h"), kgo.ConsumeRegex(), kgo.ConsumeTopics("^later"), kgo.TransactionalID("y"), kgo.MetadataMaxAge(10*time.Second))
		_, _, err := hc.ProducerID(t.Context())
		require.NoError(t, err)
		hc.WaitHealthy(t)
		time.Sleep(time.Minute)
		hc.WaitHealthy(t)
		require.NoError(t, env.CreateTopic("later", 1, nil))
		rctest.Eventually(t, "the topic", func() bool { return len(rctest.Assignment(hc.Consumer)) == 1 })
		hc.WaitHealthy(t)
	})
}

func TestMemberWithoutCoordinatorIsNotReady(t *testing.T) {
	pattern := []kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$")}
	for name, opts := range map[string][]kgo.Opt{
		"classic": rctest.InGroup(), "KIP-848": rctest.InGroup(rctest.BalancerOpts["KIP-848"]...), "pattern": pattern, "pattern, KIP-848": append(pattern, rctest.BalancerOpts["KIP-848"]...),
	} {
		t.Run(name, func(t *testing.T) { testNotReadyWithoutCoordinator(t, opts) })
	}
}

func testNotReadyWithoutCoordinator(t *testing.T, opts []kgo.Opt) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		reject := true
		env.ControlKey(int16(kmsg.FindCoordinator), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			resp := kreq.ResponseKind().(*kmsg.FindCoordinatorResponse)
			for _, k := range kreq.(*kmsg.FindCoordinatorRequest).CoordinatorKeys {
				resp.Coordinators = append(resp.Coordinators, kmsg.FindCoordinatorResponseCoordinator{Key: k, ErrorCode: kerr.CoordinatorNotAvailable.Code})
			}
			var handled bool
			env.Locked(func() { handled = reject })
			return resp, nil, handled
		})
		hc := env.NewHealthConsumer(opts...)
		for range 20 {
			time.Sleep(time.Second)
			require.False(t, hc.Health().Ready)
		}
		env.Locked(func() { reject = false })
		hc.WaitHealthy(t)
	})
}

func TestHealthAfterLeaveGroup(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		hc := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		hc.WaitHealthy(t)
		hc.LeaveGroup()
		rctest.Eventually(t, "the member to leave the group", func() bool { return !hc.Health().Live })
		h := hc.Health()
		require.False(t, h.Ready)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseLeftGroup}, rctest.Causes(h))
	}, "range", "KIP-848")
}

// A member that exceeds MaxPollInterval recovers at its next poll, unless it
// subscribes by regex.
func TestHealthReportsMaxPollInterval(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		hc := env.NewHealthConsumer(rctest.InGroup(append(opts, rcconsumer.MaxPollInterval(30*time.Second))...)...)
		rctest.Eventually(t, "a partition", func() bool { return len(rctest.Assignment(hc.Consumer)) == 1 })
		hc.WaitHealthy(t)
		hc.StopPolling()
		stopped := time.Now()
		h, r := hc.WaitForCause(t, rcconsumer.CausePollInterval)
		require.False(t, h.Ready)
		require.True(t, h.Live)
		require.WithinDuration(t, stopped, r.Since, time.Second)
		require.Contains(t, r.Text, "MaxPollInterval exceeded: group g (no poll for 30s)")
		time.Sleep(rctest.LongIdle)
		require.Equal(t, time.Since(r.Since), hc.Health().Details[0].Age)
		hc.StartPolling()
		hc.WaitHealthy(t)

		regexMember := env.NewHealthConsumer(append(opts, kgo.ConsumerGroup("r"), kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"), rcconsumer.MaxPollInterval(30*time.Second))...)
		rctest.Eventually(t, "a partition", func() bool { return len(rctest.Assignment(regexMember.Consumer)) == 1 })
		regexMember.StopPolling()
		h, r = regexMember.WaitForCause(t, rcconsumer.CauseLeftGroup)
		require.Contains(t, r.Text, "the member has left its group: group r (no poll for 30s)")
		require.False(t, h.Ready)
		rctest.Eventually(t, "the member to leave the group", func() bool { return !regexMember.Health().Live })
		regexMember.StartPolling()
		time.Sleep(rctest.LongIdle)
		require.False(t, regexMember.Health().Ready || regexMember.Health().Live)
	}, "range", "KIP-848")
}

// Time spent in application callbacks is not a group failure.
func TestHealthIgnoresSlowCallbacks(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		calls := 0
		slowCallback := func() { calls++; time.Sleep(30 * time.Second) }
		hc := env.NewHealthConsumer(rctest.InGroup(append(opts,
			rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { slowCallback() }),
			rcconsumer.OnOffsetsFetched(func(context.Context, *rcconsumer.Consumer, *kmsg.OffsetFetchResponse) error {
				slowCallback()
				return nil
			}),
			kgo.AdjustFetchOffsetsFn(func(_ context.Context, m map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
				slowCallback()
				return m, nil
			}),
		)...)...)
		hc.WaitHealthy(t)
		for deadline := time.Now().Add(100 * time.Second); time.Now().Before(deadline); time.Sleep(time.Second) {
			require.Empty(t, hc.Health().Reasons)
		}
		require.Equal(t, 3, calls)
		require.Equal(t, []string{"t/0"}, rctest.Assignment(hc.Consumer))
	}, "range", "KIP-848")
}

// Health reports a partition whose OffsetFetch failed, but not one that
// AdjustFetchOffsetsFn removed.
func TestHealthOfPartitionWithoutStartOffset(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		leaveOut := func(_ context.Context, m map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			delete(m[rctest.Topic], 1)
			return m, nil
		}
		hc := env.NewHealthConsumer(rctest.InGroup(kgo.AdjustFetchOffsetsFn(leaveOut))...)
		rctest.Eventually(t, "partitions", func() bool { return len(rctest.Assignment(hc.Consumer)) == 2 })
		hc.WaitHealthy(t)
		hc.Close()

		env.FailOffsetFetch(kerr.TopicAuthorizationFailed, -1, 0)
		hc = env.NewHealthConsumer(rctest.InGroup()...)
		rctest.Eventually(t, "the join", func() bool { return hc.Health().Ready }) // kgo fetches offsets while it reports the assignment
		h, r := hc.WaitForCause(t, rcconsumer.CauseStopped)
		require.True(t, h.Ready)
		require.Contains(t, r.Text, "t/0 (OffsetFetch failed for the partition)")
		rctest.Seek(hc.Consumer, 0)
		hc.WaitHealthy(t)
	})
}

// A member does not join until its topic exists. If the topic appears shortly
// after startup, the member must not be ready before it joins.
func TestMemberIsNotReadyBetweenMetadataAndJoin(t *testing.T) {
	rctest.ForEachBalancer(t, 0, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		hc := env.NewHealthConsumer(rctest.InGroup(append(opts, kgo.MetadataMinAge(100*time.Millisecond), kgo.MetadataMaxAge(time.Second))...)...)
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			require.False(t, hc.Health().Ready)
		}
		require.NoError(t, env.CreateTopic(rctest.Topic, 1, nil))
		hc.WaitHealthy(t)
		_, generation := hc.GroupMetadata()
		require.Positive(t, generation)
	}, "range", "KIP-848")
}

// Waiting for other members to rejoin must not be reported as an unresponsive
// coordinator.
func TestHealthIgnoresSlowRebalance(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		eager := kgo.Balancers(kgo.RangeBalancer())
		held := make(chan struct{})
		slow := env.NewHealthConsumer(rctest.InGroup(eager, rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { <-held }))...)
		defer func() { close(held) }()
		slow.WaitHealthy(t)
		second := env.NewHealthConsumer(rctest.InGroup(eager)...)
		time.Sleep(50 * time.Second)
		held <- struct{}{}
		second.WaitHealthy(t)
		third := env.NewHealthConsumer(rctest.InGroup(eager)...)
		for range 50 {
			time.Sleep(time.Second)
			require.Empty(t, second.Health().Reasons)
		}
		held <- struct{}{}
		third.WaitHealthy(t)
	})
}

// A member that has lost its partitions contacts only its coordinator. If that
// broker is down, every request fails although the cluster is up.
func TestUnreachableCoordinatorIsNotClusterOutage(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		_, _, err := env.AddNode(-1, 9093)
		require.NoError(t, err)
		hc := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		hc.WaitHealthy(t)
		hc.Link.Disconnect(env.ListenAddrs()[env.CoordinatorFor("g")])
		for range 300 {
			time.Sleep(time.Second)
			h := hc.Health()
			require.True(t, h.Ready && h.Live, "%q", h.Reasons)
		}
		_, r := hc.WaitForCause(t, rcconsumer.CauseGroup)
		require.Greater(t, r.Age, 4*time.Minute)
		hc.Link.Restore()
		hc.WaitHealthy(t)
	}, "range", "KIP-848")
}

// Even a short successful session clears earlier group failures.
func TestGroupRecoveryResetsFailureAge(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		hc := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		rctest.Eventually(t, "a partition", func() bool { return len(rctest.Assignment(hc.Consumer)) == 1 })
		for range 3 {
			hc.WaitHealthy(t)
			time.Sleep(20 * time.Second) // some heartbeats
			began := time.Now()
			hc.Link.Disconnect()
			_, r := hc.WaitForCause(t, rcconsumer.CauseGroup)
			require.WithinDuration(t, began, r.Since, 6*time.Second, "the failure may date from the last successful heartbeat")
			hc.Link.Restore()
		}
	}, "range", "cooperative", "KIP-848")
}

// A killed member stays in the group until its session times out. Health must
// explain why its replacement cannot join yet.
func TestHealthReportsWaitForDeadMember(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		killed := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		killed.WaitHealthy(t)
		killed.Link.Disconnect()
		hc := env.NewHealthConsumer(rctest.InGroup(opts...)...)
		h, r := hc.WaitForCause(t, rcconsumer.CauseStarting, "the member has not joined group g yet: the coordinator is waiting for other members")
		require.False(t, h.Ready)
		require.GreaterOrEqual(t, r.Age, 3*time.Second)
		hc.WaitHealthy(t)
	}, "range")
}
