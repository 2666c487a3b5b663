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

// parked is a Fetch that waits at the broker while the scenario continues. The
// caller must close it.
type parked struct {
	t      *harness.T
	p      model.Partition
	offset int64
	spec   harness.FetchSpec
	again  bool // resend the Fetch after an empty response

	ctx     context.Context //nolint:containedctx // bounds the lifetime of the requests
	cancel  context.CancelFunc
	answers chan *wire.Exchange // at most one request is in flight
	running sync.WaitGroup

	empty     atomic.Int64 // number of empty responses received before MaxWait
	throttled atomic.Bool  // true while waiting out a throttle before resending
}

// park sends a Fetch asynchronously on a dedicated connection.
func park(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec) *parked {
	return parkFor(t, p, offset, spec, false)
}

// parkForData is like startFetch but resends the Fetch after each empty
// response, as a consumer does.
func parkForData(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec) *parked {
	return parkFor(t, p, offset, spec, true)
}

func parkFor(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec, again bool) *parked {
	k := &parked{t: t, p: p, offset: offset, spec: spec, again: again, answers: make(chan *wire.Exchange, 1)}
	k.ctx, k.cancel = context.WithCancel(t.Context())
	k.send()
	return k
}

func (k *parked) send() {
	req, broker := k.t.FetchRequest(k.p, k.offset, k.spec), k.t.Leader(k.p)
	if _, err := k.t.Client.Conn(k.ctx, broker, "parked"); err != nil { // connect first so that the request is sent immediately
		k.t.InconclusiveCausef(harness.CauseOfError(err), "connecting to broker %d: %v", broker, err)
	}
	k.running.Go(func() {
		for {
			e := k.t.Client.Do(k.ctx, broker, "parked", req)
			wait := k.idle(e)
			if wait == 0 {
				k.answers <- e
				return
			}
			k.throttled.Store(e.Throttled())
			if !k.rests(wait) {
				return
			}
			k.throttled.Store(false)
		}
	})
}

// rests waits before the Fetch is resent and returns false if it is canceled
// first. A throttle time can outlast the whole run.
func (k *parked) rests(wait time.Duration) bool {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-k.ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// settleIn gives the broker time to start waiting on the Fetch. The delay grows
// with the broker's latency.
func (k *parked) settleIn() {
	begin := time.Now()
	k.t.LSO(k.p)
	k.t.Sleep(max(parkedFor, 2*time.Since(begin)), "the Fetch to reach the broker")
}

// parkedFor is the minimum time that a Fetch waits before the scenario continues.
const parkedFor = 300 * time.Millisecond

// idle returns the delay before the Fetch is resent, or 0 if the response should
// go to the scenario.
func (k *parked) idle(e *wire.Exchange) time.Duration {
	switch {
	case e.Throttled():
		k.t.RecordExchange(e)
		return time.Duration(e.ThrottleMillis()) * time.Millisecond
	case k.again && isEmpty(e):
		k.t.ObserveFetch(k.p, k.offset, k.spec, e, false)
		if e.Latency() < early(k.spec.MaxWait) {
			k.empty.Add(1)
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
func (k *parked) close() {
	k.cancel()
	k.running.Wait()
}

// answer waits for the response and returns false on timeout. A leader change or
// a throttle restarts the timeout, even if the throttle began before the call.
func (k *parked) answer(limit time.Duration) (harness.FetchResult, bool) {
	for watch := k.t.Stopwatch(); ; {
		select {
		case e := <-k.answers:
			if a, ok := k.take(e); ok {
				return a, true
			}
			k.send()
			watch = k.t.Stopwatch()
		case <-k.t.Context().Done():
			k.t.Inconclusivef("waiting for a Fetch response for %s: %v", k.p, k.t.Context().Err())
		case <-time.After(harness.PollInterval):
			switch {
			case k.throttled.Load():
				watch = k.t.Stopwatch()
			case watch() > limit && len(k.answers) == 0:
				return harness.FetchResult{}, false
			}
		}
	}
}

// take converts an exchange to a FetchResult. It returns false if the Fetch must
// be retried.
func (k *parked) take(e *wire.Exchange) (harness.FetchResult, bool) {
	t := k.t
	if e.Err != nil {
		t.RecordExchange(e)
		t.StopRequestFailed("fetch of "+k.p.String(), e)
	}
	v := t.ObserveFetch(k.p, k.offset, k.spec, e, false)
	if v == nil {
		a := harness.MissingPartitionResult(e, k.p, k.offset, k.spec)
		t.InconclusiveCausef(harness.CauseOfCode(a.ErrorCode), "fetch of %s: %s", k.p, a.DescribeEmpty())
	}
	if wire.IsRetriable(v.ErrorCode) {
		t.RefreshLeader(k.p)
		return harness.FetchResult{}, false
	}
	return harness.FetchResult{FetchObservation: v, Latency: e.Latency()}, true
}
