package rcconsumer_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// faultyDialer dials the test brokers and can simulate a network outage.
type faultyDialer struct {
	env *testEnv

	mu    sync.Mutex
	err   error  // if set, dials fail with this error
	addr  string // if set, err applies only to this address
	conns []net.Conn
}

func (d *faultyDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil && (d.addr == "" || d.addr == addr) {
		return nil, d.err
	}
	conn, err := d.env.net.DialContext(ctx, network, addr)
	if err == nil {
		d.conns = append(d.conns, conn)
	}
	return conn, err
}

// disconnect closes all connections and makes new dials fail with err.
func (d *faultyDialer) disconnect(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
	for _, conn := range d.conns {
		_ = conn.Close()
	}
	d.conns = nil
}

func (d *faultyDialer) restore() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = nil
}

// connRefused returns an error like that of dialling a closed port.
func connRefused() error {
	return &net.OpError{Op: "dial", Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9092}, Err: refusedError{}}
}

type refusedError struct{}

func (refusedError) Error() string   { return "refused" }
func (refusedError) Timeout() bool   { return false }
func (refusedError) Temporary() bool { return false }

// healthConsumer is a consumer with a background poll loop and a faultyDialer.
type healthConsumer struct {
	*rcconsumer.Consumer
	env    *testEnv
	dialer *faultyDialer

	mu   sync.Mutex
	stop func()  // stops the poll loop
	errs []error // returned by polls
}

func (hc *healthConsumer) pollErrors() []error {
	hc.mu.Lock()
	defer hc.mu.Unlock()
	return slices.Clone(hc.errs)
}

func (env *testEnv) healthConsumer(opts ...kgo.Opt) *healthConsumer {
	env.t.Helper()
	hc := &healthConsumer{env: env, dialer: &faultyDialer{env: env}}
	hc.Consumer = env.consumer(append(opts, kgo.Dialer(hc.dialer.dial))...)
	hc.startPolling()
	env.t.Cleanup(hc.stopPolling)
	return hc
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

// findReason returns the first reason with the given cause.
func findReason(h rcconsumer.Health, cause rcconsumer.Cause) (r rcconsumer.Reason, ok bool) {
	i := slices.IndexFunc(h.Details, func(r rcconsumer.Reason) bool { return r.Cause == cause })
	if i < 0 {
		return r, false
	}
	return h.Details[i], true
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
