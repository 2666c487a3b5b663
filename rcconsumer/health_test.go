package rcconsumer_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

func TestHealthOfIdleConsumer(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		c := env.consumer()
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health(), "a consumer without a subscription is healthy")
		time.Sleep(10 * time.Minute)
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health())
		c.AddConsumeTopics("missing")
		eventually(t, "Health to report a reason", func() bool { return len(c.Health().Reasons) == 1 })
		c.PurgeTopicsFromConsuming("missing")
		eventually(t, "the reason to clear", func() bool { return len(c.Health().Reasons) == 0 })
		c.AddConsumeTopics(topic)
		eventually(t, "a partition", func() bool { return len(assignment(c)) == 1 })
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health())
		c.PauseFetchTopics(topic)
		time.Sleep(10 * time.Minute)
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health(), "a paused consumer is healthy")
	})
}

// The consumer is unready until a broker responds. It stays live, because a
// restart would not help.
func TestHealthWithUnreachableCluster(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0)
		link := env.newLink()
		link.Disconnect()
		c := env.consumer(kgo.ConsumeTopics(topic), link.Option())
		h := c.Health()
		require.False(t, h.Ready)
		require.True(t, h.Live)
		require.Contains(t, h.Reasons, "starting: no broker has responded yet; since 2000-01-01T00:00:00Z")
		time.Sleep(longIdle)
		h = c.Health()
		require.False(t, h.Ready)
		require.True(t, h.Live, "an outage must not fail liveness")
		require.Equal(t, []rcconsumer.Cause{
			rcconsumer.CauseUnreachable, rcconsumer.CauseStarting, rcconsumer.CauseBroker, rcconsumer.CauseMetadata,
		}, causes(h))
		require.InDelta(t, longIdle, h.Details[0].Age, float64(time.Second))
		link.Restore()
		eventually(t, "a response", func() bool { h := c.Health(); return h.Ready && len(h.Reasons) == 0 })
	})
}

func TestHealthAfterClose(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0)
		c := env.consumer(kgo.ConsumeTopics(topic))
		eventually(t, "the first response", func() bool { return c.Health().Ready })
		c.Close()
		for range 2 {
			h := c.Health()
			require.False(t, h.Ready || h.Live)
			require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseClosed}, causes(h))
			time.Sleep(time.Minute)
		}
		require.Equal(t, 2*time.Minute, c.Health().Details[0].Age)

		ctx, cancel := context.WithCancel(t.Context())
		c = env.consumer(kgo.ConsumeTopics(topic), kgo.WithContext(ctx))
		eventually(t, "the first response", func() bool { return c.Health().Ready })
		cancel()
		time.Sleep(time.Minute)
		h := c.Health()
		require.False(t, h.Ready || h.Live)
		require.Equal(t, time.Minute, h.Details[0].Age)
		require.Contains(t, h.Reasons[0], "client context is done")
	})
}

// A slow Close must not fail the liveness probe, which would kill the process.
func TestHealthWhileClosing(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0)
		held := make(chan struct{})
		hc := env.healthConsumer(inGroup(rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { <-held }))...)
		eventually(t, "an assignment", func() bool { return len(assignment(hc.Consumer)) == 1 })
		closed := make(chan struct{})
		go func() { defer close(closed); hc.Close() }()
		time.Sleep(10 * time.Second)
		h := hc.Health()
		require.False(t, h.Ready)
		require.True(t, h.Live)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseClosed}, causes(h))
		close(held)
		<-closed
		require.False(t, hc.Health().Live)
	})
}

// Health reports an overdue response before the request times out.
func TestHealthReportsLateResponse(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0)
		env.stub(1)
		hc := env.healthConsumer(kgo.ConsumeTopics(topic))
		hc.waitHealthy(t)
		env.update(func() { env.hangFetch[1] = true })
		_, r := hc.waitForCause(t, rcconsumer.CauseLate)
		require.Contains(t, r.Text, "responses are overdue: broker 1 (Fetch)")
		require.Less(t, r.Age, 7*time.Second)
		h, _ := hc.waitForCause(t, rcconsumer.CauseBroker)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseBroker}, causes(h), "the failure must be reported under one cause")
		require.True(t, h.Ready)
		env.update(func() { env.hangFetch[1] = false })
		hc.waitHealthy(t)
	})
}

// The LSO may have been constant long before the transaction began.
func TestBlockedAgeStartsWithTransaction(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		hc := env.healthConsumer(kgo.ConsumeTopics(topic))
		hc.waitHealthy(t)
		time.Sleep(longIdle)
		opened := time.Now()
		env.update(func() { stub.log, stub.hw = append(stub.log, batchtest.Data(5, 7)), 8 })
		h, r := hc.waitForCause(t, rcconsumer.CauseBlocked)
		require.True(t, h.Ready && h.Live)
		require.WithinDuration(t, opened, r.Since, time.Second)
		require.GreaterOrEqual(t, r.Age, rcconsumer.DefaultBlockedAfter)
		require.WithinDuration(t, opened.Add(rcconsumer.DefaultBlockedAfter), time.Now(), 2*time.Second)

		hc.PauseFetchTopics(topic)
		require.Empty(t, hc.Health().Reasons, "a paused partition is not blocked")
		hc.ResumeFetchTopics(topic)
		hc.waitForCause(t, rcconsumer.CauseBlocked)
	})
}

func TestReadUncommittedIsNeverBlocked(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		env.update(func() { stub.lso = 2 })
		hc := env.healthConsumer(kgo.ConsumeTopics(topic), rcconsumer.ReadUncommitted(), rcconsumer.BlockedAfter(0))
		hc.waitHealthy(t)
		time.Sleep(longIdle)
		require.Empty(t, hc.Health().Reasons)
	})
}

// The reason must not contain the user name or the password.
func TestHealthReportsAuthenticationFailure(t *testing.T) {
	for _, group := range [][]kgo.Opt{nil, {kgo.ConsumerGroup("g")}} {
		withSerialEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.SASLAuthenticate}, Err: kerr.SaslAuthenticationFailed, TopLevel: true, Count: -1})
			login := saslplain.Auth{User: "alice", Pass: "hunter2"}.AsMechanism()
			c := env.consumer(append(group, kgo.ConsumeTopics(topic), kgo.SASL(login))...)
			time.Sleep(time.Minute)
			h := c.Health()
			checkHealth(t, h)
			require.False(t, h.Ready)
			require.True(t, h.Live)
			r, ok := findReason(h, rcconsumer.CauseAuthentication)
			require.True(t, ok, "%q", h.Reasons)
			require.Contains(t, r.Text, "(SASL_AUTHENTICATION_FAILED)")
			require.NotContains(t, strings.Join(h.Reasons, " "), "hunter2")
			require.NotContains(t, strings.Join(h.Reasons, " "), "alice")
			require.InDelta(t, time.Minute, r.Age, float64(time.Second))
		}, kfake.EnableSASL(), kfake.Superuser("PLAIN", "alice", "another"))
	}
}

// A broker failure clears once its partitions have moved to healthy brokers.
func TestHealthIgnoresUnusedBroker(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0)
		env.stub(1)
		hc := env.healthConsumer(kgo.ConsumeTopics(topic))
		hc.waitHealthy(t)
		env.update(func() { env.disconnectFetch[1] = true })
		hc.waitForCause(t, rcconsumer.CauseBroker)
		require.NoError(t, env.MoveTopicPartition(topic, 1, 0))
		time.Sleep(5 * time.Second)
		hc.waitHealthy(t)
		require.Less(t, env.elapsed(), time.Minute)
		time.Sleep(longIdle)
		hc.waitHealthy(t)
	})
}

// A paused partition is not fetched, so its last failure may be out of date.
func TestHealthIgnoresPausedPartitions(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0)
		hc := env.healthConsumer(kgo.ConsumeTopics(topic))
		hc.waitHealthy(t)
		injectFetchError(kerr.KafkaStorageError)(env, hc)
		_, first := hc.waitForCause(t, rcconsumer.CauseFetch)
		hc.PauseFetchTopics(topic)
		hc.waitHealthy(t)
		time.Sleep(time.Minute)
		hc.ResumeFetchTopics(topic)
		_, r := hc.waitForCause(t, rcconsumer.CauseFetch)
		require.Equal(t, first.Since, r.Since, "pausing must not reset the age of the failure")
		clearFetchError(env, hc)
		hc.waitHealthy(t)
		env.update(func() { env.disconnectFetch[0] = true })
		hc.waitForCause(t, rcconsumer.CauseBroker)
		hc.PauseFetchTopics(topic)
		hc.waitHealthy(t)
	})
}

func TestBlockedAfterValidation(t *testing.T) {
	_, err := rcconsumer.New(rcconsumer.BlockedAfter(-1))
	require.EqualError(t, err, "BlockedAfter(-1ns): must not be negative")
}

// Metadata requests include the subscribed topics even when no partition is
// assigned.
func TestHealthReportsGroupTopicErrors(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		remove := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: topic, Err: kerr.TopicAuthorizationFailed, Count: -1}).Remove
		hc := env.healthConsumer(kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic))
		_, r := hc.waitForCause(t, rcconsumer.CauseMissingRight)
		require.Contains(t, r.Text, "missing ACL: t (TOPIC_AUTHORIZATION_FAILED)")
		eventually(t, "the member to be ready without joining", func() bool { return hc.Health().Ready })
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseMissingRight}, causes(hc.Health()))
		remove()
		hc.waitHealthy(t)
		require.Equal(t, []string{"t/0"}, assignment(hc.Consumer))
		for _, err := range hc.pollErrors() {
			require.NotContains(t, err.Error(), "metadata: TOPIC_AUTHORIZATION_FAILED", "must not duplicate the error that kgo returns")
		}
		hc.AddConsumeTopics("later")
		hc.waitForCause(t, rcconsumer.CauseTopic)
		hc.PurgeTopicsFromConsuming("later")
		hc.waitHealthy(t)
	})
}

// A failing partition has one reason. Its stale end offsets must not also be
// reported as a late response.
func TestErrorResponsesAreNotReportedAsLate(t *testing.T) {
	t.Parallel()
	for _, err := range []*kerr.Error{kerr.TopicAuthorizationFailed, kerr.UnknownTopicOrPartition, kerr.KafkaStorageError} {
		t.Run(err.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 4))
				hc := env.healthConsumer(kgo.ConsumeTopics(topic))
				hc.waitHealthy(t)
				injectFetchError(err)(env, hc)
				env.locked(func() {
					env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						resp.Topics[0].Partitions[0].ErrorCode = err.Code
					}
				})
				for range 12 {
					time.Sleep(10 * time.Second)
					h := hc.Health()
					require.Len(t, h.Details, 1, "%q", h.Reasons)
					require.NotEqual(t, rcconsumer.CauseLate, h.Details[0].Cause, "%q", h.Reasons)
				}
				env.locked(func() { env.editListOffsets = nil })
				clearFetchError(env, hc)
				hc.waitHealthy(t)
			})
		})
	}
}

func TestHealthzProbes(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0)
		link := env.newLink()
		c := env.consumer(kgo.ConsumeTopics(topic), link.Option())
		for _, target := range []string{"", "?live", "?live=1", "?live=true", "?live=0"} {
			eventually(t, "status 200", func() bool { return probeHealthz(c, http.MethodGet, target).StatusCode == http.StatusOK })
		}
		r := probeHealthz(c, http.MethodGet, "")
		require.Equal(t, "application/json", r.Header.Get("Content-Type"))
		require.Equal(t, "no-store", r.Header.Get("Cache-Control"))
		require.Equal(t, `{"schema":"readcommitted.health/1","ready":true,"live":true,"reasons":[]}`+"\n", bodyOf(t, r))

		link.Disconnect()
		eventually(t, "status 503", func() bool { return probeHealthz(c, http.MethodGet, "").StatusCode == http.StatusServiceUnavailable })
		require.Equal(t, http.StatusServiceUnavailable, probeHealthz(c, http.MethodGet, "?live=0").StatusCode)
		require.Equal(t, http.StatusOK, probeHealthz(c, http.MethodGet, "?live=1").StatusCode, "an outage must not fail liveness")
		var got struct {
			Schema      string
			Ready, Live bool
			Reasons     []struct {
				Cause, Text string
				Since       time.Time
				Age         float64 `json:"age_seconds"`
				Count       int
			}
		}
		require.NoError(t, json.Unmarshal([]byte(bodyOf(t, probeHealthz(c, http.MethodGet, ""))), &got))
		require.Equal(t, "readcommitted.health/1", got.Schema)
		require.False(t, got.Ready)
		require.True(t, got.Live)
		h := c.Health()
		require.Len(t, got.Reasons, len(h.Details))
		for i, d := range h.Details {
			require.Equal(t, string(d.Cause), got.Reasons[i].Cause)
			require.Equal(t, d.Text, got.Reasons[i].Text)
			require.Equal(t, d.Count, got.Reasons[i].Count)
			require.WithinDuration(t, d.Since, got.Reasons[i].Since, time.Millisecond)
			require.InDelta(t, d.Age.Seconds(), got.Reasons[i].Age, 0.001)
		}
		require.Regexp(t, `"age_seconds":[0-9]+(\.[0-9]{1,3})?,`, bodyOf(t, probeHealthz(c, http.MethodGet, "")))
		c.Close()
		require.Equal(t, http.StatusServiceUnavailable, probeHealthz(c, http.MethodGet, "?live").StatusCode)
		require.Equal(t, http.StatusServiceUnavailable, probeHealthz(c, http.MethodGet, "").StatusCode)
	})
}

func TestHealthzRejectsInvalidRequests(t *testing.T) {
	c, err := rcconsumer.New(kgo.SeedBrokers("127.0.0.1:1"))
	require.NoError(t, err)
	defer c.Close()
	for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions} {
		r := probeHealthz(c, method, "")
		require.Equal(t, http.StatusMethodNotAllowed, r.StatusCode)
		require.Equal(t, "GET, HEAD", r.Header.Get("Allow"))
		require.Equal(t, "no-store", r.Header.Get("Cache-Control"))
	}
	r := probeHealthz(c, http.MethodGet, "?live=perhaps")
	require.Equal(t, http.StatusBadRequest, r.StatusCode)
	require.Equal(t, "live=\"perhaps\": must be a boolean\n", bodyOf(t, r))

	get, head := probeHealthz(c, http.MethodGet, ""), probeHealthz(c, http.MethodHead, "")
	require.Equal(t, get.StatusCode, head.StatusCode)
	require.Equal(t, get.Header.Get("Content-Type"), head.Header.Get("Content-Type"))
	require.Positive(t, len(bodyOf(t, get)))
	require.Empty(t, bodyOf(t, head))
}
