package apitest

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	saslplain "github.com/twmb/franz-go/pkg/sasl/plain"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestHealthOfIdleConsumer(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		c := env.Consumer()
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health(), "a consumer without a subscription is healthy")
		time.Sleep(10 * time.Minute)
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health())
		c.AddConsumeTopics("missing")
		rctest.Eventually(t, "Health to report a reason", func() bool { return len(c.Health().Reasons) == 1 })
		c.PurgeTopicsFromConsuming("missing")
		rctest.Eventually(t, "the reason to clear", func() bool { return len(c.Health().Reasons) == 0 })
		c.AddConsumeTopics(rctest.Topic)
		rctest.Eventually(t, "a partition", func() bool { return len(rctest.Assignment(c)) == 1 })
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health())
		c.PauseFetchTopics(rctest.Topic)
		time.Sleep(10 * time.Minute)
		require.Equal(t, rcconsumer.Health{Ready: true, Live: true}, c.Health(), "a paused consumer is healthy")
	})
}

// The consumer is unready until a broker responds. It stays live, because a
// restart would not help.
func TestHealthWithUnreachableCluster(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		link := env.NewLink()
		link.Disconnect()
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), link.Option())
		h := c.Health()
		require.False(t, h.Ready)
		require.True(t, h.Live)
		require.Contains(t, h.Reasons, "starting: no broker has responded yet; since 2000-01-01T00:00:00Z")
		time.Sleep(rctest.LongIdle)
		h = c.Health()
		require.False(t, h.Ready)
		require.True(t, h.Live, "an outage must not fail liveness")
		require.Equal(t, []rcconsumer.Cause{
			rcconsumer.CauseUnreachable, rcconsumer.CauseStarting, rcconsumer.CauseBroker, rcconsumer.CauseMetadata,
		}, rctest.Causes(h))
		require.InDelta(t, rctest.LongIdle, h.Details[0].Age, float64(time.Second))
		link.Restore()
		rctest.Eventually(t, "a response", func() bool { h := c.Health(); return h.Ready && len(h.Reasons) == 0 })
	})
}

func TestHealthAfterClose(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.Eventually(t, "the first response", func() bool { return c.Health().Ready })
		c.Close()
		for range 2 {
			h := c.Health()
			require.False(t, h.Ready || h.Live)
			require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseClosed}, rctest.Causes(h))
			time.Sleep(time.Minute)
		}
		require.Equal(t, 2*time.Minute, c.Health().Details[0].Age)

		ctx, cancel := context.WithCancel(t.Context())
		c = env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.WithContext(ctx))
		rctest.Eventually(t, "the first response", func() bool { return c.Health().Ready })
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
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		held := make(chan struct{})
		hc := env.NewHealthConsumer(rctest.InGroup(rcconsumer.OnPartitionsRevoked(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { <-held }))...)
		rctest.Eventually(t, "an assignment", func() bool { return len(rctest.Assignment(hc.Consumer)) == 1 })
		closed := make(chan struct{})
		go func() { defer close(closed); hc.Close() }()
		time.Sleep(10 * time.Second)
		h := hc.Health()
		require.False(t, h.Ready)
		require.True(t, h.Live)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseClosed}, rctest.Causes(h))
		close(held)
		<-closed
		require.False(t, hc.Health().Live)
	})
}

// Health reports an overdue response before the request times out.
func TestHealthReportsLateResponse(t *testing.T) {
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		env.Stub(1)
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic))
		hc.WaitHealthy(t)
		env.Update(func() { env.HangFetch[1] = true })
		_, r := hc.WaitForCause(t, rcconsumer.CauseLate)
		require.Contains(t, r.Text, "responses are overdue: broker 1 (Fetch)")
		require.Less(t, r.Age, 7*time.Second)
		h, _ := hc.WaitForCause(t, rcconsumer.CauseBroker)
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseBroker}, rctest.Causes(h), "the failure must be reported under one cause")
		require.True(t, h.Ready)
		env.Update(func() { env.HangFetch[1] = false })
		hc.WaitHealthy(t)
	})
}

// The LSO may have been constant long before the transaction began.
func TestBlockedAgeStartsWithTransaction(t *testing.T) {
	kafkatest.Slow(t)
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4))
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic))
		hc.WaitHealthy(t)
		time.Sleep(rctest.LongIdle)
		opened := time.Now()
		env.Update(func() {
			stub.Log = append(stub.Log, batchtest.Data(5, 7))
			stub.HW = 8
		})
		h, r := hc.WaitForCause(t, rcconsumer.CauseBlocked)
		require.True(t, h.Ready && h.Live)
		require.WithinDuration(t, opened, r.Since, time.Second)
		require.GreaterOrEqual(t, r.Age, rcconsumer.DefaultBlockedAfter)
		require.WithinDuration(t, opened.Add(rcconsumer.DefaultBlockedAfter), time.Now(), 2*time.Second)

		hc.PauseFetchTopics(rctest.Topic)
		require.Empty(t, hc.Health().Reasons, "a paused partition is not blocked")
		hc.ResumeFetchTopics(rctest.Topic)
		hc.WaitForCause(t, rcconsumer.CauseBlocked)
	})
}

func TestReadUncommittedIsNeverBlocked(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4))
		env.Update(func() { stub.LSO = 2 })
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic), rcconsumer.ReadUncommitted(), rcconsumer.BlockedAfter(0))
		hc.WaitHealthy(t)
		time.Sleep(rctest.LongIdle)
		require.Empty(t, hc.Health().Reasons)
	})
}

// The reason must not contain the user name or the password.
func TestHealthReportsAuthenticationFailure(t *testing.T) {
	for _, group := range [][]kgo.Opt{nil, {kgo.ConsumerGroup("g")}} {
		rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.SASLAuthenticate}, Err: kerr.SaslAuthenticationFailed, TopLevel: true, Count: -1})
			login := saslplain.Auth{User: "alice", Pass: "hunter2"}.AsMechanism()
			c := env.Consumer(append(group, kgo.ConsumeTopics(rctest.Topic), kgo.SASL(login))...)
			time.Sleep(time.Minute)
			h := c.Health()
			rctest.CheckHealth(t, h)
			require.False(t, h.Ready)
			require.True(t, h.Live)
			r, ok := rctest.FindReason(h, rcconsumer.CauseAuthentication)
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
	kafkatest.Slow(t)
	rctest.WithEnv(t, 2, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		env.Stub(1)
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic))
		hc.WaitHealthy(t)
		env.Update(func() { env.DisconnectFetch[1] = true })
		hc.WaitForCause(t, rcconsumer.CauseBroker)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 1, 0))
		time.Sleep(5 * time.Second)
		hc.WaitHealthy(t)
		require.Less(t, env.Elapsed(), time.Minute)
		time.Sleep(rctest.LongIdle)
		hc.WaitHealthy(t)
	})
}

// A paused partition is not fetched, so its last failure may be out of date.
func TestHealthIgnoresPausedPartitions(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic))
		hc.WaitHealthy(t)
		injectFetchError(kerr.KafkaStorageError)(env, hc)
		_, first := hc.WaitForCause(t, rcconsumer.CauseFetch)
		hc.PauseFetchTopics(rctest.Topic)
		hc.WaitHealthy(t)
		time.Sleep(time.Minute)
		hc.ResumeFetchTopics(rctest.Topic)
		_, r := hc.WaitForCause(t, rcconsumer.CauseFetch)
		require.Equal(t, first.Since, r.Since, "pausing must not reset the age of the failure")
		clearFetchError(env, hc)
		hc.WaitHealthy(t)
		env.Update(func() { env.DisconnectFetch[0] = true })
		hc.WaitForCause(t, rcconsumer.CauseBroker)
		hc.PauseFetchTopics(rctest.Topic)
		hc.WaitHealthy(t)
	})
}

func TestBlockedAfterValidation(t *testing.T) {
	_, err := rcconsumer.New(rcconsumer.BlockedAfter(-1))
	require.EqualError(t, err, "BlockedAfter(-1ns): must not be negative")
}

// Metadata requests include the subscribed topics even when no partition is
// assigned.
func TestHealthReportsGroupTopicErrors(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		remove := env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: rctest.Topic, Err: kerr.TopicAuthorizationFailed, Count: -1}).Remove
		hc := env.NewHealthConsumer(kgo.ConsumerGroup("g"), kgo.ConsumeTopics(rctest.Topic))
		_, r := hc.WaitForCause(t, rcconsumer.CauseMissingRight)
		require.Contains(t, r.Text, "missing ACL: t (TOPIC_AUTHORIZATION_FAILED)")
		rctest.Eventually(t, "the member to be ready without joining", func() bool { return hc.Health().Ready })
		require.Equal(t, []rcconsumer.Cause{rcconsumer.CauseMissingRight}, rctest.Causes(hc.Health()))
		remove()
		hc.WaitHealthy(t)
		require.Equal(t, []string{"t/0"}, rctest.Assignment(hc.Consumer))
		for _, err := range hc.PollErrors() {
			require.NotContains(t, err.Error(), "metadata: TOPIC_AUTHORIZATION_FAILED", "must not duplicate the error that kgo returns")
		}
		hc.AddConsumeTopics("later")
		hc.WaitForCause(t, rcconsumer.CauseTopic)
		hc.PurgeTopicsFromConsuming("later")
		hc.WaitHealthy(t)
	})
}

// A failing partition has one reason. Its stale end offsets must not also be
// reported as a late response.
func TestErrorResponsesAreNotReportedAsLate(t *testing.T) {
	t.Parallel()
	for _, err := range []*kerr.Error{kerr.TopicAuthorizationFailed, kerr.UnknownTopicOrPartition, kerr.KafkaStorageError} {
		t.Run(err.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 4))
				hc := env.NewHealthConsumer(kgo.ConsumeTopics(rctest.Topic))
				hc.WaitHealthy(t)
				injectFetchError(err)(env, hc)
				env.Locked(func() {
					env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
						resp.Topics[0].Partitions[0].ErrorCode = err.Code
					}
				})
				for range 12 {
					time.Sleep(10 * time.Second)
					h := hc.Health()
					require.Len(t, h.Details, 1, "%q", h.Reasons)
					require.NotEqual(t, rcconsumer.CauseLate, h.Details[0].Cause, "%q", h.Reasons)
				}
				env.Locked(func() { env.EditListOffsets = nil })
				clearFetchError(env, hc)
				hc.WaitHealthy(t)
			})
		})
	}
}

func TestHealthzProbes(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0)
		link := env.NewLink()
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), link.Option())
		for _, target := range []string{"", "?live", "?live=1", "?live=true", "?live=0"} {
			rctest.Eventually(t, "status 200", func() bool { return rctest.ProbeHealthz(c, http.MethodGet, target).StatusCode == http.StatusOK })
		}
		r := rctest.ProbeHealthz(c, http.MethodGet, "")
		require.Equal(t, "application/json", r.Header.Get("Content-Type"))
		require.Equal(t, "no-store", r.Header.Get("Cache-Control"))
		require.Equal(t, `{"schema":"readcommitted.health/1","ready":true,"live":true,"reasons":[]}`+"\n", rctest.BodyOf(t, r))

		link.Disconnect()
		rctest.Eventually(t, "status 503", func() bool {
			return rctest.ProbeHealthz(c, http.MethodGet, "").StatusCode == http.StatusServiceUnavailable
		})
		require.Equal(t, http.StatusServiceUnavailable, rctest.ProbeHealthz(c, http.MethodGet, "?live=0").StatusCode)
		require.Equal(t, http.StatusOK, rctest.ProbeHealthz(c, http.MethodGet, "?live=1").StatusCode, "an outage must not fail liveness")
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
		require.NoError(t, json.Unmarshal([]byte(rctest.BodyOf(t, rctest.ProbeHealthz(c, http.MethodGet, ""))), &got))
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
		require.Regexp(t, `"age_seconds":[0-9]+(\.[0-9]{1,3})?,`, rctest.BodyOf(t, rctest.ProbeHealthz(c, http.MethodGet, "")))
		c.Close()
		require.Equal(t, http.StatusServiceUnavailable, rctest.ProbeHealthz(c, http.MethodGet, "?live").StatusCode)
		require.Equal(t, http.StatusServiceUnavailable, rctest.ProbeHealthz(c, http.MethodGet, "").StatusCode)
	})
}

func TestHealthzRejectsInvalidRequests(t *testing.T) {
	c, err := rcconsumer.New(kgo.SeedBrokers("127.0.0.1:1"))
	require.NoError(t, err)
	defer c.Close()
	for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions} {
		r := rctest.ProbeHealthz(c, method, "")
		require.Equal(t, http.StatusMethodNotAllowed, r.StatusCode)
		require.Equal(t, "GET, HEAD", r.Header.Get("Allow"))
		require.Equal(t, "no-store", r.Header.Get("Cache-Control"))
	}
	r := rctest.ProbeHealthz(c, http.MethodGet, "?live=perhaps")
	require.Equal(t, http.StatusBadRequest, r.StatusCode)
	require.Equal(t, "live=\"perhaps\": must be a boolean\n", rctest.BodyOf(t, r))

	get, head := rctest.ProbeHealthz(c, http.MethodGet, ""), rctest.ProbeHealthz(c, http.MethodHead, "")
	require.Equal(t, get.StatusCode, head.StatusCode)
	require.Equal(t, get.Header.Get("Content-Type"), head.Header.Get("Content-Type"))
	require.Positive(t, len(rctest.BodyOf(t, get)))
	require.Empty(t, rctest.BodyOf(t, head))
}

type fixedHealth rcconsumer.Health

func (h fixedHealth) Health() rcconsumer.Health { return rcconsumer.Health(h) }

func TestHealthzOfSeveralPartsNeedsAll(t *testing.T) {
	unready := fixedHealth{Live: true, Details: []rcconsumer.Reason{{Cause: rcconsumer.CauseStarting, Text: "first"}}}
	ready := fixedHealth{Live: true, Ready: true, Details: []rcconsumer.Reason{{Cause: rcconsumer.CauseCommit, Text: "second"}}}
	probe := func(handler http.Handler, target string) *httptest.ResponseRecorder {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, nil))
		return response
	}
	both := probe(rcconsumer.Healthz(unready, ready), "/")
	require.Equal(t, http.StatusServiceUnavailable, both.Code)
	require.Regexp(t, "first.*second", both.Body.String())
	require.Equal(t, http.StatusOK, probe(rcconsumer.Healthz(unready, ready), "/?live=1").Code)
	require.Equal(t, http.StatusOK, probe(rcconsumer.Healthz(ready, ready), "/").Code)
	require.Equal(t, http.StatusServiceUnavailable, probe(rcconsumer.Healthz(fixedHealth{}, ready), "/?live=1").Code)
}
