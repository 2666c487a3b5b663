package txncommit

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// Gate shares one transactional producer between the application and idle commits.
// An idle commit borrows the producer while the application's transaction has no
// records, of which the broker knows nothing yet. Records that arrive meanwhile
// wait, so that they cannot join the idle commit's transaction.
//
// Gate has kgo's methods for producing, and is safe for concurrent use.
type Gate struct {
	cl     *kgo.Client
	output output

	passing  atomic.Bool                // used, and neither lent nor stopped
	dequeued atomic.Pointer[kgo.Record] // passes although the producer is lent

	mu          sync.Mutex
	open        bool          // the application is between Begin and End
	used        bool          // it has produced since the last End
	held        bool          // Begin or End is running, or End has left an abort to do
	lent        chan struct{} // nil unless an idle commit is running; closed when it ends
	err         error         // why the producer has stopped for good
	queue       []queuedRecord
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
		return kgo.ProduceResults{}
	}
	err := g.enter(ctx)
	if err == nil {
		return g.cl.ProduceSync(ctx, rs...)
	}
	for _, r := range rs {
		g.output.fail(r, err)
		results = append(results, kgo.ProduceResult{Record: r, Err: err})
	}
	return results
}

// TryProduce is like kgo.Client.TryProduce. During an idle commit it queues the
// record, within kgo's buffer limits.
func (g *Gate) TryProduce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	if !g.passing.Load() {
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
	if g.useLocked(); g.lent == nil || g.err != nil {
		return false, g.err
	}
	maxBytes := kgoopt.Value[int64](g.cl, kgo.MaxBufferedBytes)
	tooLarge := maxBytes > 0 && q.size > maxBytes // kgo fails it for good
	if int64(len(g.queue)) >= kgoopt.Value[int64](g.cl, kgo.MaxBufferedRecords) || maxBytes > 0 && !tooLarge && g.queuedBytes+q.size > maxBytes {
		return false, kgo.ErrMaxBuffered
	}
	g.queue, g.queuedBytes = append(g.queue, q), g.queuedBytes+q.size
	return true, nil
}

// Flush is like kgo.Client.Flush, and includes the queued records.
func (g *Gate) Flush(ctx context.Context) error {
	g.mu.Lock()
	lent, queued := g.lent, len(g.queue) > 0
	g.mu.Unlock()
	if queued {
		if err := await(ctx, lent); err != nil {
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
	queue := g.queue
	if g.dequeued.Load() != nil {
		queue = queue[1:] // giveBack is passing the first to kgo
	}
	g.queue = g.queue[: len(g.queue)-len(queue) : len(g.queue)-len(queue)]
	for _, q := range queue {
		g.queuedBytes -= q.size
	}
	g.mu.Unlock()
	for _, q := range queue {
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

// reject fails a record with err. It goes through kgo, which calls the hooks and runs
// promises one at a time.
func (g *Gate) reject(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error), err error) {
	g.output.reject(r, err)
	g.cl.TryProduce(ctx, r, func(*kgo.Record, error) {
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
	if !h.g.output.disguise(r) && !h.g.passing.Load() && h.g.dequeued.Load() != r {
		_ = h.g.enter(r.Context) // kgo fails the record for either cause
	}
}

// enter records that the application is producing, and waits for an idle commit.
func (g *Gate) enter(ctx context.Context) error {
	if g.passing.Load() {
		return nil
	}
	g.mu.Lock()
	g.useLocked()
	g.mu.Unlock()
	return g.awaitReturn(ctx)
}

func (g *Gate) useLocked() {
	g.used = true
	g.updateLocked()
}

func (g *Gate) updateLocked() { g.passing.Store(g.used && g.lent == nil && g.err == nil) }

// awaitReturn waits for a running idle commit. The caller has set used or held, so
// no other can begin.
func (g *Gate) awaitReturn(ctx context.Context) error {
	g.mu.Lock()
	lent := g.lent
	g.mu.Unlock()
	if err := await(ctx, lent); err != nil {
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
	g.updateLocked()
	return err
}

// beginAction is the work that remains for Begin.
type beginAction uint8

const (
	beginNothing    beginAction = iota // the idle commit begins the transaction when it ends
	beginNow                           // then call release
	beginAfterAbort                    // then call release
)

func (g *Gate) holdForBegin() (beginAction, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.err != nil:
		return beginNothing, g.err
	case g.open:
		return beginNothing, errors.New("invalid attempt to begin a transaction while already in a transaction")
	case g.held:
		return beginAfterAbort, nil
	case g.lent != nil:
		g.open = true
		return beginNothing, nil
	}
	g.held = true
	return beginNow, nil
}

// holdForEnd excludes further idle commits. It reports whether a transaction is open,
// and if not, whether the previous one is still to be aborted.
func (g *Gate) holdForEnd() (open, aborting bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	aborting, g.held = g.held, true
	return g.open, aborting
}

// release ends a hold by Begin.
func (g *Gate) release(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open, g.held = open, false
}

// closeTransaction records that the application's transaction is over. If the broker
// has not confirmed that, the hold remains.
func (g *Gate) closeTransaction(confirmed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open, g.used, g.held = false, false, !confirmed
	g.updateLocked()
}

// borrow lends the producer to an idle commit, unless the application needs it.
func (g *Gate) borrow() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.used || g.held || g.err != nil {
		return false
	}
	g.lent = make(chan struct{})
	return true
}

// giveBack ends an idle commit. It calls begin if the application's transaction is
// open, and then produces the queued records.
func (g *Gate) giveBack(begin func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for begun := false; ; {
		switch {
		case g.open && !begun && g.err == nil:
			g.mu.Unlock()
			begin()
			begun = true
			g.mu.Lock()
		case len(g.queue) > 0:
			g.produceFirstLocked()
		default:
			close(g.lent)
			g.lent, g.queue = nil, nil
			g.updateLocked()
			return
		}
	}
}

// produceFirstLocked releases the lock while it calls kgo. The record stays queued
// until kgo has it, so that Flush and BufferedProduceRecords never miss it.
func (g *Gate) produceFirstLocked() {
	q, err := g.queue[0], g.err
	g.dequeued.Store(q.record)
	g.mu.Unlock()
	if err != nil {
		g.reject(q.ctx, q.record, q.promise, err)
	} else {
		g.cl.TryProduce(q.ctx, q.record, q.promise)
	}
	g.mu.Lock()
	g.dequeued.Store(nil)
	g.queue, g.queuedBytes = g.queue[1:], g.queuedBytes-q.size
}
