package txncommit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// Gate shares one transactional producer between the application and idle commits.
// An idle commit may use the producer while the application's transaction has no
// records, because the broker does not know of that transaction yet. Records that arrive
// meanwhile wait, so that they cannot join the idle commit's transaction.
//
// Gate has kgo's methods for producing, and is safe for concurrent use.
type Gate struct {
	cl     *kgo.Client
	output output

	// direct lets records skip mu. It always equals used && idleCommit == nil && err == nil,
	// so whoever changes one of those calls updateDirectLocked.
	direct atomic.Bool
	// dequeued is queue[0] while endIdleCommit passes it to kgo, and otherwise nil. It is
	// the only record that may reach kgo while idleCommit is set.
	dequeued atomic.Pointer[kgo.Record]

	mu sync.Mutex
	// open is set between the application's Begin and End.
	open bool
	// used is set from the application's first record until End. No idle commit begins
	// while it is set.
	used bool
	// reserved is set while Begin or End runs, and after an End whose abort the broker has
	// not confirmed. No idle commit begins while it is set.
	reserved bool
	// idleCommit is nil unless an idle commit is running, and is closed when that ends.
	idleCommit chan struct{}
	// err is why the producer has stopped. Once set, it is never cleared.
	err error
	// queue holds the records of TryProduce, in order. It is empty unless idleCommit is set.
	queue []queuedRecord
	// queuedBytes is the sum of the sizes in queue.
	queuedBytes int64
}

// queuedRecord is a call of TryProduce during an idle commit.
type queuedRecord struct {
	ctx     context.Context
	record  *kgo.Record
	promise func(*kgo.Record, error)
	size    int64
}

// Produce is like kgo.Client.Produce, but first waits for an idle commit.
func (g *Gate) Produce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	if err := g.enter(ctx); err != nil {
		g.reject(ctx, r, promise, err)
		return
	}
	g.cl.Produce(ctx, r, promise)
}

// ProduceSync is like kgo.Client.ProduceSync, but first waits for an idle commit.
func (g *Gate) ProduceSync(ctx context.Context, rs ...*kgo.Record) (results kgo.ProduceResults) {
	if len(rs) == 0 {
		// A loop may call this after each empty poll. If that counted as output, no idle commit could begin.
		return kgo.ProduceResults{}
	}
	err := g.enter(ctx)
	if err == nil {
		return g.cl.ProduceSync(ctx, rs...)
	}
	for _, r := range rs {
		// kgo's hooks never see these records. End must still learn of their failure, or it would commit their input.
		g.output.fail(r, err)
		results = append(results, kgo.ProduceResult{Record: r, Err: err})
	}
	return results
}

// TryProduce is like kgo.Client.TryProduce. During an idle commit it queues the
// record, within kgo's buffer limits.
func (g *Gate) TryProduce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	if !g.direct.Load() {
		// An idle commit may be running, and would commit this record without its input's offset. TryProduce must not
		// block, so the record waits in a queue.
		switch queued, err := g.enqueue(queuedRecord{ctx, r, promise, recordSize(r)}); {
		case err != nil:
			g.reject(ctx, r, promise, err)
			return
		case queued:
			return
		}
	}
	g.cl.TryProduce(ctx, r, promise)
}

func recordSize(r *kgo.Record) int64 {
	size := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return int64(size)
}

func (g *Gate) enqueue(q queuedRecord) (queued bool, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.markUsedLocked()
	if g.idleCommit == nil || g.err != nil {
		return false, g.err
	}
	if g.exceedsLimitsLocked(q.size) {
		// An idle commit can last as long as an outage, during which the queue would grow without a limit.
		return false, kgo.ErrMaxBuffered
	}
	g.queue = append(g.queue, q)
	g.queuedBytes += q.size
	return true, nil
}

// exceedsLimitsLocked reports whether kgo's buffer limits leave no room for a record.
func (g *Gate) exceedsLimitsLocked(size int64) bool {
	if int64(len(g.queue)) >= kgovalue.MaxBufferedRecords.Of(g.cl) {
		return true
	}
	maxBytes := kgovalue.MaxBufferedBytes.Of(g.cl)

	// ErrMaxBuffered invites a retry, which is futile for a record that can never fit. Admit that one, so that kgo
	// fails it with the right error.
	if maxBytes <= 0 || size > maxBytes {
		return false
	}
	return g.queuedBytes+size > maxBytes
}

// Flush is like kgo.Client.Flush, and includes the queued records.
func (g *Gate) Flush(ctx context.Context) error {
	g.mu.Lock()
	idleCommit := g.idleCommit
	queued := len(g.queue) > 0
	g.mu.Unlock()
	if queued {
		// kgo gets the queued records only when the idle commit ends, so its Flush would return without them.
		if err := await(ctx, idleCommit); err != nil {
			return err
		}
	}
	return g.cl.Flush(ctx)
}

// AbortBufferedRecords is like kgo.Client.AbortBufferedRecords, and includes the
// queued records.
func (g *Gate) AbortBufferedRecords(ctx context.Context) error {
	g.abortQueue()
	return g.cl.AbortBufferedRecords(ctx)
}

// UnsafeAbortBufferedRecords is like kgo.Client.UnsafeAbortBufferedRecords, and
// includes the queued records.
func (g *Gate) UnsafeAbortBufferedRecords() {
	g.abortQueue()
	g.cl.UnsafeAbortBufferedRecords()
}

func (g *Gate) abortQueue() {
	g.mu.Lock()
	kept := 0
	if g.dequeued.Load() != nil {
		// The first record is being passed to kgo. Rejecting it too would call its promise twice.
		kept = 1
	}
	aborted := g.queue[kept:]
	g.queue = slices.Clip(g.queue[:kept])
	for _, q := range aborted {
		g.queuedBytes -= q.size
	}
	g.mu.Unlock()
	for _, q := range aborted {
		g.reject(q.ctx, q.record, q.promise, kgo.ErrAborting)
	}
}

// BufferedProduceRecords is like kgo.Client.BufferedProduceRecords, and includes the
// queued records.
func (g *Gate) BufferedProduceRecords() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return int64(len(g.queue)) + g.cl.BufferedProduceRecords()
}

// BufferedProduceBytes is like kgo.Client.BufferedProduceBytes, and includes the
// queued records.
func (g *Gate) BufferedProduceBytes() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queuedBytes + g.cl.BufferedProduceBytes()
}

// reject fails a record with err, through kgo; see rejections.
func (g *Gate) reject(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error), err error) {
	g.output.rejected.add(r, err)
	g.cl.TryProduce(ctx, r, func(_ *kgo.Record, kgoErr error) {
		if kgoErr == nil {
			// The record is in a transaction that lacks its input's offset, so that transaction must not commit.
			_ = g.stop(kgovalue.Incompatible("it has produced a record without a topic"))
		}
		if promise != nil {
			promise(r, err)
		}
	})
}

// gateHook stops records that the application passes to the kgo client itself. kgo
// calls it on the caller's goroutine, before it checks for an open transaction.
type gateHook struct{ g *Gate }

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (h gateHook) OnProduceRecordBuffered(r *kgo.Record) {
	if h.g.output.rejected.blankTopic(r) || h.g.dequeued.Load() == r {
		// A rejected record must fail without waiting. A dequeued one comes from the idle commit's own goroutine, which
		// would wait for itself.
		return
	}
	_ = h.g.enter(r.Context) // kgo fails the record for either cause
}

// enter records that the application is producing, and waits for an idle commit.
func (g *Gate) enter(ctx context.Context) error {
	if g.direct.Load() {
		return nil
	}
	g.mu.Lock()
	g.markUsedLocked()
	g.mu.Unlock()
	return g.awaitIdleCommit(ctx)
}

func (g *Gate) markUsedLocked() {
	g.used = true
	g.updateDirectLocked()
}

func (g *Gate) updateDirectLocked() {
	g.direct.Store(g.used && g.idleCommit == nil && g.err == nil)
}

// awaitIdleCommit waits for a running idle commit. The caller has set used or reserved, so
// no other can begin.
func (g *Gate) awaitIdleCommit(ctx context.Context) error {
	g.mu.Lock()
	idleCommit := g.idleCommit
	g.mu.Unlock()
	if err := await(ctx, idleCommit); err != nil {
		return err
	}
	return g.Err()
}

// await waits for done to be closed. Either argument may be nil.
func await(ctx context.Context, done <-chan struct{}) error {
	if done == nil {
		return nil
	}
	if ctx == nil {
		ctx = context.Background()
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Err returns why the producer has stopped for good, or nil.
func (g *Gate) Err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

// Used reports whether the application has produced since its last transaction ended.
func (g *Gate) Used() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.used
}

// stop makes every later operation fail with err, which it returns.
func (g *Gate) stop(err error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.err = err
	g.updateDirectLocked()
	return err
}

// beginAction is the work that remains for Begin.
type beginAction uint8

const (
	beginNothing    beginAction = iota // the idle commit begins the transaction when it ends
	beginNow                           // then call endBegin
	beginAfterAbort                    // then call endBegin
)

// reserveForBegin excludes idle commits, unless one is running.
func (g *Gate) reserveForBegin() (beginAction, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.err != nil:
		return beginNothing, g.err
	case g.open:
		return beginNothing, errors.New("invalid attempt to begin a transaction while already in a transaction")
	case g.reserved:
		// The previous End could not confirm its abort, so the broker may still have that transaction open.
		return beginAfterAbort, nil
	case g.idleCommit != nil:
		// kgo is in the idle commit's transaction, and cannot begin another. Begin has no context with which to limit a
		// wait, so endIdleCommit begins the transaction for it.
		g.open = true
		return beginNothing, nil
	}
	g.reserved = true
	return beginNow, nil
}

// reserveForEnd excludes further idle commits. It reports whether a transaction is open,
// and if not, whether the previous one is still to be aborted.
func (g *Gate) reserveForEnd() (open, aborting bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	aborting = g.reserved
	g.reserved = true
	return g.open, aborting
}

// endBegin ends the reservation of Begin.
func (g *Gate) endBegin(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open = open
	g.reserved = false
}

// closeTransaction records that the application's transaction is over. If the broker
// has not confirmed that, the producer stays reserved.
func (g *Gate) closeTransaction(confirmed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open = false
	g.used = false
	g.reserved = !confirmed
	g.updateDirectLocked()
}

// beginIdleCommit reserves the producer for an idle commit, unless the application needs it.
func (g *Gate) beginIdleCommit() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.used || g.reserved || g.err != nil {
		// There is only one transaction at a time. An idle commit would also commit the application's records, without
		// their input's offsets, or those of an unfinished abort.
		return false
	}
	g.idleCommit = make(chan struct{})
	return true
}

// endIdleCommit ends an idle commit. It calls begin if the application's transaction is
// open, and then produces the queued records.
func (g *Gate) endIdleCommit(begin func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	begun := false

	// Begin and TryProduce can run whenever the lock is released, so each step looks at the state again. The gate opens
	// only once the queue is empty, or a new record could overtake a queued one.
	for {
		switch {
		case g.open && !begun && g.err == nil:
			// This comes first, because kgo fails records outside a transaction.
			g.mu.Unlock()
			begin()
			begun = true
			g.mu.Lock()
		case len(g.queue) > 0:
			g.produceFirstLocked()
		default:
			close(g.idleCommit)
			g.idleCommit = nil
			g.queue = nil
			g.updateDirectLocked()
			return
		}
	}
}

// produceFirstLocked releases the lock while it calls kgo. The record stays queued
// until kgo has it, so that Flush and BufferedProduceRecords never miss it.
func (g *Gate) produceFirstLocked() {
	q := g.queue[0]
	err := g.err
	g.dequeued.Store(q.record)
	g.mu.Unlock()
	if err != nil {
		// The idle commit has stopped the producer. The application still expects a result for each record.
		g.reject(q.ctx, q.record, q.promise, err)
	} else {
		g.cl.TryProduce(q.ctx, q.record, q.promise)
	}
	g.mu.Lock()
	g.dequeued.Store(nil)
	g.queue = g.queue[1:]
	g.queuedBytes -= q.size
}
