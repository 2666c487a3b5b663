package fetchtest

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// sessionStarts is like FetchesSince, but returns only requests that open a
// session.
func sessionStarts(env *rctest.Env, n int) (all []*rctest.RecordedFetch) {
	for _, f := range env.FetchesSince(n) {
		if f.Req.SessionEpoch == 0 {
			all = append(all, f)
		}
	}
	return all
}

func TestManyPartitionsUseFetchSession(t *testing.T) {
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		idle := env.FetchCount()
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		for _, f := range env.FetchesSince(idle) {
			require.NotZero(t, f.Req.SessionID)
			require.Positive(t, f.Req.SessionEpoch)
			require.Zero(t, rctest.PartitionsIn(&f.Req), "an idle incremental fetch lists no partitions")
		}
		env.Produce(rctest.Topic, 7, "a", "b")
		require.Equal(t, []int64{0, 1}, rctest.ReadOffsets(t, c, 2))
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		before := env.FetchCount()
		env.Produce(rctest.Topic, 7, "c")
		require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		total := 0
		for _, f := range env.FetchesSince(before) {
			total += rctest.PartitionsIn(&f.Req)
		}
		require.Equal(t, 1, total, "only the changed partition is listed, once")
		stats := c.Stats()[rctest.Topic][7]
		require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes, "no batch is fetched twice")
		pos, _ := c.Position(rctest.Topic, 100)
		require.Less(t, time.Since(pos.UpdatedAt), time.Second, "an incremental response confirms the end offsets of omitted partitions")
		require.True(t, pos.CaughtUp())
	})
}

func TestFewPartitionsUseNoSession(t *testing.T) {
	testNoSession(t, 10)
}

func TestDisableFetchSessions(t *testing.T) {
	testNoSession(t, rctest.SessionPartitions, kgo.DisableFetchSessions())
}

func testNoSession(t *testing.T, partitions int32, opts ...kgo.Opt) {
	t.Helper()
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(append(opts, kgo.ConsumeTopics(rctest.Topic))...)
		rctest.RequireEmptyPoll(t, c, 3*time.Second)
		require.Positive(t, env.FetchCount())
		for _, f := range env.FetchesSince(0) {
			require.Zero(t, f.Req.SessionID)
			require.EqualValues(t, -1, f.Req.SessionEpoch)
		}
	})
}

// A pause removes the partition from the session, and a seek updates its fetch
// offset. Sources: platformatic/kafka#321, dpkp/kafka-python#2575.
func TestSessionFollowsPausesAndSeeks(t *testing.T) {
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.ReadOffsets(t, c, 3)
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		before := env.FetchCount()
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0, 5}})
		env.Produce(rctest.Topic, 0, "d")
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		var forgotten []int32
		for _, f := range env.FetchesSince(before) {
			for _, ft := range f.Req.ForgottenTopics {
				forgotten = append(forgotten, ft.Partitions...)
			}
		}
		slices.Sort(forgotten)
		require.Equal(t, []int32{0, 5}, forgotten)
		rctest.Seek(c, 1)
		c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		require.Equal(t, []int64{1, 2, 3}, rctest.ReadOffsets(t, c, 3))
	})
}

// The consumer opens exactly one new session and reports no error. Source:
// KAFKA-8052.
func TestLostSessionIsReopened(t *testing.T) {
	for _, lost := range []*kerr.Error{kerr.FetchSessionIDNotFound, kerr.InvalidFetchSessionEpoch, kerr.FetchSessionTopicIDError} {
		t.Run(lost.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
				var errHook rctest.ErrorHook
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.WithHooks(&errHook))
				rctest.RequireEmptyPoll(t, c, 2*time.Second)
				before := env.FetchCount()
				env.FailSession(lost)
				env.Produce(rctest.Topic, 3, "a")
				require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
				rctest.RequireEmptyPoll(t, c, 5*time.Second)
				starts := sessionStarts(env, before)
				require.Len(t, starts, 1)
				require.Equal(t, rctest.SessionPartitions, rctest.PartitionsIn(&starts[0].Req), "a full fetch lists every partition")
				require.Equal(t, lost == kerr.FetchSessionIDNotFound, starts[0].Req.SessionID == 0, "the old session must be closed if it may still exist")
				require.False(t, errHook.Saw(lost))
			})
		})
	}
}

func TestSessionIsReopenedAfterDisconnect(t *testing.T) {
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		before := env.FetchCount()
		env.FailSession(nil)
		env.Produce(rctest.Topic, 3, "a")
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Len(t, sessionStarts(env, before), 1)
	})
}

// If the broker's session cache is full, the consumer does not request a session
// on every Fetch.
func TestDeclinedSessionBacksOff(t *testing.T) {
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		for p := range int32(rctest.SessionPartitions) {
			env.Stub(p) // stub responses have no session ID
		}
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.RequireEmptyPoll(t, c, 30*time.Second)
		require.Len(t, sessionStarts(env, 0), 1)
		rctest.RequireEmptyPoll(t, c, time.Minute)
		require.Len(t, sessionStarts(env, 0), 2)
	})
}

// The first response of a session must list every partition, so an omitted
// partition does not mean "unchanged".
func TestIncompleteFullFetchResponse(t *testing.T) {
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		cut := 2
		env.ControlKey(int16(kmsg.Fetch), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
			env.KeepControl()
			req := kreq.(*kmsg.FetchRequest)
			if cut == 0 || req.SessionEpoch != 0 {
				return nil, nil, false
			}
			cut--
			resp := req.ResponseKind().(*kmsg.FetchResponse)
			resp.SessionID = 7
			return resp, nil, true
		})
		env.Produce(rctest.Topic, 9, "a")
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1)) // may arrive before a session is opened
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		require.NotEmpty(t, sessionStarts(env, 0))
		env.Produce(rctest.Topic, 9, "b")
		require.Equal(t, []int64{1}, rctest.ReadOffsets(t, c, 1))
	})
}

// kgo is no control here: its single attempt can get the connection of the cancelled Fetch.
func TestCloseEndsTheFetchSession(t *testing.T) {
	rctest.WithEnv(t, 1, 300, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Drain(c)
		c.Close()
		require.True(t, slices.ContainsFunc(env.FetchesSince(0), func(f *rctest.RecordedFetch) bool {
			return f.Req.SessionID != 0 && f.Req.SessionEpoch == -1
		}))
	})
}

func TestOmittedPartitionIsNotCaughtUpWithoutEvidence(t *testing.T) {
	for name, test := range map[string]struct {
		opts   []kgo.Opt
		freeze func(*rctest.Env, *rctest.StubPartition)
	}{
		"follower out of sync": {[]kgo.Opt{kgo.Rack(rctest.Rack)}, func(_ *rctest.Env, stub *rctest.StubPartition) {
			stub.ReplicaEnds = map[int32]int64{rctest.Follower: 0}
		}},
		"throttled": {nil, func(env *rctest.Env, _ *rctest.StubPartition) { env.ThrottleMillis[rctest.Leader] = 100 }},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 2, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
				stub := env.StubQuietPartitions(rctest.SessionPartitions)[0]
				env.StubSessions()
				c := env.Consumer(append(test.opts, kgo.ConsumeTopics(rctest.Topic))...)
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.NotEmpty(t, sessionStarts(env, 0))
				require.True(t, rctest.Position(c).CaughtUp())
				env.Update(func() { test.freeze(env, stub) })
				env.AppendLog(stub, batchtest.Data(0, 49))
				rctest.RequireEmptyPoll(t, c, rcconsumer.DefaultStableOffsetInterval)
				require.EqualValues(t, 50, rctest.Position(c).ReadableLag())
			})
		})
	}
}

// The broker does not repeat an end offset, even if a seek made its response stale.
func TestOmittedPartitionKeepsTheOffsetsOfAStaleResponse(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, rctest.SessionPartitions, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.FetchMaxWait(10*time.Millisecond)) // too short to be interrupted
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		env.BeginTxn(rctest.Topic, 0, "open")
		for range 100 {
			rctest.Seek(c, 0)
			env.Sleep(time.Millisecond)
		}
		env.Sleep(rcconsumer.DefaultStableOffsetInterval)
		require.EqualValues(t, 1, rctest.Position(c).HeldBack())
	})
}
