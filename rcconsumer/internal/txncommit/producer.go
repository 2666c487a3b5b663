// Package txncommit runs the transactions of a transact session. It commits consumed
// offsets inside them, and reports only outcomes that the coordinator has confirmed.
package txncommit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Producer owns a session's transactional ID.
//
// kgo sends EndTxn only for a transaction in which it wrote a record or its own
// session committed offsets, and the producer epoch is right only if kgo sends it.
// The client therefore belongs to a kgo session. That session hides revocations, so
// it is a second client, which names the group but has no topics and never joins.
//
// A transaction is Begin, Seal, and then Flush and Commit, or Abort. Abort must also
// follow an error from Flush or Commit. Only CommitIdle and the methods of Gate may
// run concurrently with these.
type Producer struct {
	Gate
	session     *kgo.GroupTransactSession // only copied; see commitThroughSession
	coordinator *coordinator
	requests    requestCounts
	limit       time.Duration

	// The fields below belong to whoever holds or has borrowed the gate.
	begun    bool // kgo has an open transaction
	ending   bool // the session may have sent EndTxn for it
	touched  bool // the broker may have one
	orphaned bool // kgo has ended its own without telling the broker
	results  results
	history  history
}

// requestCounts is a kgo hook that counts a transaction's requests, including those
// that kgo repeats.
type requestCounts struct {
	endTxnSent      atomic.Int32
	addsSent        atomic.Int32 // AddPartitionsToTxn and AddOffsetsToTxn
	offsetResponses atomic.Int32
}

// OnBrokerWrite implements kgo.HookBrokerWrite. A failed write may still arrive.
func (c *requestCounts) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	switch kmsg.Key(key) {
	case kmsg.EndTxn:
		c.endTxnSent.Add(1)
	case kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn:
		c.addsSent.Add(1)
	default:
	}
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (c *requestCounts) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == kmsg.TxnOffsetCommit.Int16() && err == nil {
		c.offsetResponses.Add(1)
	}
}

// NewProducer creates the client. opts are the application's, and must subscribe to no
// topic.
func NewProducer(group string, ownHooks kgo.Opt, opts ...kgo.Opt) (p *Producer, err error) {
	p = new(Producer)
	// The application's hooks come between the two that disguise and restore a rejected record.
	first, last := kgo.WithHooks(&p.output, &p.requests), kgo.WithHooks(gateHook{&p.Gate})
	if p.session, err = kgo.NewGroupTransactSession(slices.Concat([]kgo.Opt{first, ownHooks}, opts, []kgo.Opt{last, kgo.ConsumerGroup(group)})...); err != nil {
		return nil, err
	}
	p.cl = p.session.Client()
	all := p.cl.Opts()
	kgoopt.Hide(all[:2])
	kgoopt.Hide(all[2+len(opts):])
	p.coordinator = &coordinator{cl: p.cl, group: group}
	p.limit = max(kgoopt.Value[time.Duration](p.cl, kgo.TransactionTimeout), retryTimeout(p.cl, kmsg.EndTxn))
	return p, nil
}

// Client returns the kgo client.
func (p *Producer) Client() *kgo.Client { return p.cl }

// Close closes the client.
func (p *Producer) Close() {
	p.cl.Close()
	p.coordinator.background.Wait()
}

// Limit returns how long a step of a transaction may take if its context has no
// deadline. By then the broker has aborted a transaction that made no progress.
func (p *Producer) Limit() time.Duration { return p.limit }

func (p *Producer) limited(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, p.limit)
}

// Begin begins the application's transaction. It first completes the abort of the
// previous one, if necessary.
func (p *Producer) Begin(ctx context.Context) error {
	action, err := p.holdForBegin()
	if action == beginNothing {
		return err
	}
	if action == beginAfterAbort {
		if err := p.abortOutput(ctx); err != nil {
			return fmt.Errorf("aborting the previous transaction: %w", err)
		}
	}
	err = p.begin(ctx)
	p.release(err == nil)
	return err
}

func (p *Producer) begin(ctx context.Context) error {
	if p.begun {
		return nil
	}
	if err := p.coordinator.negotiate(ctx); errors.Is(err, ErrUnsupported) { // a commit retries other errors
		return err
	}
	if err := p.cl.BeginTransaction(); err != nil {
		return err
	}
	p.begun, p.ending = true, false
	p.requests.endTxnSent.Store(0)
	p.requests.addsSent.Store(0)
	return nil
}

// Seal starts to end the application's transaction. It returns an error if the
// transaction cannot commit: [ErrAborted] if an earlier attempt gave up on it.
func (p *Producer) Seal() error {
	switch open, aborting := p.holdForEnd(); {
	case open:
		return nil
	case aborting:
		return ErrAborted
	}
	return errors.New("cannot commit: Begin was not called")
}

// Flush waits for the results of the records. failure is the first record's error.
func (p *Producer) Flush(ctx context.Context) (failure, err error) {
	ctx, cancel := p.limited(ctx)
	defer cancel()
	if err := p.drain(ctx, p.cl.Flush); err != nil {
		return nil, fmt.Errorf("flushing the records: %w", err)
	}
	return p.results.failure, nil
}

// drain waits until kgo has no records, and takes their results.
func (p *Producer) drain(ctx context.Context, flush func(context.Context) error) error {
	if err := p.awaitReturn(ctx); err != nil {
		return err
	}
	if p.begun && !p.ending && p.requests.endTxnSent.Load() > 0 {
		return p.stop(unconfirmedError{errors.New("it was ended through the client instead of the session")})
	}
	p.ending = true
	if err := flush(ctx); err != nil {
		return err
	}
	if err := p.output.wait(ctx); err != nil {
		return err
	}
	p.results = p.output.take()
	if len(p.results.written) > 0 {
		p.coordinator.follow(p.requests.addsSent.Load())
	}
	explicit := p.coordinator.protocol != protocolImplicit
	if explicit {
		p.results.loss = cmp.Or(p.results.loss, p.history.add(ctx, p.cl, p.results))
	}
	// Without KIP-890, kgo adds a partition before it writes. With it, kgo itself
	// aborts after failed writes.
	if len(p.results.written) > 0 || explicit && p.results.failure != nil {
		p.touched = true
	}
	return nil
}

// ID returns the producer ID and epoch.
func (p *Producer) ID(ctx context.Context) (int64, int16, error) {
	ctx, cancel := p.limited(ctx)
	defer cancel()
	return p.cl.ProducerID(ctx)
}

// Commit commits the flushed transaction with the offsets. It returns nil only if
// the transaction committed. After any error but [ErrOutcomeUnknown] it never does.
func (p *Producer) Commit(ctx context.Context, offsets Offsets) error {
	ctx, cancel := p.limited(ctx)
	defer cancel()
	err := p.commit(ctx, offsets)
	switch {
	case err == nil:
		p.closeTransaction(true)
	case errors.Is(err, ErrOutcomeUnknown):
		return p.stop(err)
	}
	return err
}

func (p *Producer) commit(ctx context.Context, offsets Offsets) error {
	req, out := offsets.Request, p.results
	if err := out.check(identity{req.ProducerID, req.ProducerEpoch}); err != nil {
		return err
	}
	switch {
	case out.purged(p.cl):
		return errPurged
	case len(out.written) == 0 && len(req.Topics) == 0:
		return p.abort(ctx) // the same as a commit, for an empty transaction
	case len(out.written) == 0 || out.failure != nil: // a failed record can hide a purge
		return p.commitThroughSession(ctx, offsets)
	}
	if err := p.coordinator.commitOffsets(ctx, offsets); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil { // the outcome is still known
		return err
	}
	err := p.confirm(ctx, p.cl.EndTransaction(ctx, kgo.TryCommit))
	if err == nil && out.purged(p.cl) { // concurrently, so the EndTxn may have been an abort
		return unconfirmedError{errPurged}
	}
	return err
}

// commitThroughSession commits a transaction that kgo may take for empty. kgo's session
// neither retries a refused TxnOffsetCommit nor reports it, so the offsets are sent
// separately. The session's own request has no partitions, and only makes it send EndTxn.
func (p *Producer) commitThroughSession(ctx context.Context, offsets Offsets) error {
	sessionCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		added   bool
		refusal error
	)
	// This runs inside End so that, with KIP-890, kgo aborts after any failure.
	addOffsets := func(own *kmsg.TxnOffsetCommitRequest) error {
		req := offsets.Request
		own.MemberID, own.Generation, own.InstanceID = req.MemberID, req.Generation, req.InstanceID
		own.Topics = []kmsg.TxnOffsetCommitRequestTopic{p.emptyTopic(req)}
		p.touched = true
		if refusal = p.coordinator.commitOffsets(ctx, offsets); refusal == nil && len(req.Topics) == 0 && len(p.results.written) == 0 {
			refusal = errEmpty // with KIP-890, the broker has no transaction to commit
		}
		if refusal != nil {
			cancel() // kgo sends nothing more
		}
		added = refusal == nil
		p.requests.offsetResponses.Store(0)
		p.requests.addsSent.Store(0)
		return nil
	}
	// A session fails for good after an unconfirmed EndTxn, although its client can
	// still confirm it. Each commit therefore uses a copy of the unused original.
	committed, err := shallowCopy(p.session).End(kgo.PreTxnCommitFnContext(sessionCtx, addOffsets), kgo.TryCommit)
	triedCommit := added && p.requests.offsetResponses.Load() > 0
	if committed {
		p.coordinator.follow(p.requests.addsSent.Load())
	}
	if committed || triedCommit && err != nil {
		return p.confirm(ctx, err)
	}
	if errors.Is(refusal, errEmpty) {
		return p.abort(ctx)
	}
	return cmp.Or(refusal, err, ErrAborted)
}

var errEmpty = errors.New("the transaction is empty")

func shallowCopy[T any](v *T) *T { return new(*v) }

// emptyTopic returns a topic of the transaction, without partitions.
func (p *Producer) emptyTopic(req *kmsg.TxnOffsetCommitRequest) (t kmsg.TxnOffsetCommitRequestTopic) {
	for written := range p.results.written {
		t.Topic = written.topic
	}
	for _, consumed := range req.Topics {
		t.Topic, t.TopicID = consumed.Topic, consumed.TopicID
	}
	return t
}

// confirm turns kgo's result of a commit into the outcome of the transaction.
func (p *Producer) confirm(ctx context.Context, err error) error {
	sent := p.requests.endTxnSent.Load
	if sent() > 0 {
		err = p.resend(ctx, kgo.TryCommit, err, kerr.UnknownServerError)
	}
	switch {
	case err == nil && sent() == 0:
		return errors.New("kgo ended the transaction without an EndTxn request")
	case err == nil:
		p.begun, p.touched = false, false
		return nil
	case isRefusal(err) && sent() <= 1:
		return err
	}
	// The refusal of a repeated request proves nothing: the first may have committed
	// before the producer was fenced. Nor does a count of zero after a cancellation,
	// because kgo returns before it has written the request.
	return unconfirmedError{fmt.Errorf("EndTxn: %w", err)}
}

// resend repeats EndTxn while err is one of codes. kgo repeats it after retriable errors.
func (p *Producer) resend(ctx context.Context, try kgo.TransactionEndTry, err error, codes ...error) error {
	for tries := 1; isOneOf(err, codes...); tries++ {
		if notify.Sleep(ctx, retryBackoff(p.cl, tries), p.cl.Context().Done()); ctx.Err() != nil {
			return fmt.Errorf("%w; the last response was %v", ctx.Err(), err) //nolint:errorlint // it is not a result
		}
		err = p.cl.EndTransaction(ctx, try)
	}
	return err
}

// Abort aborts the application's transaction. Even after an error the transaction
// never commits: the next Begin or Abort tries again.
func (p *Producer) Abort(ctx context.Context) error {
	err := p.abortOutput(ctx)
	p.closeTransaction(err == nil)
	return err
}

func (p *Producer) abortOutput(ctx context.Context) error {
	ctx, cancel := p.limited(ctx)
	defer cancel()
	p.abortQueue()
	if err := p.drain(ctx, p.cl.AbortBufferedRecords); err != nil {
		return err
	}
	return p.abort(ctx)
}

// abort returns nil once the broker has no open transaction.
func (p *Producer) abort(ctx context.Context) error {
	if err := await(ctx, p.coordinator.inFlight); err != nil {
		return err
	}
	err := p.resend(ctx, kgo.TryAbort, p.cl.EndTransaction(ctx, kgo.TryAbort), kerr.UnknownServerError, kerr.TransactionAbortable)
	if err != nil {
		return err
	}
	// Without KIP-890, kgo misses a transaction that has only offsets or purged topics.
	// The next one would join and commit it.
	if p.orphaned = p.orphaned || p.touched && p.requests.endTxnSent.Load() == 0; p.orphaned {
		if err := p.coordinator.abort(ctx); err != nil {
			return err
		}
	}
	p.begun, p.touched, p.orphaned = false, false, false
	return nil
}

// CommitIdle commits the offsets in a transaction of their own, unless the application
// has produced or is in Begin or End. It calls done with the result before the
// application continues. It has no time limit, because the producer is unusable until
// the transaction has ended. If that fails, the producer stops.
func (p *Producer) CommitIdle(ctx context.Context, offsets Offsets, done func(error)) {
	if !p.borrow() {
		return
	}
	done(p.commitIdle(ctx, offsets))
	p.giveBack(func() {
		if err := p.beginIdle(ctx); err != nil {
			_ = p.stop(fmt.Errorf("beginning a transaction after an idle commit: %w", err))
		}
	})
}

func (p *Producer) commitIdle(ctx context.Context, offsets Offsets) (err error) {
	req := offsets.Request
	if req.ProducerID, req.ProducerEpoch, err = p.cl.ProducerID(ctx); err != nil {
		return err
	}
	if err := p.beginIdle(ctx); err != nil {
		return err
	}
	p.results = results{}
	if err = p.commitThroughSession(ctx, offsets); err == nil {
		return nil
	}
	if unconfirmed, ok := errors.AsType[unconfirmedError](err); ok {
		// The application's transaction is not in doubt: it has no records.
		return p.stop(fmt.Errorf("an idle commit ended the session: %w", unconfirmed.cause))
	}
	failure := p.abort(ctx)
	for ; isUnavailable(failure) && ctx.Err() == nil; failure = p.abort(ctx) {
		notify.Sleep(ctx, time.Second, nil)
	}
	if failure != nil {
		return p.stop(fmt.Errorf("an idle commit ended the session: %w", Join(err, failure)))
	}
	return err
}

// beginIdle is like begin, but kgo does not load a producer ID once ctx is done.
func (p *Producer) beginIdle(ctx context.Context) error {
	if _, _, _ = p.cl.ProducerID(ctx); ctx.Err() != nil { // begin reports other errors
		return kgo.ErrClientClosed
	}
	return p.begin(ctx)
}
