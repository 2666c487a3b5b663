package rcworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker/internal/outbox"
	"example.com/readcommitted/rcworker/internal/tracker"
)

const (
	// transactionInterval is the least time between the starts of transactions, unless one is urgent. It is
	// also the first backoff after a failure.
	transactionInterval = 100 * time.Millisecond
	maxAbortBackoff     = time.Second
	// idleInterval is the most time between transactions. One without inputs sends no request, unless it
	// can commit past markers. It shows if the session has failed meanwhile.
	idleInterval = 2 * time.Second
	// The size limit of a transaction adapts to the link and the output topics, within these bounds.
	initialTransactionBytes = 1 << 20
	maxTransactionBytes     = 16 << 20
	minSlowTransactionBytes = 64 << 10
	// A transaction is slow if it takes this fraction of kgo.TransactionTimeout.
	slowTransactionDivisor = 8
	// lastTransactionDelay is how long after a stop's drain a transaction may begin. It leaves it the rest
	// of requestTimeout.
	lastTransactionDelay = 2 * time.Second
)

// transactor commits the outputs of Config.Transform with their inputs' offsets. One goroutine runs one
// transaction after the other. Each has only finished inputs, so none waits for a handler.
type transactor struct {
	w                               *Worker
	session                         *rcconsumer.GroupTransactSession
	timeout                         time.Duration // kgo.TransactionTimeout
	hasDefaultTopic, overridesTopic bool

	ready chan struct{} // capacity 1; the outbox is no longer empty
	// stopping ends the goroutine between transactions, and cancel within one. It then closes done.
	stopping, done chan struct{}
	cancel         context.CancelFunc
	began          atomic.Bool // a Begin has succeeded, and so fenced the previous instance

	// These are guarded by Worker.mu:
	outbox       *outbox.Outbox
	maxBytes     int64     // of the next transaction
	flushes      int       // drains that wait for a commit
	writingSince time.Time // the start of the first transaction since the latest commit; zero while idle
	failed       bool      // no further transaction commits

	// These are used only by the goroutine:
	aborts      int          // consecutive ones
	errorsSince time.Time    // the first of the consecutive errors, or zero
	oneByOne    bool         // each output gets a batch of its own
	records     []kgo.Record // the storage of transaction.records
}

func newTransactor(w *Worker, opts *rcconsumer.Options) *transactor {
	return &transactor{
		w: w, timeout: optValue[time.Duration](opts, "TransactionTimeout"),
		hasDefaultTopic: optValue[string](opts, "DefaultProduceTopic") != "", overridesTopic: optValue[bool](opts, "DefaultProduceTopicAlways"),
		ready: make(chan struct{}, 1), stopping: make(chan struct{}), done: make(chan struct{}),
		outbox: outbox.New(w.tracker), maxBytes: initialTransactionBytes,
	}
}

// connect creates the session. By default, kgo would give up on an EndTxn request before the broker gives
// up on the transaction, which leaves its outcome unknown.
func (t *transactor) connect(values *rcconsumer.Options, opts []kgo.Opt) (_ *rcconsumer.Consumer, err error) {
	timeoutOf := optValue[func(int16) time.Duration](values, "RetryTimeoutFn")
	before := []kgo.Opt{kgo.WithHooks(foreignRecordGuard{t}), kgo.RequestRetries(math.MaxInt32)}
	patience := kgo.RetryTimeoutFn(func(key int16) time.Duration {
		limit := timeoutOf(key)
		if limit > 0 && kmsg.Key(key) == kmsg.EndTxn {
			return max(limit, t.timeout+requestTimeout)
		}
		return limit
	})
	if t.session, err = rcconsumer.NewGroupTransactSession(slices.Concat(before, opts, []kgo.Opt{patience})...); err != nil {
		return nil, err
	}
	return t.session.Client(), nil
}

func (t *transactor) start(ctx context.Context) {
	ctx, t.cancel = context.WithCancel(ctx)
	go func() {
		defer close(t.done)
		t.run(ctx)
	}()
}

// stop lets a transaction end until ctx is done. A request that kgo does not abandon then ends with the client.
func (t *transactor) stop(ctx context.Context) {
	defer t.cancel()
	close(t.stopping)
	if !t.began.Load() { // no transaction can be open, and Begin may wait for the cluster
		return
	}
	select {
	case <-t.done:
	case <-ctx.Done():
	}
}

// keepLocked takes the outputs of a job that is about to finish.
func (t *transactor) keepLocked(j *tracker.Job, outputs outbox.Outputs) {
	wasEmpty := t.outbox.Empty()
	t.outbox.Finish(j, outputs)
	if wasEmpty && !t.outbox.Empty() {
		signal(t.ready)
	}
	if t.urgentLocked() {
		signal(t.w.commitDue)
	}
}

// urgentLocked reports whether a drain or the room of the limits waits for a transaction.
func (t *transactor) urgentLocked() bool {
	room := t.w.cfg.MaxUnfinished.Bytes - t.w.tracker.Unfinished().Bytes
	return t.flushes > 0 || t.outbox.ReadyBytes() >= min(t.maxBytes, room/3) || t.w.tracker.CommitDue()
}

// flushLocked waits until the finished prefixes of drained partitions are committed.
func (t *transactor) flushLocked(partitions []*tracker.Partition, timeout time.Duration) error {
	t.flushes++
	defer func() { t.flushes-- }()
	signal(t.w.commitDue)
	if t.w.awaitLocked(timeout, func() bool { return t.failed || !slices.ContainsFunc(partitions, t.outbox.HasReady) }) {
		return nil
	}
	return fmt.Errorf("the last outputs were not committed within %v, so the next owner may transform their inputs again", timeout.Round(time.Second))
}

// fail stops Run, and all commits.
func (t *transactor) fail(err error) {
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	t.failed = true
	t.w.failLocked(err)
	t.w.changed.Broadcast()
}

func (t *transactor) run(ctx context.Context) {
	// The first transaction is due at once, because an open one of the previous instance blocks the input.
	for began := (time.Time{}); t.awaitTurn(began); {
		began = time.Now()
		txn := t.take(began)
		if txn == nil {
			return
		}
		committed, err := t.write(ctx, txn)
		if err := t.settle(txn, committed, err, time.Since(began)); err != nil {
			if !t.isStopping() { // otherwise a drain has reported any uncommitted outputs
				t.fail(err)
			}
			return
		}
	}
}

func (t *transactor) isStopping() bool {
	select {
	case <-t.stopping:
		return true
	default:
		return false
	}
}

// awaitTurn waits until the next transaction is due. It returns false once the goroutine must end.
func (t *transactor) awaitTurn(previous time.Time) bool {
	if t.aborts > 0 && !t.pause(min(transactionInterval<<min(t.aborts-1, 10), maxAbortBackoff), nil) {
		return false
	}
	for {
		t.w.mu.Lock()
		interval, wake := idleInterval, t.ready
		switch {
		case t.outbox.Empty():
			t.writingSince = time.Time{}
		case t.urgentLocked():
			interval = 0
		default:
			interval = transactionInterval
			wake = t.w.commitDue
		}
		t.w.mu.Unlock()
		wait := time.Until(previous.Add(interval))
		if wait <= 0 {
			return !t.isStopping()
		}
		if !t.pause(wait, wake) {
			return false
		}
	}
}

// pause waits for d or a signal. It returns false if the goroutine must end.
func (t *transactor) pause(d time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-t.stopping:
		return false
	case <-timer.C:
	case <-wake:
	}
	return true
}

// transaction is one attempt to commit some prefixes.
type transaction struct {
	prefixes []outbox.Prefix
	records  []kgo.Record // their outputs, from write until the next one
	bytes    int64
	cut      bool // the size limit has left out finished inputs

	// failed is the first output that kgo has failed, with failure.
	mu      sync.Mutex
	failed  *kgo.Record
	failure error
}

// take returns nil after a failure.
func (t *transactor) take(now time.Time) *transaction {
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	if t.failed {
		return nil
	}
	txn := new(transaction)
	txn.prefixes, txn.bytes = t.outbox.Take(t.maxBytes)
	txn.cut = txn.bytes < t.outbox.ReadyBytes()
	if len(txn.prefixes) > 0 {
		t.writingSince = cmp.Or(t.writingSince, now)
	}
	return txn
}

// write runs a transaction. When it returns, kgo has none of its records.
func (t *transactor) write(ctx context.Context, txn *transaction) (committed bool, err error) {
	if err := t.session.Begin(); err != nil {
		return false, err
	}
	t.began.Store(true)
	var pending sync.WaitGroup
	promise := func(r *kgo.Record, err error) {
		defer pending.Done()
		if err != nil {
			txn.recordFailure(r, err)
		}
	}
	last := t.unpack(txn)
	pending.Add(len(txn.records))
	for i := range txn.records {
		r := &txn.records[i]
		r.Context = outputContext(r.Context)
		t.session.Produce(ctx, r, promise)
		if t.oneByOne {
			_ = t.session.Client().Flush(ctx) // EndAfter reports the end of ctx
		}
	}
	committed, err = t.session.EndAfter(ctx, last...)
	pending.Wait()
	return committed, err
}

// unpack sets txn.records, and returns the last input of each prefix.
func (t *transactor) unpack(txn *transaction) (last []*kgo.Record) {
	now := time.Now()
	clear(t.records)
	txn.records = t.records[:0]
	for _, p := range txn.prefixes {
		last = append(last, p.Last())
		for i := range p.Inputs {
			txn.records = p.Inputs[i].Unpack(txn.records, now)
		}
	}
	t.records = txn.records
	if len(txn.prefixes) == 0 {
		t.records = nil // an idle worker needs no storage
	}
	return last
}

func (txn *transaction) recordFailure(r *kgo.Record, err error) {
	txn.mu.Lock()
	defer txn.mu.Unlock()
	if txn.failed == nil && !errors.Is(err, kgo.ErrAborting) {
		txn.failed = r
		txn.failure = err
	}
}

// failedInput returns the input of the failed output, and an error that names it.
func (txn *transaction) failedInput() (*outbox.Input, *OutputError) {
	records := txn.records
	for _, p := range txn.prefixes {
		for i := range p.Inputs {
			in := &p.Inputs[i]
			for k := range records[:in.Count] {
				if &records[k] == txn.failed {
					return in, &OutputError{p.Partition().Topic, p.Partition().Partition, in.Offset, fmt.Errorf("topic %s: %w", txn.failed.Topic, txn.failure)}
				}
			}
			records = records[in.Count:]
		}
	}
	return nil, nil // not for a transaction with a failure
}

// settle applies the result of a transaction. It returns an error if Run must stop.
func (t *transactor) settle(txn *transaction, committed bool, err error, took time.Duration) error {
	if committed {
		t.release(txn.prefixes)
		t.resize(txn, took)
		return nil
	}
	if stale, ok := errors.AsType[*rcconsumer.StaleRecordsError](err); ok {
		t.dropStale(txn, stale.Records)
		return nil
	}
	if rejectsBatch(txn.failure) {
		return t.narrow(txn)
	}
	t.aborts++
	if err == nil && txn.failure == nil { // as in a rebalance; the session has logged it
		t.errorsSince = time.Time{}
		return nil
	}
	t.errorsSince = cmp.Or(t.errorsSince, time.Now())
	lasts := t.began.Load() && time.Since(t.errorsSince) > 2*t.timeout // at the start, wait for the cluster
	switch {
	case txn.failure != nil && (lasts || err != nil && concernsOutput(txn.failure)):
		_, e := txn.failedInput()
		return e
	case lasts || err != nil && !mayPass(err):
		return restartError(err)
	}
	t.w.log.aborts.warn("err", cmp.Or(err, txn.failure))
	t.resize(txn, took)
	return nil
}

// release frees the room of prefixes that were committed or dropped.
func (t *transactor) release(prefixes []outbox.Prefix) {
	t.aborts = 0
	t.errorsSince = time.Time{}
	t.oneByOne = false
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	t.writingSince = time.Time{}
	t.outbox.Settle(prefixes)
	t.w.useRoomLocked()
	t.w.changed.Broadcast()
}

// resize keeps transactions far below their timeout.
func (t *transactor) resize(txn *transaction, took time.Duration) {
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	switch slow := t.timeout / slowTransactionDivisor; {
	case took > slow:
		t.maxBytes = max(txn.bytes/2, minSlowTransactionBytes)
	case txn.cut && took < slow/2 && t.aborts == 0:
		t.maxBytes = min(max(t.maxBytes, txn.bytes)*3/2, maxTransactionBytes)
	}
}

func (t *transactor) dropStale(txn *transaction, records []*kgo.Record) {
	stale := make(map[tracker.Key]bool)
	for _, r := range records {
		stale[tracker.Key{Topic: r.Topic, Partition: r.Partition}] = true
	}
	t.w.log.warn("dropping the outputs of records whose topic was deleted, or whose partition was lost",
		"topic", records[0].Topic, "partition", records[0].Partition, "offset", records[0].Offset, "partitions", len(records))
	t.release(slices.DeleteFunc(txn.prefixes, func(p outbox.Prefix) bool { return !stale[p.Partition()] }))
}

// narrow follows an error that any record of a batch, or their sum, may have caused. It makes the next
// transaction smaller, until one output has failed alone.
func (t *transactor) narrow(txn *transaction) error {
	in, e := txn.failedInput()
	switch {
	case len(txn.records) > in.Count:
	case in.Count > 1 && !t.oneByOne:
		t.oneByOne = true
	case isTooLarge(txn.failure) && (in.OmitHeaders(allHeaders-originHeaders) || in.OmitHeaders(allHeaders)):
		t.w.log.warn(trimmedDeadLetter, "topic", e.Topic, "partition", e.Partition, "offset", e.Offset)
	default:
		return e
	}
	t.w.log.aborts.warn("err", e.Err)
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	t.maxBytes = txn.bytes / 2
	return nil
}

func rejectsBatch(err error) bool {
	return isTooLarge(err) || errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp)
}

// concernsOutput reports whether a record has failed for its topic or its own fields, and not for an
// outage or the state of the producer.
func concernsOutput(err error) bool {
	if _, fromBroker := errors.AsType[*kerr.Error](err); fromBroker {
		return isUnknownTopic(err) || errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.InvalidTopicException)
	}
	outage := errors.Is(err, kgo.ErrRecordTimeout) || errors.Is(err, kgo.ErrRecordRetries) || errors.Is(err, context.DeadlineExceeded) ||
		kgo.IsRetryableBrokerErr(err) || errors.As(err, new(net.Error)) || errors.As(err, new(*kgo.ErrFirstReadEOF))
	return !outage
}

// mayPass reports whether a later transaction may succeed. Errors of the network have many types.
func mayPass(err error) bool {
	code, fromBroker := errors.AsType[*kerr.Error](err)
	if errors.Is(err, rcconsumer.ErrTransactionOutcomeUnknown) {
		return false
	}
	return !fromBroker || code.Retriable || code == kerr.ConcurrentTransactions || code == kerr.UnknownServerError
}

func restartError(err error) error {
	hint := ""
	if errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch) {
		hint = "; another instance has this kgo.TransactionalID, or a transaction has timed out"
	}
	return fmt.Errorf("a transaction has failed: %w%s; a restart is safe, and neither loses nor repeats an output", err, hint)
}
