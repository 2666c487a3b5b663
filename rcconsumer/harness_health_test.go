package rcconsumer_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// healthConsumer is a consumer with a background poll loop and its own link.
type healthConsumer struct {
	*rcconsumer.Consumer
	link *rctest.Link

	mu   sync.Mutex
	stop func()  // stops the poll loop
	errs []error // returned by polls
}

func (env *testEnv) healthConsumer(opts ...kgo.Opt) *healthConsumer {
	env.t.Helper()
	hc := &healthConsumer{link: env.newLink()}
	hc.Consumer = env.consumer(append(opts, hc.link.Option())...)
	hc.startPolling()
	env.t.Cleanup(hc.stopPolling)
	return hc
}

func (hc *healthConsumer) pollErrors() []error {
	hc.mu.Lock()
	defer hc.mu.Unlock()
	return slices.Clone(hc.errs)
}

// startPolling polls in the background until stopPolling is called.
func (hc *healthConsumer) startPolling() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			fs := hc.PollFetches(ctx)
			if fs.IsClientClosed() {
				return
			}
			if errors.As(fs.Err(), new(*rcconsumer.PollIntervalError)) {
				time.Sleep(100 * time.Millisecond) // avoids a busy loop, as this error may repeat immediately
			}
			hc.recordErrors(fs)
			hc.AllowRebalance()
		}
	}()
	hc.mu.Lock()
	defer hc.mu.Unlock()
	hc.stop = func() { cancel(); <-done }
}

func (hc *healthConsumer) recordErrors(fs kgo.Fetches) {
	hc.mu.Lock()
	defer hc.mu.Unlock()
	fs.EachError(func(_ string, _ int32, err error) { hc.errs = append(hc.errs, err) })
}

func (hc *healthConsumer) stopPolling() {
	hc.mu.Lock()
	stop := hc.stop
	hc.mu.Unlock()
	stop()
}

// waitForCause waits until Health reports a reason that has the given cause and
// contains the optional text.
func (hc *healthConsumer) waitForCause(t *testing.T, cause rcconsumer.Cause, text ...string) (h rcconsumer.Health, r rcconsumer.Reason) {
	t.Helper()
	for deadline := time.Now().Add(5 * testTimeout); ; time.Sleep(10 * time.Millisecond) {
		h = hc.Health()
		checkHealth(t, h)
		if found, ok := findReason(h, cause); ok && strings.Contains(found.Text, strings.Join(text, "")) {
			return h, found
		}
		require.True(t, time.Now().Before(deadline), "timed out waiting for cause %s: %q", cause, h.Reasons)
	}
}

// waitHealthy waits until the consumer is ready and reports no reasons.
func (hc *healthConsumer) waitHealthy(t *testing.T) {
	t.Helper()
	var h rcconsumer.Health
	for deadline := time.Now().Add(5 * testTimeout); ; time.Sleep(10 * time.Millisecond) {
		if h = hc.Health(); h.Ready && len(h.Details) == 0 {
			require.True(t, h.Live)
			return
		}
		require.True(t, time.Now().Before(deadline), "timed out waiting for a healthy consumer: %+v", h)
	}
}

// findReason returns the first reason with the given cause.
func findReason(h rcconsumer.Health, cause rcconsumer.Cause) (r rcconsumer.Reason, ok bool) {
	i := slices.IndexFunc(h.Details, func(r rcconsumer.Reason) bool { return r.Cause == cause })
	if i < 0 {
		return r, false
	}
	return h.Details[i], true
}

// checkHealth verifies the invariants of a Health value.
func checkHealth(t *testing.T, h rcconsumer.Health) {
	t.Helper()
	require.Len(t, h.Reasons, len(h.Details))
	require.True(t, h.Live || !h.Ready, "Ready implies Live")
	require.True(t, h.Ready || len(h.Reasons) > 0, "an unready consumer must give a reason")
	for i, d := range h.Details {
		require.Equal(t, h.Reasons[i], d.Text)
		require.GreaterOrEqual(t, d.Age, time.Duration(0))
		require.Positive(t, d.Count)
		require.Less(t, len(d.Text), 1000)
	}
}

func causes(h rcconsumer.Health) (all []rcconsumer.Cause) {
	for _, d := range h.Details {
		all = append(all, d.Cause)
	}
	return all
}

// probeHealthz sends a request to the Healthz handler and returns the response.
func probeHealthz(c *rcconsumer.Consumer, method, target string) *http.Response {
	mux := http.NewServeMux()
	mux.Handle("/some/where/", c.Healthz())
	r := httptest.NewRecorder()
	mux.ServeHTTP(r, httptest.NewRequest(method, "/some/where/"+target, nil))
	return r.Result()
}

func bodyOf(t *testing.T, r *http.Response) string {
	t.Helper()
	body, err := io.ReadAll(r.Body)
	require.NoError(t, err)
	return string(body)
}
