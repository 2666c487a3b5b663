package rcworker

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/produced"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// outputWatcher counts the records that pass through the client of a worker without Config.Transform. Each counts for the
// worker whose handler's context it has. That is a replay, if the replay's handler uses the service's client.
type outputWatcher struct {
	w *Worker // it owns the client
	// cancellations grows whenever a worker or a ProduceSync may have cancelled a record in this client.
	cancellations atomic.Uint32

	announced announcements
	hooked    outputMap // the records of Kgo() and ProduceSync, whose promises we cannot wrap
}

// route is the way in which a record was passed to kgo.
type route uint8

const (
	// viaKgo bypasses the consumer. The hooks cannot tell whether such a record has a promise, or whether its caller waits.
	viaKgo route = iota
	viaProduce
	viaProduceSync // not counted, because its caller waits
)

// output is a record in kgo's buffer.
type output struct {
	record  *kgo.Record
	ctx     context.Context          // of its Produce, as far as it is known
	promise func(*kgo.Record, error) // the application's, or nil if it is unknown or there is none
	watcher *outputWatcher
	call    *callContext // from which ctx is derived, or nil

	entry         produced.Entry // in the owner's ledger, if isCounted
	backlogBytes  int64          // its share of the owner's backlog
	cancellations uint32         // outputWatcher.cancellations, when it was produced
	route         route
	isCounted     bool
}

func (ow *outputWatcher) newOutput(ctx context.Context, r *kgo.Record, via route) *output {
	o := &output{record: r, ctx: cmp.Or(ctx, context.Background()), watcher: ow, cancellations: ow.cancellations.Load(), route: via}
	if call, ok := o.ctx.Value(callKey{}).(*callContext); ok && call.w.transactor == nil { // a transform waits for no ledger
		o.call = call
	}
	return o
}

// owner returns the worker whose commits wait for the record.
func (o *output) owner() *Worker {
	if o.call != nil {
		return o.call.w
	}
	return o.watcher.w
}

// count follows the application's hooks, which may change the record's topic and size.
func (o *output) count() {
	o.entry = o.owner().ledger.Begin(o.record.Topic)
	o.isCounted = true
	if o.call != nil {
		o.backlogBytes = tracker.SizeOf(o.record).Bytes + outputOverhead
		o.owner().backlog.add(o.backlogBytes)
	}
}

// finish takes the record's result. The record counts until its promise has returned, because the promise may end the
// process so that no commit follows a failure.
func (o *output) finish(r *kgo.Record, err error) {
	w := o.owner()
	if err != nil {
		o.onFailure(err)
	}
	if o.promise != nil {
		w.ledger.RunPromise(o.entry, err == nil, func() { o.promise(r, err) })
	}
	if o.isCounted {
		w.leaveBacklog(o.backlogBytes)
		w.ledger.End(o.entry)
	}
}

func (ow *outputWatcher) noteCancellation() { ow.cancellations.Add(1) }

// Async implements produced.Watcher.
func (ow *outputWatcher) Async(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) (context.Context, func(*kgo.Record, error)) {
	o := ow.newOutput(ctx, r, viaProduce)
	o.promise = promise
	if o.call != nil {
		o.ctx = o.call.shield(ctx, r)
	}
	ow.announced.put(o)
	return o.ctx, o.finish
}

// Sync implements produced.Watcher.
func (ow *outputWatcher) Sync(ctx context.Context, records []*kgo.Record) {
	for _, r := range records {
		ow.hooked.put(ow.newOutput(ctx, r, viaProduceSync))
	}
}

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (ow *outputWatcher) OnProduceRecordBuffered(r *kgo.Record) {
	if o := ow.announced.take(r); o != nil {
		o.count()
	} else if !ow.hooked.has(r) {
		o = ow.newOutput(r.Context, r, viaKgo)
		o.count()
		ow.hooked.put(o)
	}
}

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered. It runs just before the record's promise.
func (ow *outputWatcher) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if o := ow.hooked.take(r); o != nil {
		o.finish(r, err)
	}
}
