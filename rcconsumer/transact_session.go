package rcconsumer

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

// ErrTransactionOutcomeUnknown means that [GroupTransactSession.End] could not
// learn whether a transaction committed. Either assumption could duplicate or lose
// records, so the session refuses further transactions. Close it and create a new
// one, which resumes from the group's offsets.
var ErrTransactionOutcomeUnknown = errors.New("the outcome of the transaction is unknown")

// CommitDespiteProduceErrors lets a [GroupTransactSession] commit a transaction in
// which a record failed, as kgo does. Use it if the application handles every
// failure before it calls End, for example with a dead letter topic. By default End
// aborts, because the commit would skip the failed record's input.
func CommitDespiteProduceErrors() kgo.Opt {
	return newOption("CommitDespiteProduceErrors", func(o *ownOptions) error { o.commitDespiteProduceErrors = true; return nil })
}

// GroupTransactSession consumes in a group and produces in transactions, so that
// each input takes effect exactly once. It has the methods of
// [kgo.GroupTransactSession]. Do not poll or produce concurrently with Begin or End.
type GroupTransactSession struct {
	c            *Consumer
	coordinator  *txncommit.Coordinator
	output       txncommit.Output
	inDoubt      txncommit.InDoubt
	preCommitKey *string

	transactionalID string
	instanceID      *string // nil unless the member is static

	revoked atomic.Bool // a partition was revoked since the last End

	closing       context.Context // ends closeGrace after Close begins
	cancelClosing context.CancelFunc

	// busy is held by End, idle commits and revocations. It is a channel so that End
	// can stop waiting.
	busy chan struct{}

	open       bool      // between Begin and End
	unknown    error     // wraps ErrTransactionOutcomeUnknown; written with busy held
	lastCommit time.Time // guarded by busy
}

// NewGroupTransactSession is like [New] but returns a session. It requires
// kgo.ConsumerGroup and kgo.TransactionalID. As in kgo, [OnPartitionsRevoked] also
// receives lost partitions unless [OnPartitionsLost] is set.
func NewGroupTransactSession(opts ...kgo.Opt) (*GroupTransactSession, error) {
	cfg, err := readConfig(opts)
	if err != nil {
		return nil, err
	}
	s := &GroupTransactSession{busy: make(chan struct{}, 1), transactionalID: kgoopt.Value[string](cfg.optionSource, kgo.TransactionalID)}
	if cfg.group == "" || s.transactionalID == "" {
		return nil, errors.New("a transact session requires the options ConsumerGroup and TransactionalID")
	}
	if s.preCommitKey, err = kgoopt.PreTxnCommitKey(); err != nil {
		return nil, err
	}
	if id := kgoopt.Value[string](cfg.optionSource, kgo.InstanceID); id != "" {
		s.instanceID = &id
	}
	if cfg.onLost == nil {
		cfg.onLost = cfg.onRevoked
	}
	s.closing, s.cancelClosing = context.WithCancel(context.Background())
	s.c = newConsumer(cfg)
	s.c.session = s
	if err := s.c.connect(kgo.WithHooks(&s.output, &s.inDoubt)); err != nil {
		return nil, err
	}
	s.coordinator = txncommit.NewCoordinator(s.c.cl, cfg.group)
	return s, nil
}

// Client returns the session's consumer. Do not use it to commit offsets or to
// begin or end transactions.
func (s *GroupTransactSession) Client() *Consumer { return s.c }

// Begin begins a transaction. It fails if one is open, the producer is fenced, or
// the brokers predate Kafka 2.5 (KIP-447).
func (s *GroupTransactSession) Begin() error {
	if s.unknown != nil {
		return s.unknown
	}
	if err := s.coordinator.Negotiate(s.c.ctx); errors.Is(err, txncommit.ErrUnsupported) { // End retries other errors
		return err
	}
	err := s.c.cl.BeginTransaction()
	s.open = s.open || err == nil
	return err
}

// End commits or aborts the transaction and reports whether it committed. A commit
// covers the produced records and all records polled since the previous End.
// After an abort, polls return those records again, and seeks are undone.
//
// With kgo.TryCommit, End still aborts if a partition was revoked since the
// previous End, the offsets were refused, or a record failed (see
// [CommitDespiteProduceErrors]). It returns false and no error if a new transaction
// can succeed. After an error, close the session: the producer may be fenced, or
// the error may wrap [ErrTransactionOutcomeUnknown]. Cancel ctx only to shut down.
//
// If nothing was produced, the offsets are sent in an ordinary OffsetCommit, which
// only the group's generation fences. kgo.PreTxnCommitFnContext applies either way.
func (s *GroupTransactSession) End(ctx context.Context, commit kgo.TransactionEndTry) (committed bool, err error) {
	if s.unknown != nil {
		return false, s.unknown
	}
	if ctx == nil {
		ctx = s.c.ctx
	}
	if err := s.flush(ctx, commit); err != nil {
		return false, err
	}
	if !s.lock(ctx.Done()) {
		return false, ctx.Err()
	}
	defer s.unlock()
	t := transaction{s: s, c: s.c}
	t.written, t.produceErr = s.output.Take()
	committed, err = t.end(ctx, commit)
	if errors.Is(err, ErrTransactionOutcomeUnknown) {
		s.unknown = err
		return false, err
	}
	if s.open = false; committed {
		s.lastCommit = time.Now()
	}
	s.revoked.Store(false)
	for _, p := range s.c.allPartitions() {
		if p.endTransaction(committed) {
			s.c.fetchNow(p)
			s.c.resetter.wakeup()
		}
	}
	return committed, err
}

func (s *GroupTransactSession) flush(ctx context.Context, commit kgo.TransactionEndTry) error {
	flush := s.c.cl.AbortBufferedRecords
	if commit {
		flush = s.c.cl.Flush
	}
	if err := flush(ctx); err != nil {
		return err
	}
	return s.output.Wait(ctx)
}

// endTransaction rewinds the partition if a transaction that did not commit polled or
// sought it. Other partitions keep their buffers.
func (p *partition) endTransaction(committed bool) (rewound bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if committed {
		p.tracker.Settle()
		return false
	}
	to, ok := p.tracker.Rollback()
	if !ok || p.revoked {
		return false
	}
	validated := p.state == stateFetching && !p.awaitingValidation && p.lastResetIndexLocked() < 0
	p.start = kgoopt.Offset{At: to.Offset, Epoch: -1, Stored: true}
	if p.seekLocked(to.Offset, to.Epoch); !validated {
		p.requireValidationLocked()
	}
	return true
}

// commitIdle commits past the markers and aborted data of partitions that have no
// uncommitted record.
func (s *GroupTransactSession) commitIdle(ctx context.Context) {
	if !s.lock(ctx.Done()) {
		return
	}
	defer s.unlock()
	s.restoreCommits(ctx)
	if s.unknown != nil || time.Since(s.lastCommit) < s.c.cfg.commitInterval { // transactions commit every partition
		return
	}
	cm := &s.c.group.committer
	cm.commitSync(ctx, cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		return at, !p.revoked && p.tracker.Settled() && p.needsCommitLocked(at)
	}), cm.autoCommitCallback())
}

// restoreCommits resends the confirmed offsets while a delayed OffsetCommit may
// overwrite them. The caller holds busy.
func (s *GroupTransactSession) restoreCommits(ctx context.Context) {
	if s.unknown != nil || !s.inDoubt.Active() {
		return
	}
	cm := &s.c.group.committer
	pending := cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		return p.tracker.Committed(), !p.lost && p.tracker.Committed().Offset >= 0
	})
	for k, po := range pending {
		po.moves = -1 // acknowledges no record and no seek
		pending[k] = po
	}
	cm.commitSync(ctx, pending, cm.autoCommitCallback())
}

// closeGrace limits how long Close waits for a commit. The group's generation fences
// one that is sent later.
const closeGrace = 2 * time.Second

// revoke waits for a running End before it revokes the partitions.
func (s *GroupTransactSession) revoke(removed []*partition, lost bool) {
	locked := s.lock(s.closing.Done())
	for _, p := range removed {
		p.revoke(lost)
	}
	if locked {
		defer s.unlock()
		s.restoreCommits(s.closing)
	}
}

func (s *GroupTransactSession) lock(cancelled <-chan struct{}) bool {
	select {
	case s.busy <- struct{}{}:
		return true
	case <-cancelled:
		return false
	}
}

func (s *GroupTransactSession) unlock() { <-s.busy }

// recordRevokedLocked aborts the transaction that may hold p's records. s may be nil.
func (s *GroupTransactSession) recordRevokedLocked(p *partition) {
	if s != nil && !p.revoked && !p.closed {
		s.revoked.Store(true)
	}
}

// Close calls [Consumer.Close]. It leaves an open transaction to its timeout.
func (s *GroupTransactSession) Close() { s.c.Close() }

// CloseAllowingRebalance calls [Consumer.CloseAllowingRebalance].
func (s *GroupTransactSession) CloseAllowingRebalance() { s.c.CloseAllowingRebalance() }

// AllowRebalance calls [Consumer.AllowRebalance].
func (s *GroupTransactSession) AllowRebalance() { s.c.AllowRebalance() }

// PollFetches calls [Consumer.PollFetches].
func (s *GroupTransactSession) PollFetches(ctx context.Context) kgo.Fetches {
	return s.c.PollFetches(ctx)
}

// PollRecords calls [Consumer.PollRecords].
func (s *GroupTransactSession) PollRecords(ctx context.Context, maxPollRecords int) kgo.Fetches {
	return s.c.PollRecords(ctx, maxPollRecords)
}

// Produce calls [Consumer.Produce].
func (s *GroupTransactSession) Produce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	s.c.Produce(ctx, r, promise)
}

// TryProduce calls [Consumer.TryProduce]. The application must handle
// kgo.ErrMaxBuffered, which does not abort the transaction.
func (s *GroupTransactSession) TryProduce(ctx context.Context, r *kgo.Record, promise func(*kgo.Record, error)) {
	s.c.TryProduce(ctx, r, promise)
}

// ProduceSync calls [Consumer.ProduceSync].
func (s *GroupTransactSession) ProduceSync(ctx context.Context, rs ...*kgo.Record) kgo.ProduceResults {
	return s.c.ProduceSync(ctx, rs...)
}
