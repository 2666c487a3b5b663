package lso

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// delayedFetch is a Fetch that waits at the broker while the scenario continues. The
// caller must close it.
type delayedFetch struct {
	t          *harness.T
	p          model.Partition
	offset     int64
	spec       harness.FetchSpec
	retryEmpty bool // resend the Fetch after an empty response

	ctx       context.Context //nolint:containedctx // bounds the lifetime of the requests
	cancel    context.CancelFunc
	responses chan *wire.Exchange // at most one request is in flight
	running   sync.WaitGroup

	empty     atomic.Int64 // number of empty responses received before MaxWait
	throttled atomic.Bool  // true while waiting out a throttle before resending
}

// startFetch sends a Fetch asynchronously on a dedicated connection.
func startFetch(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec) *delayedFetch {
	return newDelayedFetch(t, p, offset, spec, false)
}

// startFetchUntilData is like startFetch but resends the Fetch after each empty
// response, as a consumer does.
func startFetchUntilData(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec) *delayedFetch {
	return newDelayedFetch(t, p, offset, spec, true)
}

func newDelayedFetch(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec, retryEmpty bool) *delayedFetch {
	f := &delayedFetch{t: t, p: p, offset: offset, spec: spec, retryEmpty: retryEmpty, responses: make(chan *wire.Exchange, 1)}
	f.ctx, f.cancel = context.WithCancel(t.Context())
	f.send()
	return f
}

func (f *delayedFetch) send() {
	req := f.t.FetchRequest(f.p, f.offset, f.spec)
	broker := f.t.Leader(f.p)
	if _, err := f.t.Client.Conn(f.ctx, broker, "parked"); err != nil { // connect first so that the request is sent immediately
		f.t.InconclusiveCausef(harness.CauseOfError(err), "connecting to broker %d: %v", broker, err)
	}
	f.running.Go(func() {
		for {
			e := f.t.Client.Do(f.ctx, broker, "parked", req)
			wait := f.retryDelay(e)
			if wait == 0 {
				f.responses <- e
				return
			}
			f.throttled.Store(e.Throttled())
			if !f.backoff(wait) {
				return
			}
			f.throttled.Store(false)
		}
	})
}

// backoff waits before the Fetch is resent and returns false if it is canceled
// first. A throttle time can outlast the whole run.
func (f *delayedFetch) backoff(wait time.Duration) bool {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-f.ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// waitUntilPending gives the broker time to start waiting on the Fetch. The delay grows
// with the broker's latency.
func (f *delayedFetch) waitUntilPending() {
	begin := time.Now()
	f.t.LSO(f.p)
	f.t.Sleep(max(minPendingTime, 2*time.Since(begin)), "the Fetch to reach the broker")
}

// minPendingTime is the minimum time that a Fetch waits before the scenario continues.
const minPendingTime = 300 * time.Millisecond

// retryDelay returns the delay before the Fetch is resent, or 0 if the response should
// go to the scenario.
func (f *delayedFetch) retryDelay(e *wire.Exchange) time.Duration {
	switch {
	case e.Throttled():
		f.t.RecordExchange(e)
		return time.Duration(e.ThrottleMillis()) * time.Millisecond
	case f.retryEmpty && isEmpty(e):
		f.t.ObserveFetch(f.p, f.offset, f.spec, e, false)
		if e.Latency() < earlyThreshold(f.spec.MaxWait) {
			f.empty.Add(1)
		}
		return harness.PollInterval
	}
	return 0
}

// isEmpty reports whether e is a successful, unthrottled Fetch without batches.
func isEmpty(e *wire.Exchange) bool {
	resp, ok := e.Response.(*kmsg.FetchResponse)
	if !ok || e.Throttled() || resp.ErrorCode != 0 || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return false
	}
	rp := &resp.Topics[0].Partitions[0]
	return rp.ErrorCode == 0 && len(rp.RecordBatches) == 0
}

// close cancels the Fetch and waits for its goroutine to exit.
func (f *delayedFetch) close() {
	f.cancel()
	f.running.Wait()
}

// await waits for the response and returns false on timeout. A leader change or
// a throttle restarts the timeout, even if the throttle began before the call.
func (f *delayedFetch) await(limit time.Duration) (harness.FetchResult, bool) {
	for watch := f.t.Stopwatch(); ; {
		select {
		case e := <-f.responses:
			if a, ok := f.toResult(e); ok {
				return a, true
			}
			f.send()
			watch = f.t.Stopwatch()
		case <-f.t.Context().Done():
			f.t.Inconclusivef("waiting for a Fetch response for %s: %v", f.p, f.t.Context().Err())
		case <-time.After(harness.PollInterval):
			switch {
			case f.throttled.Load():
				watch = f.t.Stopwatch()
			case watch() > limit && len(f.responses) == 0:
				return harness.FetchResult{}, false
			}
		}
	}
}

// toResult converts an exchange to a FetchResult. It returns false if the Fetch must
// be retried.
func (f *delayedFetch) toResult(e *wire.Exchange) (harness.FetchResult, bool) {
	t := f.t
	if e.Err != nil {
		t.RecordExchange(e)
		t.StopRequestFailed("fetch of "+f.p.String(), e)
	}
	v := t.ObserveFetch(f.p, f.offset, f.spec, e, false)
	if v == nil {
		a := harness.MissingPartitionResult(e, f.p, f.offset, f.spec)
		t.InconclusiveCausef(harness.CauseOfCode(a.ErrorCode), "fetch of %s: %s", f.p, a.DescribeEmpty())
	}
	if wire.IsRetriable(v.ErrorCode) {
		t.RefreshLeader(f.p)
		return harness.FetchResult{}, false
	}
	return harness.FetchResult{FetchObservation: v, Latency: e.Latency()}, true
}
