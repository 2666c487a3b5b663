package grouptest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// logLines is a slog handler that records messages.
type logLines struct {
	slog.Handler
	mu    sync.Mutex
	lines []string
}

func (*logLines) Enabled(context.Context, slog.Level) bool { return true }

func (l *logLines) Handle(_ context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, r.Message)
	return nil
}

func (l *logLines) contains(part string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.lines, func(s string) bool { return strings.Contains(s, part) })
}

func TestCloseWithoutAllowRebalanceTimesOut(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		lines := &logLines{}
		env.Produce(rctest.Topic, 0, "a")
		opts = append(opts, kgo.BlockRebalanceOnPoll(), kgo.RebalanceTimeout(7*time.Second))
		c := env.Consumer(rctest.InGroup(append(opts, rcconsumer.WithSlog(slog.New(lines)))...)...)
		require.Len(t, c.PollFetches(t.Context()).Records(), 1)
		began := time.Now()
		c.Close()
		require.InDelta(t, 7, time.Since(began).Seconds(), 0.5)
		require.True(t, lines.contains("Close timed out waiting for AllowRebalance"))
		require.EqualValues(t, -1, env.Committed(0), "the record was never acknowledged")

		d := env.Consumer(rctest.InGroup(opts...)...)
		require.Len(t, d.PollFetches(t.Context()).Records(), 1)
		began = time.Now()
		d.CloseAllowingRebalance()
		require.Less(t, time.Since(began), time.Second)
		require.Empty(t, env.GroupInfo("g").Members)
	}, "range", "KIP-848")
}

func TestGroupCloseReturnsInEveryState(t *testing.T) {
	slow := func(context.Context, *rcconsumer.Consumer, map[string][]int32) { time.Sleep(5 * time.Second) }
	joining := func(*testing.T, *rctest.Env, *rcconsumer.Consumer, *testnet.Link) {}
	for name, tt := range map[string]struct {
		opts   []kgo.Opt
		before func(*testing.T, *rctest.Env, *rcconsumer.Consumer, *testnet.Link)
		limit  time.Duration
	}{
		"reading": {before: func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer, _ *testnet.Link) {
			rctest.ReadOffsets(t, c, 1)
		}, limit: time.Second},
		"during the join":      {before: joining, limit: 10 * time.Second},
		"during an assignment": {opts: []kgo.Opt{rcconsumer.OnPartitionsAssigned(slow)}, before: waitForAssignment, limit: 10 * time.Second},
		"during a revocation": {opts: []kgo.Opt{rcconsumer.OnPartitionsRevoked(slow)}, limit: 15 * time.Second, before: func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer, _ *testnet.Link) {
			rctest.ReadOffsets(t, c, 1)
			env.Join(nil)
			time.Sleep(4 * time.Second)
		}},
		"connection lost": {limit: time.Minute, before: func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer, link *testnet.Link) {
			rctest.ReadOffsets(t, c, 1)
			link.Disconnect()
			time.Sleep(time.Second)
		}},
		"never connected": {limit: 10 * time.Second, opts: []kgo.Opt{kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") })}, before: joining},
		"already left": {limit: time.Second, before: func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer, _ *testnet.Link) {
			rctest.ReadOffsets(t, c, 1)
			c.LeaveGroup()
		}},
		"leaving": {limit: 5 * time.Second, before: func(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer, _ *testnet.Link) {
			rctest.ReadOffsets(t, c, 1)
			require.NoError(t, c.LeaveGroupContext(rctest.NoWait))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				env.Produce(rctest.Topic, 0, "a")
				link := env.NewLink()
				c := env.Consumer(rctest.InGroup(append(append(opts, link.Option(), kgo.RetryTimeout(20*time.Second)), tt.opts...)...)...)
				tt.before(t, env, c, link)
				poll := make(chan kgo.Fetches)
				go func() {
					for {
						if fs := c.PollFetches(context.Background()); fs.IsClientClosed() {
							poll <- fs
							return
						}
					}
				}()
				began := time.Now()
				var all sync.WaitGroup
				for range 3 {
					all.Go(c.Close)
				}
				all.Wait()
				require.LessOrEqual(t, time.Since(began), tt.limit)
				require.True(t, (<-poll).IsClientClosed())
				c.Close()
			}, "range", "cooperative", "KIP-848")
		})
	}
}

func waitForAssignment(t *testing.T, _ *rctest.Env, c *rcconsumer.Consumer, _ *testnet.Link) {
	rctest.Eventually(t, "the assignment", func() bool { return len(rctest.Assignment(c)) == 1 })
}

func TestParentContextCancellationClosesMember(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a")
		ctx, cancel := context.WithCancel(t.Context())
		c := env.Consumer(rctest.InGroup(append(opts, kgo.WithContext(ctx), kgo.BlockRebalanceOnPoll())...)...)
		require.Len(t, c.PollFetches(t.Context()).Records(), 1)
		cancel()
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
		began := time.Now()
		c.CloseAllowingRebalance()
		require.Less(t, time.Since(began), 5*time.Second)
	}, "range", "cooperative", "KIP-848")
}

func TestCloseAfterCancelWithoutAllowRebalanceTimesOut(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a")
		ctx, cancel := context.WithCancel(t.Context())
		c := env.Consumer(rctest.InGroup(append(opts, kgo.WithContext(ctx), kgo.BlockRebalanceOnPoll(), kgo.RebalanceTimeout(20*time.Second))...)...)
		require.Len(t, c.PollFetches(t.Context()).Records(), 1)
		cancel()
		began := time.Now()
		closed := make(chan struct{})
		go func() { defer close(closed); c.Close() }()
		select {
		case <-closed:
		case <-time.After(time.Minute):
			c.AllowRebalance()
			require.FailNow(t, "Close did not return")
		}
		require.InDelta(t, 20*time.Second, time.Since(began), float64(time.Second))
	}, "range", "cooperative", "KIP-848")
}

func TestLeaveGroup(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var log rctest.CallbackLog
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(append(append(opts, log.Options()...), kgo.DisableAutoCommit())...)...)
		rctest.ReadOffsets(t, c, 1)
		require.NoError(t, c.LeaveGroupContext(rctest.NoWait))
		rctest.Eventually(t, "the member to leave", func() bool { return len(env.GroupInfo("g").Members) == 0 })
		c.LeaveGroup()
		require.NoError(t, c.LeaveGroupContext(t.Context()))
		require.Equal(t, []string{"assigned", "revoked"}, log.Kinds())
		require.Empty(t, rctest.Assignment(c))
		env.Produce(rctest.Topic, 0, "b")
		rctest.RequireEmptyPoll(t, c, 10*time.Second) // polls still block after leaving
		c.ForceRebalance()
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.Empty(t, env.GroupInfo("g").Members)
	})
}

// An unresponsive coordinator must not delay shutdown.
func TestCloseIsFastAfterCancelledLeave(t *testing.T) {
	for name, between := range map[string]time.Duration{"immediately": 0, "later": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
				env.Produce(rctest.Topic, 0, "a")
				c := env.Consumer(rctest.InGroup(opts...)...)
				rctest.ReadOffsets(t, c, 1)
				hangRequests(env, kmsg.LeaveGroup, kmsg.ConsumerGroupHeartbeat)
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				require.ErrorIs(t, c.LeaveGroupContext(ctx), context.Canceled)
				time.Sleep(between)
				began := time.Now()
				c.Close()
				require.Less(t, time.Since(began), time.Second)
			}, "range", "cooperative", "KIP-848")
		})
	}
}

// hangRequests makes the brokers never respond to the given APIs.
func hangRequests(env *rctest.Env, keys ...kmsg.Key) {
	for _, key := range keys {
		env.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			env.SleepControl(func() { <-env.Done() })
			return nil, errors.New("test finished"), true
		})
	}
}

// If a membership ends during a rebalance, kgo's last callback lists the next assignment, which the
// application has not received.
func TestLastCallbackListsOwnedPartitions(t *testing.T) {
	kafkatest.Slow(t)
	endings := map[string]func(*rctest.Env, *rcconsumer.Consumer, context.CancelFunc){
		"Close":      func(_ *rctest.Env, c *rcconsumer.Consumer, _ context.CancelFunc) { c.Close() },
		"LeaveGroup": func(_ *rctest.Env, c *rcconsumer.Consumer, _ context.CancelFunc) { c.LeaveGroup() },
		"context":    func(_ *rctest.Env, _ *rcconsumer.Consumer, cancel context.CancelFunc) { cancel() },
		"lost": func(env *rctest.Env, _ *rcconsumer.Consumer, _ context.CancelFunc) {
			env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat}, Err: kerr.GroupAuthorizationFailed, Count: -1})
		},
	}
	for name, end := range endings {
		for _, grows := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/grows=%v", name, grows), func(t *testing.T) {
				rctest.ForEachBalancer(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
					var log rctest.CallbackLog
					var armed, revoking atomic.Bool
					ctx, cancel := context.WithCancel(context.Background())
					defer cancel()
					slowRevoke := rcconsumer.OnPartitionsRevoked(func(_ context.Context, _ *rcconsumer.Consumer, ids map[string][]int32) {
						log.Add("revoked", ids)
						if armed.Swap(false) {
							revoking.Store(true)
							time.Sleep(12 * time.Second) // longer than two heartbeat intervals
						}
					})
					c := env.Consumer(rctest.InGroup(slices.Concat(opts, log.Options(), []kgo.Opt{slowRevoke, kgo.WithContext(ctx)})...)...)
					rctest.WaitForBalance(t, 4, c)
					armed.Store(!grows)
					other := env.Join(nil, opts...)
					if grows {
						rctest.WaitForBalance(t, 4, c, other.Consumer)
						armed.Store(true)
						other.Leave()
					}
					rctest.Eventually(t, "the callback", revoking.Load)
					end(env, c, cancel)
					env.Sleep(30 * time.Second)
					c.Close()
					require.ElementsMatch(t, log.Partitions("assigned"), append(log.Partitions("revoked"), log.Partitions("lost")...), "%v", log.All())
				}, "range", "cooperative", "KIP-848")
			})
		}
	}
}

// If a rebalance is waiting for AllowRebalance, kgo calls back twice during Close. The second call can
// repeat a commit that failed in the first.
func TestCloseDuringRebalanceCommitsInEachCallback(t *testing.T) {
	rctest.ForEachBalancer(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var records []*kgo.Record
		var errs []error
		commit := rcconsumer.OnPartitionsRevoked(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
			errs = append(errs, c.CommitRecords(ctx, records...))
		})
		env.Produce(rctest.Topic, 0, "1")
		c := env.Consumer(rctest.InGroup(slices.Concat(opts, []kgo.Opt{commit, kgo.BlockRebalanceOnPoll(), kgo.DisableAutoCommit()})...)...)
		records = c.PollFetches(t.Context()).Records()
		require.Len(t, records, 1)
		env.Consumer(rctest.InGroup(slices.Concat(opts, []kgo.Opt{kgo.DisableAutoCommit()})...)...)
		env.Sleep(12 * time.Second) // until a heartbeat reports the rebalance
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownServerError, Count: 1})

		c.CloseAllowingRebalance()
		require.GreaterOrEqual(t, len(errs), 2)
		require.ErrorIs(t, errs[0], kerr.UnknownServerError)
		require.NoError(t, errs[1])
		require.EqualValues(t, 1, env.Committed(0))
	}, "cooperative", "KIP-848")
}

// A member that leaves during a revocation must stop consuming all its partitions.
func TestLeaveDuringRebalanceStopsConsuming(t *testing.T) {
	rctest.ForEachBalancer(t, 4, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var busy atomic.Bool
		c := env.Consumer(rctest.InGroup(append(opts, rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
			busy.Store(true)
			time.Sleep(3 * time.Second)
		}))...)...)
		rctest.Eventually(t, "the assignment", func() bool { return len(rctest.Assignment(c)) == 4 })
		other := env.Join(nil, opts...)
		rctest.Eventually(t, "the callback", busy.Load)
		require.NoError(t, c.LeaveGroupContext(t.Context()))
		rctest.Eventually(t, "the member to leave", func() bool { return len(rctest.Assignment(c)) == 0 })
		rctest.WaitForBalance(t, 4, other.Consumer)
		env.ProduceNumbers(4, 1, 8)
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		rctest.RequireConsumed(t, rctest.Numbers(1, 8), other)
	})
}

// nonBlockingResults calls the group methods that return promptly, and collects
// their results.
func nonBlockingResults(c memberAPI) []any {
	id, gen := c.GroupMetadata()
	c.AllowRebalance()
	c.ForceRebalance()
	c.ResumeFetchTopics(rctest.Topic)
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Offset: 1}}})
	c.MarkCommitRecords(&kgo.Record{Topic: rctest.Topic})
	return []any{
		id, gen, c.CommittedOffsets(), c.UncommittedOffsets(), c.MarkedOffsets(), c.PauseFetchTopics(rctest.Topic),
		c.CommitUncommittedOffsets(context.Background()) == nil, rctest.UnlessMarksAreOff(c.CommitMarkedOffsets(context.Background())) == nil,
		c.CommitRecords(context.Background()) == nil,
		c.LeaveGroupContext(rctest.NoWait),
	}
}

// memberAPI is the group API shared by kgo.Client and Consumer.
type memberAPI interface {
	rctest.Poller
	GroupMetadata() (string, int32)
	AllowRebalance()
	ForceRebalance()
	ResumeFetchTopics(...string)
	SetOffsets(map[string]map[int32]kgo.EpochOffset)
	MarkCommitRecords(...*kgo.Record)
	CommittedOffsets() map[string]map[int32]kgo.EpochOffset
	UncommittedOffsets() map[string]map[int32]kgo.EpochOffset
	MarkedOffsets() map[string]map[int32]kgo.EpochOffset
	PauseFetchTopics(...string) []string
	PauseFetchPartitions(map[string][]int32) map[string][]int32
	ResumeFetchPartitions(map[string][]int32)
	PollRecords(context.Context, int) kgo.Fetches
	CloseAllowingRebalance()
	CommitUncommittedOffsets(context.Context) error
	CommitMarkedOffsets(context.Context) error
	CommitRecords(context.Context, ...*kgo.Record) error
	LeaveGroupContext(context.Context) error
}

func TestGroupMethodsMatchKgoBeforeJoinAndAfterClose(t *testing.T) {
	kgotest.SkipUnlessTested(t)
	for name, opts := range map[string][]kgo.Opt{
		"auto": nil, "marks": {kgo.AutoCommitMarks()}, "manual": {kgo.DisableAutoCommit()},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.ControlKey(int16(kmsg.JoinGroup), func(kmsg.Request) (kmsg.Response, error, bool) {
					env.KeepControl()
					return nil, errors.New("injected failure"), true
				})
				opts := rctest.InGroup(opts...)
				ours, ref := env.Consumer(opts...), env.KgoClient(opts...)
				for range 2 {
					require.Equal(t, nonBlockingResults(ref), nonBlockingResults(ours))
					require.Empty(t, ours.PollFetches(rctest.NoWait).Records())
					time.Sleep(time.Second)
				}
				ours.Close()
				ref.Close()
				require.Equal(t, nonBlockingResults(ref), nonBlockingResults(ours))
				require.Equal(t, rctest.ErrorsOf(ref.PollFetches(t.Context())), rctest.ErrorsOf(ours.PollFetches(t.Context())))
			})
		})
	}
}

// kgo has nothing to commit here, and a static member sends no LeaveGroup.
func TestCloseDoesNotWaitForACommitOfAbortedData(t *testing.T) {
	for name, silentFor := range map[string]time.Duration{"final commit": 0, "periodic commit in flight": 6 * time.Second} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.BeginTxn(rctest.Topic, 0, "aborted")(false)
				c := env.Consumer(rctest.InGroup(kgo.InstanceID("static"))...)
				rctest.WaitForPosition(t, c, 2)
				env.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
					env.KeepControl()
					return nil, nil, true // no response
				})
				env.Sleep(silentFor)
				began := time.Now()
				c.Close()
				require.LessOrEqual(t, time.Since(began), 2*time.Second)
			})
		})
	}
}

func TestCloseLogsARefusedLeave(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		var log rctest.WarningLog
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(kgo.WithLogger(&log))...)
		rctest.Read(t, c, 1)
		env.ControlKey(int16(kmsg.LeaveGroup), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := req.ResponseKind().(*kmsg.LeaveGroupResponse)
			resp.ErrorCode = kerr.InvalidRequest.Code
			return resp, nil, true
		})
		c.Close()
		require.Contains(t, log.Lines(), "leaving the group failed; its partitions may stay assigned until the session timeout")
	})
}

// BenchmarkGroupMember starts and closes a member. The time per partition must not grow
// with their number.
func BenchmarkGroupMember(b *testing.B) {
	for _, n := range []int32{10_000, 40_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(n, rctest.Topic))
			require.NoError(b, err)
			defer cluster.Close()
			var closing time.Duration
			for b.Loop() {
				c, err := rcconsumer.New(rctest.InGroup(kgo.SeedBrokers(cluster.ListenAddrs()...))...)
				require.NoError(b, err)
				for id := int32(0); id < n; {
					if p, _ := c.Position(rctest.Topic, id); p.CaughtUp() {
						id++
					} else {
						rctest.Poll(c, 10*time.Millisecond)
					}
				}
				began := time.Now()
				c.Close()
				closing += time.Since(began)
			}
			b.ReportMetric(float64(closing)/float64(b.N)/float64(n), "close-ns/partition")
			b.ReportMetric(float64(b.Elapsed()-closing)/float64(b.N)/float64(n), "start-ns/partition")
		})
	}
}
