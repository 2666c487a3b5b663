package rcworker

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/produced"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// outputWatcher counts the records that pass through the client of a worker without Config.Transform. Each counts for the
// worker whose handler's context it has. That is a replay, if the replay's handler uses the service's client.
type outputWatcher struct {
	w            *Worker // it owns the client
	defaultTopic string
	// cancellations grows whenever a worker may have cancelled a record in this client.
	cancellations atomic.Uint32
	hooked        hookedRecords
	slowUntil     atomic.Int64 // on the tracker's clock; see OnBrokerE2E
}

// route is the way in which a record was passed to kgo.
type route uint8

const (
	// viaKgo bypasses the consumer. The hooks cannot tell whether such a record has a promise, or whether its caller waits.
	viaKgo route = iota
	viaProduce
	viaProduceWithPromise
	viaProduceSync // not counted, because its caller waits
)

// output describes a record in kgo's buffer.
type output struct {
	ctx           context.Context // of its Produce, as far as it is known
	owner         *Worker         // whose commits wait for it
	entry         produced.Entry  // in the owner's ledger
	backlogBytes  int64           // its share of the owner's backlog; 0 without a handler's context
	cancellations uint32          // outputWatcher.cancellations, when it was produced
	route         route
}

func (o *output) hasHandlersContext() bool { return o.backlogBytes > 0 }

func (ow *outputWatcher) noteCancellation() { ow.cancellations.Add(1) }

// describe also returns the context of a plain handler from which ctx is derived, or nil.
func (ow *outputWatcher) describe(ctx context.Context, via route) (output, *callContext) {
	o := output{ctx: cmp.Or(ctx, context.Background()), owner: ow.w, cancellations: ow.cancellations.Load(), route: via}
	call, _ := o.ctx.Value(outputsKey{}).(*callContext)
	if call == nil || call.w.transactor != nil { // the commits of a transform wait for no ledger
		return o, nil
	}
	o.owner = call.w
	return o, call
}

// count is like describe, and counts the record until finish.
func (ow *outputWatcher) count(ctx context.Context, r *kgo.Record, via route) (output, *callContext) {
	o, call := ow.describe(ctx, via)
	o.entry = o.owner.ledger.Begin(cmp.Or(r.Topic, ow.defaultTopic))
	if call != nil {
		o.backlogBytes = tracker.SizeOf(r).Bytes + outputOverhead
		o.owner.backlog.add(o.backlogBytes)
	}
	return o, call
}

// finish takes a record's result. The record counts until its promise has returned, because the promise may end the
// process so that no commit follows a failure.
func (ow *outputWatcher) finish(o output, r *kgo.Record, err error, promise func(*kgo.Record, error)) {
	if err != nil {
		ow.onFailure(&o, r, err)
	}
	if o.route == viaProduceSync {
		return
	}
	if promise != nil {
		o.owner.ledger.RunPromise(o.entry, err == nil, func() { promise(r, err) })
	}
	if o.hasHandlersContext() {
		o.owner.leaveBacklog(o.backlogBytes)
	}
	o.owner.ledger.End(o.entry)
}

// Async implements produced.Watcher.
func (ow *outputWatcher) Async(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) (context.Context, func(*kgo.Record, error)) {
	via := viaProduce
	if promise != nil {
		via = viaProduceWithPromise
	}
	o, call := ow.count(ctx, r, via)
	if call != nil {
		o.ctx = call.contextOfOutput(ctx)
		if r.Context != nil && r.Context.Done() != nil { // kgo also fails a record at the end of its own context
			r.Context = context.WithoutCancel(r.Context)
		}
	}
	ow.hooked.announce(r)
	counted := o // a closure copies a variable that is never assigned again, which saves an allocation
	return o.ctx, func(r *kgo.Record, err error) { ow.finish(counted, r, err, promise) }
}

// Sync implements produced.Watcher.
func (ow *outputWatcher) Sync(ctx context.Context, records []*kgo.Record) {
	o, _ := ow.describe(ctx, viaProduceSync)
	for _, r := range records {
		ow.hooked.put(r, &o)
	}
}

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (ow *outputWatcher) OnProduceRecordBuffered(r *kgo.Record) {
	if !ow.hooked.recognize(r) {
		o, _ := ow.count(r.Context, r, viaKgo)
		ow.hooked.put(r, &o)
	}
}

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered. It runs just before the record's promise.
func (ow *outputWatcher) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if o := ow.hooked.take(r); o != nil {
		ow.finish(*o, r, err, nil)
	}
}

// OnBrokerE2E implements kgo.HookBrokerE2E. One request has a batch of each partition, so on a narrow link no record arrives
// for seconds, although the outputs make progress.
func (ow *outputWatcher) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	if kmsg.Key(key) == kmsg.Produce && e.Err() == nil && e.DurationE2E() > problemDelay/2 {
		ow.slowUntil.Store(int64(ow.w.now() + quotaWait))
	}
}

func (ow *outputWatcher) hasSlowLink(now time.Duration) bool { return int64(now) < ow.slowUntil.Load() }
