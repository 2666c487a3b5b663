package rcconsumer_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// sessionStarts is like fetchesSince, but returns only requests that open a
// session.
func sessionStarts(env *testEnv, n int) (all []*recordedFetch) {
	for _, f := range env.fetchesSince(n) {
		if f.req.SessionEpoch == 0 {
			all = append(all, f)
		}
	}
	return all
}

func TestManyPartitionsUseFetchSession(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumeTopics(topic))
		requireEmptyPoll(t, c, 5*time.Second)
		idle := env.fetchCount()
		requireEmptyPoll(t, c, 5*time.Second)
		for _, f := range env.fetchesSince(idle) {
			require.NotZero(t, f.req.SessionID)
			require.Positive(t, f.req.SessionEpoch)
			require.Zero(t, partitionsIn(&f.req), "an idle incremental fetch lists no partitions")
		}
		env.produce(topic, 7, "a", "b")
		require.Equal(t, []int64{0, 1}, readOffsets(t, c, 2))
		requireEmptyPoll(t, c, 2*time.Second)
		before := env.fetchCount()
		env.produce(topic, 7, "c")
		require.Equal(t, []int64{2}, readOffsets(t, c, 1))
		requireEmptyPoll(t, c, 2*time.Second)
		total := 0
		for _, f := range env.fetchesSince(before) {
			total += partitionsIn(&f.req)
		}
		require.Equal(t, 1, total, "only the changed partition is listed, once")
		stats := c.Stats()[topic][7]
		require.Equal(t, stats.DeliveredBytes, stats.FetchedBytes, "no batch is fetched twice")
		pos, _ := c.Position(topic, 100)
		require.Less(t, time.Since(pos.UpdatedAt), time.Second, "an incremental response confirms the end offsets of omitted partitions")
		require.True(t, pos.CaughtUp())
	})
}

func TestFewPartitionsUseNoSession(t *testing.T) {
	testNoSession(t, 10)
}

func TestDisableFetchSessions(t *testing.T) {
	testNoSession(t, sessionPartitions, kgo.DisableFetchSessions())
}

func testNoSession(t *testing.T, partitions int32, opts ...kgo.Opt) {
	t.Helper()
	withEnv(t, 1, partitions, func(t *testing.T, env *testEnv) {
		c := env.consumer(append(opts, kgo.ConsumeTopics(topic))...)
		requireEmptyPoll(t, c, 3*time.Second)
		require.Positive(t, env.fetchCount())
		for _, f := range env.fetchesSince(0) {
			require.Zero(t, f.req.SessionID)
			require.EqualValues(t, -1, f.req.SessionEpoch)
		}
	})
}

// A pause removes the partition from the session, and a seek updates its fetch
// offset. Sources: platformatic/kafka#321, dpkp/kafka-python#2575.
func TestSessionFollowsPausesAndSeeks(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b", "c")
		c := env.consumer(kgo.ConsumeTopics(topic))
		readOffsets(t, c, 3)
		requireEmptyPoll(t, c, 2*time.Second)
		before := env.fetchCount()
		c.PauseFetchPartitions(map[string][]int32{topic: {0, 5}})
		env.produce(topic, 0, "d")
		requireEmptyPoll(t, c, 5*time.Second)
		var forgotten []int32
		for _, f := range env.fetchesSince(before) {
			for _, ft := range f.req.ForgottenTopics {
				forgotten = append(forgotten, ft.Partitions...)
			}
		}
		slices.Sort(forgotten)
		require.Equal(t, []int32{0, 5}, forgotten)
		seek(c, 1)
		c.ResumeFetchPartitions(map[string][]int32{topic: {0}})
		require.Equal(t, []int64{1, 2, 3}, readOffsets(t, c, 3))
	})
}

// The consumer opens exactly one new session and reports no error. Source:
// KAFKA-8052.
func TestLostSessionIsReopened(t *testing.T) {
	for _, lost := range []*kerr.Error{kerr.FetchSessionIDNotFound, kerr.InvalidFetchSessionEpoch, kerr.FetchSessionTopicIDError} {
		t.Run(lost.Message, func(t *testing.T) {
			withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
				var errHook errorHook
				c := env.consumer(kgo.ConsumeTopics(topic), rcconsumer.WithHooks(&errHook))
				requireEmptyPoll(t, c, 2*time.Second)
				before := env.fetchCount()
				env.failSession(lost)
				env.produce(topic, 3, "a")
				require.Equal(t, []int64{0}, readOffsets(t, c, 1))
				requireEmptyPoll(t, c, 5*time.Second)
				starts := sessionStarts(env, before)
				require.Len(t, starts, 1)
				require.Equal(t, sessionPartitions, partitionsIn(&starts[0].req), "a full fetch lists every partition")
				require.Equal(t, lost == kerr.FetchSessionIDNotFound, starts[0].req.SessionID == 0, "the old session must be closed if it may still exist")
				require.False(t, errHook.saw(lost))
			})
		})
	}
}

func TestSessionIsReopenedAfterDisconnect(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumeTopics(topic))
		requireEmptyPoll(t, c, 2*time.Second)
		before := env.fetchCount()
		env.failSession(nil)
		env.produce(topic, 3, "a")
		require.Equal(t, []int64{0}, readOffsets(t, c, 1))
		requireEmptyPoll(t, c, 5*time.Second)
		require.Len(t, sessionStarts(env, before), 1)
	})
}

// If the broker's session cache is full, the consumer does not request a session
// on every Fetch.
func TestDeclinedSessionBacksOff(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
		for p := range int32(sessionPartitions) {
			env.stub(p) // stub responses have no session ID
		}
		c := env.consumer(kgo.ConsumeTopics(topic))
		requireEmptyPoll(t, c, 30*time.Second)
		require.Len(t, sessionStarts(env, 0), 1)
		requireEmptyPoll(t, c, time.Minute)
		require.Len(t, sessionStarts(env, 0), 2)
	})
}

// The first response of a session must list every partition, so an omitted
// partition does not mean "unchanged".
func TestIncompleteFullFetchResponse(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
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
		env.produce(topic, 9, "a")
		c := env.consumer(kgo.ConsumeTopics(topic))
		require.Equal(t, []int64{0}, readOffsets(t, c, 1)) // may arrive before a session is opened
		requireEmptyPoll(t, c, 2*time.Second)
		require.NotEmpty(t, sessionStarts(env, 0))
		env.produce(topic, 9, "b")
		require.Equal(t, []int64{1}, readOffsets(t, c, 1))
	})
}

func TestCloseEndsTheFetchSession(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		require.NoError(t, env.CreateTopic("wide", 300, nil))
		c := start(kgo.ConsumeTopics("wide"))
		drain(c)
		c.Close()
		env.locked(func() {
			last := env.fetches[len(env.fetches)-1].req
			require.NotZero(t, last.SessionID)
			require.EqualValues(t, -1, last.SessionEpoch)
		})
	})
}

func TestOmittedPartitionIsNotCaughtUpWithoutEvidence(t *testing.T) {
	for name, test := range map[string]struct {
		opts   []kgo.Opt
		freeze func(*testEnv, *stubPartition)
	}{
		"follower out of sync": {[]kgo.Opt{kgo.Rack(rack)}, func(_ *testEnv, stub *stubPartition) { stub.replicaEnds = map[int32]int64{follower: 0} }},
		"throttled":            {nil, func(env *testEnv, _ *stubPartition) { env.throttle[leader] = 100 }},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 2, sessionPartitions, func(t *testing.T, env *testEnv) {
				stub := env.stubQuietPartitions(sessionPartitions)[0]
				env.stubSessions()
				c := env.consumer(append(test.opts, kgo.ConsumeTopics(topic))...)
				requireEmptyPoll(t, c, 10*time.Second)
				require.NotEmpty(t, sessionStarts(env, 0))
				require.True(t, position(c).CaughtUp())
				env.update(func() { test.freeze(env, stub) })
				env.appendLog(stub, batchtest.Data(0, 49))
				requireEmptyPoll(t, c, rcconsumer.DefaultStableOffsetInterval)
				require.EqualValues(t, 50, position(c).ReadableLag())
			})
		})
	}
}

// The broker does not repeat an end offset, even if a seek made its response stale.
func TestOmittedPartitionKeepsTheOffsetsOfAStaleResponse(t *testing.T) {
	withEnv(t, 1, sessionPartitions, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(10*time.Millisecond)) // too short to be interrupted
		requireEmptyPoll(t, c, 2*time.Second)
		env.beginTxn(topic, 0, "open")
		for range 100 {
			seek(c, 0)
			env.sleep(time.Millisecond)
		}
		env.sleep(rcconsumer.DefaultStableOffsetInterval)
		require.EqualValues(t, 1, position(c).HeldBack())
	})
}
