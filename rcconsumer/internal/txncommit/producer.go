// Package txncommit runs the transactions of a transact session. It commits consumed
// offsets inside them, and reports only outcomes that the coordinator has confirmed.
package txncommit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// Producer owns a session's transactional ID.
//
// Only kgo may commit, because under KIP-890 the EndTxn response has the next producer
// epoch. But kgo sends EndTxn only for a transaction in which it wrote a record, or in
// which a kgo.GroupTransactSession committed offsets. The client therefore belongs to such a
// session; see commitThroughSession. That session would hide revocations from the
// consumer, so this is a second client, which names the group but never joins it.
//
// A transaction without output, such as an idle commit, therefore costs two TxnOffsetCommit
// requests, the second of them empty, and one EndTxn. Transaction protocol 1 adds two
// AddOffsetsToTxn requests. When transaction.version is raised, the protocol changes once the
// client has opened a new connection.
//
// A transaction is Begin, Seal, and then Flush and Commit, or Abort. Abort must also
// follow an error from Flush or Commit. Only CommitIdle and the methods of Gate may
// run concurrently with these.
type Producer struct {
	Gate
	// session is never used itself, so it stays as kgo created it; see freshSession.
	session     *kgo.GroupTransactSession
	coordinator *coordinator
	requests    requestCounts
	limit       time.Duration // see Limit

	// The rest belongs to the idle commit while Gate.idleCommit is set, and otherwise to the
	// caller that has set Gate.reserved.

	// begun is set from kgo's BeginTransaction until the outcome is confirmed.
	begun bool
	// ending is set once End has begun for that transaction. An EndTxn request before then
	// was sent by the application, through the client.
	ending bool
	// openAtBroker is set from the first request that may have opened the transaction at
	// the broker, until its outcome is confirmed.
	openAtBroker bool
	// abortSkipped is set if kgo ended such a transaction without an EndTxn request, until
	// the coordinator has confirmed the abort. It implies openAtBroker.
	abortSkipped bool
	// results describes the records of the transaction, from Flush on.
	results results
	history history
}

// NewProducer creates the client. opts are the application's, and must subscribe to no
// topic. The overrides follow them.
func NewProducer(group string, ownHooks kgo.Opt, overrides []kgo.Opt, opts ...kgo.Opt) (p *Producer, err error) {
	p = new(Producer)
	// kgo calls hooks in order, and the application's must not see a blank topic; see rejections.
	before := append(refreshDefaults(opts), kgo.WithHooks(&p.output, &p.requests), ownHooks)
	after := append([]kgo.Opt{kgo.WithHooks(gateHook{&p.Gate}), kgo.ConsumerGroup(group)}, overrides...)
	p.session, err = kgo.NewGroupTransactSession(slices.Concat(before, opts, after)...)
	if err != nil {
		return nil, err
	}
	p.cl = p.session.Client()

	// The application may create another client from Opts. That one must not get this producer's hooks, which would
	// count its records as part of our transactions.
	all := p.cl.Opts()
	kgoopt.Hide(all[:len(before)])
	kgoopt.Hide(all[len(before)+len(opts):])
	p.coordinator = &coordinator{cl: p.cl, group: group}
	p.limit = max(kgovalue.TransactionTimeout.Of(p.cl), retryTimeout(p.cl, kmsg.EndTxn))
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

// Begin begins the application's transaction.
func (p *Producer) Begin(ctx context.Context) error {
	action, err := p.reserveForBegin()
	if action == beginNothing {
		return err
	}
	if action == beginAfterAbort {
		// The previous transaction may still be open at the broker. The new one would join it, and commit records that
		// End has reported as not committed.
		if err := p.abortOutput(ctx); err != nil {
			return fmt.Errorf("aborting the previous transaction: %w", err)
		}
	}
	err = p.begin(ctx)
	p.endBegin(err == nil)
	return err
}

func (p *Producer) begin(ctx context.Context) error {
	if p.begun {
		// An idle commit borrows the empty transaction that the application has begun. kgo would refuse a second one.
		return nil
	}

	// Before KIP-447, a broker accepts the offsets of a member that has lost its partitions, so two members could
	// commit output for the same input. Any other error can wait, because a commit negotiates again.
	if err := p.coordinator.negotiate(ctx); errors.Is(err, ErrUnsupported) {
		return err
	}
	if err := p.cl.BeginTransaction(); err != nil {
		return err
	}
	p.begun = true
	p.ending = false
	p.requests.beginTransaction()
	return nil
}

// Seal starts to end the application's transaction. It returns an error if the
// transaction cannot commit: [ErrAborted] if an earlier attempt gave up on it.
func (p *Producer) Seal() error {
	switch open, aborting := p.reserveForEnd(); {
	case open:
		return nil
	case aborting:
		// An earlier End could not abort, but has reported that nothing was committed. The application processes that
		// input again, so a commit now would repeat its output.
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
	if err := p.awaitIdleCommit(ctx); err != nil {
		return err
	}
	if p.begun && !p.ending && p.requests.endTxnSent.Load() > 0 {
		// The application has sent EndTxn through the kgo client. That may have committed the output without its
		// offsets, so neither outcome can be reported.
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
		// Only a write shows kgo's protocol. Without one, kgo adds no partition under either.
		p.coordinator.follow(p.requests.addsSent.Load())
	}
	explicit := p.coordinator.protocol != protocolImplicit
	if explicit {
		// Without KIP-890, the broker remembers sequence numbers across transactions. After a purge between two of
		// them, it can take a new batch for a retry, and acknowledge it without writing it.
		p.results.loss = cmp.Or(p.results.loss, p.history.add(ctx, p.cl, p.results))
	}

	// abort must know whether the broker has a transaction, even if kgo forgets it. Without KIP-890, kgo adds a
	// partition before it writes, so even a failed record may have opened one. With KIP-890, kgo itself aborts after
	// failed writes.
	if len(p.results.written) > 0 || (explicit && p.results.failure != nil) {
		p.openAtBroker = true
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
		// Reading the input again would repeat its output if the commit took effect, and reading on would lose the
		// output if it did not. Only a new session can tell, from the group's offsets.
		return p.stop(err)
	}
	return err
}

func (p *Producer) commit(ctx context.Context, offsets Offsets) error {
	req := offsets.Request
	out := p.results
	if err := cmp.Or(p.Err(), out.check(identity{req.ProducerID, req.ProducerEpoch})); err != nil {
		return err
	}
	switch {
	case out.purged(p.cl):
		// kgo has forgotten the written partitions, and would report success without committing their records.
		return errPurged
	case len(out.written) == 0 && len(req.Topics) == 0:
		return p.abort(ctx) // the same as a commit, for an empty transaction
	case len(out.written) == 0 || out.failure != nil:
		// kgo commits only if it knows of a written partition. A failed record can make it load a purged topic again,
		// which hides the purge from the first case.
		return p.commitThroughSession(ctx, offsets)
	}
	if err := p.coordinator.commitOffsets(ctx, offsets); err != nil {
		return err
	}

	// Once EndTxn may have been sent, a cancellation leaves the outcome unknown and ends the session. Up to here, the
	// transaction can still be aborted.
	if err := ctx.Err(); err != nil {
		return err
	}
	err := p.confirm(ctx, p.cl.EndTransaction(ctx, kgo.TryCommit))
	if err == nil && out.purged(p.cl) {
		// The purge raced with the commit. If it came first, kgo took the transaction for empty, and the EndTxn request
		// that succeeded was an abort.
		return unconfirmedError{errPurged}
	}
	return err
}

// commitThroughSession commits a transaction that kgo may take for empty, and would end
// without an EndTxn request.
//
// kgo's session sends EndTxn once it has sent a TxnOffsetCommit of its own. It neither
// retries nor reports a refusal of that request, so it cannot be given the offsets. Instead,
// they go through the coordinator first. The session's pre-commit function then leaves it a
// TxnOffsetCommit for one topic without partitions, which commits nothing.
func (p *Producer) commitThroughSession(ctx context.Context, offsets Offsets) error {
	refusal := p.addOffsets(ctx, offsets) // why the transaction must not commit
	p.requests.forgetOwnRequests()

	// End runs after a refusal too. Only then does kgo know of the transaction, and with KIP-890, abort it under a
	// new epoch.
	sessionCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	prepared := false
	preCommit := func(kgoRequest *kmsg.TxnOffsetCommitRequest) error {
		prepared = true
		p.fillEmptyCommit(kgoRequest, offsets.Request)
		if kgoRequest.ProducerID != offsets.Request.ProducerID || kgoRequest.ProducerEpoch != offsets.Request.ProducerEpoch {
			refusal = cmp.Or(refusal, errEpochChanged) // which has aborted the offsets
		}
		refusal = cmp.Or(refusal, p.Err()) // End has flushed, so Gate.reject has seen the result of each record
		if refusal != nil {
			// kgo would go on to commit the output without its offsets, and the input would be processed twice. With a
			// cancelled context, it sends nothing more.
			cancel()
		}
		return nil
	}
	committed, err := freshSession(p.session).End(kgo.PreTxnCommitFnContext(sessionCtx, preCommit), kgo.TryCommit)
	if committed && (!prepared || refusal != nil) {
		return unconfirmedError{kgovalue.Incompatible("a session has ended its transaction regardless of the function of PreTxnCommitFnContext")}
	}
	if committed {
		p.coordinator.follow(p.requests.addsSent.Load())
		return p.confirm(ctx, err)
	}

	// kgo returns false both if it never tried to commit, and if its EndTxn failed. It tries only after the response to
	// its own TxnOffsetCommit. From then on, an error may hide a commit.
	triedCommit := refusal == nil && p.requests.offsetResponses.Load() > 0
	if triedCommit && err != nil {
		return p.confirm(ctx, err)
	}
	if errors.Is(refusal, errEmpty) {
		// Only optional offsets are left uncommitted, which is no failure. AddOffsetsToTxn may have opened the
		// transaction all the same, so it must be ended.
		return p.abort(ctx)
	}
	return cmp.Or(refusal, err, ErrAborted)
}

// freshSession returns a copy of a session that was never used.
//
// After an EndTxn request without a definite response, a kgo session fails for good,
// although its client can repeat the request and continue. Only a new client comes with a
// new session, so each commit uses a copy. The copied mutex is unlocked, because the
// original is never used and has no group callbacks that could run. The type parameter keeps
// go vet from reporting it.
func freshSession[S any](unused *S) *S { return new(*unused) }

// fillEmptyCommit makes kgo's request one that the group accepts, but that has no offsets. It
// needs a topic, or kgo would not send it.
func (p *Producer) fillEmptyCommit(empty, offsets *kmsg.TxnOffsetCommitRequest) {
	// This client never joins the group, so its request has no member of its own. It borrows the consumer's.
	empty.MemberID = offsets.MemberID
	empty.Generation = offsets.Generation
	empty.InstanceID = offsets.InstanceID
	var topic kmsg.TxnOffsetCommitRequestTopic
	for written := range p.results.written {
		topic.Topic = written.topic
	}
	for _, consumed := range offsets.Topics {
		topic.Topic = consumed.Topic
		topic.TopicID = consumed.TopicID
	}
	empty.Topics = []kmsg.TxnOffsetCommitRequestTopic{topic}
}

// errEmpty means that every offset was optional and failed, and there are no records. With
// KIP-890, the broker then has no transaction to commit.
var errEmpty = errors.New("the transaction is empty")

func (p *Producer) addOffsets(ctx context.Context, offsets Offsets) error {
	p.openAtBroker = true
	if err := p.coordinator.commitOffsets(ctx, offsets); err != nil {
		return err
	}
	if len(offsets.Request.Topics) == 0 && len(p.results.written) == 0 {
		return errEmpty
	}
	return nil
}

// confirm turns kgo's result of a commit into the outcome of the transaction.
func (p *Producer) confirm(ctx context.Context, err error) error {
	sent := p.requests.endTxnSent.Load
	if sent() > 0 {
		// UNKNOWN_SERVER_ERROR does not say whether the commit took effect, and kgo gives up on it. The response to a
		// repeated request can still tell.
		err = p.resend(ctx, kgo.TryCommit, err, kerr.UnknownServerError)
	}
	switch {
	case err == nil && sent() == 0:
		// kgo also returns nil if it skips a transaction that it takes for empty. Nothing was committed, so reporting
		// success would lose the output.
		return errors.New("kgo ended the transaction without an EndTxn request")
	case err == nil:
		p.begun = false
		p.openAtBroker = false
		return nil
	case isRefusal(err) && (sent() == 0 || sent() == 1 && !broker.IsSASL(err)):
		// The only request was refused, so the transaction has certainly not committed. A rejected login is no
		// response to a request that was sent.
		return err
	}
	// The refusal of a repeated request proves nothing: the first may have committed
	// before the producer was fenced. Nor does a count of zero after a cancellation,
	// because kgo returns before it has written the request.
	return unconfirmedError{fmt.Errorf("EndTxn: %w", err)}
}

// resend repeats EndTxn while err is one of codes, or an outage that kgo takes for a wrong setting. kgo
// repeats it after other retriable errors.
func (p *Producer) resend(ctx context.Context, try kgo.TransactionEndTry, err error, codes ...error) error {
	for tries := 1; isOneOf(err, codes...) || (broker.IsRetriable(err) && !broker.IsRetriableAtStart(err)); tries++ {
		contexts.SleepUnless(ctx, retryBackoff(p.cl, tries), p.cl.Context().Done())
		if ctx.Err() != nil {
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
	// A cancelled commit may have left its TxnOffsetCommit in flight. If the abort overtook it, its offsets could join
	// the next transaction, which would commit past input whose output was aborted.
	if err := await(ctx, p.coordinator.inFlight); err != nil {
		return err
	}
	err := p.resend(ctx, kgo.TryAbort, p.cl.EndTransaction(ctx, kgo.TryAbort), kerr.UnknownServerError, kerr.TransactionAbortable)
	if err != nil {
		return err
	}

	// Without KIP-890, kgo sends no abort for a transaction that has only offsets or purged topics. The next
	// transaction would join it, and commit it. A failed abort of ours also counts as an EndTxn request, so the flag
	// remembers for the next attempt that one is still needed.
	if p.openAtBroker && p.requests.endTxnSent.Load() == 0 {
		p.abortSkipped = true
	}
	if p.abortSkipped {
		if err := p.coordinator.abort(ctx); err != nil {
			return err
		}
	}
	p.begun = false
	p.openAtBroker = false
	p.abortSkipped = false
	return nil
}

// CommitIdle commits the offsets in a transaction of their own, unless the application
// has produced or is in Begin or End. It calls done with the result before the
// application continues. It has no time limit, because the producer is unusable until
// the transaction has ended. If that fails, the producer stops.
func (p *Producer) CommitIdle(ctx context.Context, offsets Offsets, done func(error)) {
	if !p.beginIdleCommit() {
		return
	}
	done(p.commitIdle(ctx, offsets))
	p.endIdleCommit(func() {
		// The idle commit has used up the transaction that the application began. Without a new one, the application's
		// records would fail one by one, and not name the cause.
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
		// The producer cannot go on. But the application's transaction has no records and is not in doubt, so the error
		// must not be an ErrOutcomeUnknown.
		return p.stop(fmt.Errorf("an idle commit ended the session: %w", unconfirmed.cause))
	}

	// The application's waiting records must not join the failed transaction, and no Begin may follow to complete the
	// abort. So wait out an outage of the coordinator here.
	failure := p.abort(ctx)
	for isUnavailable(failure) && ctx.Err() == nil {
		contexts.Sleep(ctx, time.Second)
		failure = p.abort(ctx)
	}
	if failure != nil {
		return p.stop(fmt.Errorf("an idle commit ended the session: %w", Join(err, failure)))
	}
	return err
}

// beginIdle is like begin, but ends with ctx.
func (p *Producer) beginIdle(ctx context.Context) error {
	// kgo's BeginTransaction loads a missing producer ID without a context, which would hold up Close during an outage.
	_, _, _ = p.cl.ProducerID(ctx) // begin reports other errors
	if ctx.Err() != nil {
		return kgo.ErrClientClosed
	}
	return p.begin(ctx)
}
