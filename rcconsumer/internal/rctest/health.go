package rctest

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

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
)

// HealthConsumer is a consumer with a background poll loop and its own link.
type HealthConsumer struct {
	*rcconsumer.Consumer
	Link *testnet.Link

	mu   sync.Mutex
	stop func()  // stops the poll loop
	errs []error // returned by polls
}

// NewHealthConsumer starts a consumer that polls until the test ends.
func (env *Env) NewHealthConsumer(opts ...kgo.Opt) *HealthConsumer {
	env.T.Helper()
	hc := &HealthConsumer{Link: env.NewLink()}
	hc.Consumer = env.Consumer(append(opts, hc.Link.Option())...)
	hc.StartPolling()
	env.T.Cleanup(hc.StopPolling)
	return hc
}

// PollErrors returns the errors that polls have returned so far.
func (hc *HealthConsumer) PollErrors() []error {
	hc.mu.Lock()
	defer hc.mu.Unlock()
	return slices.Clone(hc.errs)
}

// StartPolling polls in the background until StopPolling is called.
func (hc *HealthConsumer) StartPolling() {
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

func (hc *HealthConsumer) recordErrors(fs kgo.Fetches) {
	hc.mu.Lock()
	defer hc.mu.Unlock()
	fs.EachError(func(_ string, _ int32, err error) { hc.errs = append(hc.errs, err) })
}

// StopPolling stops the poll loop and waits for it.
func (hc *HealthConsumer) StopPolling() {
	hc.mu.Lock()
	stop := hc.stop
	hc.mu.Unlock()
	stop()
}

// WaitForCause waits until Health reports a reason that has the given cause and
// contains the optional text.
func (hc *HealthConsumer) WaitForCause(t *testing.T, cause rcconsumer.Cause, text ...string) (h rcconsumer.Health, r rcconsumer.Reason) {
	t.Helper()
	for began := time.Now(); ; pause(began, 10*time.Millisecond) {
		h = hc.Health()
		CheckHealth(t, h)
		if found, ok := FindReason(h, cause); ok && strings.Contains(found.Text, strings.Join(text, "")) {
			return h, found
		}
		require.True(t, time.Since(began) < 5*Timeout, "timed out waiting for cause %s: %q", cause, h.Reasons)
	}
}

// WaitHealthy waits until the consumer is ready and reports no reasons.
func (hc *HealthConsumer) WaitHealthy(t *testing.T) {
	t.Helper()
	var h rcconsumer.Health
	for began := time.Now(); ; pause(began, 10*time.Millisecond) {
		h = hc.Health()
		if h.Ready && len(h.Details) == 0 {
			require.True(t, h.Live)
			return
		}
		require.True(t, time.Since(began) < 5*Timeout, "timed out waiting for a healthy consumer: %+v", h)
	}
}

// FindReason returns the first reason with the given cause.
func FindReason(h rcconsumer.Health, cause rcconsumer.Cause) (r rcconsumer.Reason, ok bool) {
	i := slices.IndexFunc(h.Details, func(r rcconsumer.Reason) bool { return r.Cause == cause })
	if i < 0 {
		return r, false
	}
	return h.Details[i], true
}

// CheckHealth verifies the invariants of a Health value.
func CheckHealth(t *testing.T, h rcconsumer.Health) {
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

// Causes returns the cause of each reason, in order.
func Causes(h rcconsumer.Health) (all []rcconsumer.Cause) {
	for _, d := range h.Details {
		all = append(all, d.Cause)
	}
	return all
}

// ProbeHealthz sends a request to the Healthz handler and returns the response.
func ProbeHealthz(c *rcconsumer.Consumer, method, target string) *http.Response {
	mux := http.NewServeMux()
	mux.Handle("/some/where/", c.Healthz())
	r := httptest.NewRecorder()
	mux.ServeHTTP(r, httptest.NewRequest(method, "/some/where/"+target, nil))
	return r.Result()
}

// BodyOf returns the body of a response.
func BodyOf(t *testing.T, r *http.Response) string {
	t.Helper()
	body, err := io.ReadAll(r.Body)
	require.NoError(t, err)
	return string(body)
}
