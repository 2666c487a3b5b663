package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

// transaction is a session's transaction while End runs.
type transaction struct {
	s *GroupTransactSession
	c *Consumer

	written    *txncommit.Partition // nil if nothing was produced
	produceErr error

	offsets pendingOffsets
	req     *kmsg.TxnOffsetCommitRequest
	veto    error // from kgo.PreTxnCommitFnContext
}

var errRevoked = fmt.Errorf("a partition was revoked: %w", kerr.RebalanceInProgress)

func (t *transaction) end(ctx context.Context, commit kgo.TransactionEndTry) (committed bool, err error) {
	if !commit {
		return false, t.abort(ctx)
	}
	failures := &t.c.group.committer.failures
	if err = t.commit(ctx); err == nil {
		failures.Reset()
		return true, nil
	}
	if errors.Is(err, errRevoked) {
		t.c.report.log(kgo.LogLevelInfo, "aborting the transaction because a partition was revoked", "group", t.c.cfg.group)
		return false, t.abort(ctx)
	}
	failures.Fail(err, time.Now())
	t.c.report.log(kgo.LogLevelWarn, "transaction commit failed", "group", t.c.cfg.group, "err", err)
	if errors.Is(err, ErrTransactionOutcomeUnknown) {
		return false, err
	}
	if t.veto == nil && txncommit.IsTransient(err) {
		err = ctx.Err()
	}
	return false, errors.Join(err, t.abort(ctx))
}

// abort does nothing if the transaction has ended.
func (t *transaction) abort(ctx context.Context) error {
	err := t.c.cl.EndTransaction(ctx, kgo.TryAbort)
	if err == nil {
		return nil
	}
	// The second call aborts by bumping the producer epoch.
	if again := t.c.cl.EndTransaction(ctx, kgo.TryAbort); txncommit.IsTransient(err) {
		return cmp.Or(again, t.fenced(ctx), ctx.Err())
	}
	return err
}

// fenced returns an error if an epoch bump fenced this producer. Kafka 3.9 does so
// when the bump aborts an open transaction.
func (t *transaction) fenced(ctx context.Context) error {
	if _, _, err := t.c.cl.ProducerID(ctx); errors.Is(err, kerr.ProducerFenced) {
		return fmt.Errorf("aborted after EndTxn failed: %w", err)
	}
	return nil
}

// commit returns nil if the transaction committed. After any error but
// ErrTransactionOutcomeUnknown, its records never become visible.
func (t *transaction) commit(ctx context.Context) error {
	switch {
	case !t.s.open:
		return errors.New("cannot commit: Begin was not called")
	case t.produceErr != nil && !t.c.cfg.commitDespiteProduceErrors:
		return fmt.Errorf("aborted because a record failed (see CommitDespiteProduceErrors): %w", t.produceErr)
	}
	if err := t.prepare(ctx); err != nil {
		return err
	}
	if t.written == nil {
		return t.commitOffsetsOnly(ctx)
	}
	if err := t.s.coordinator.Commit(ctx, t.req); err != nil {
		return err
	}
	err := t.c.cl.EndTransaction(ctx, kgo.TryCommit)
	refused := errors.Is(err, kerr.OperationNotAttempted) || errors.Is(err, kerr.TransactionAbortable)
	if !refused && (err != nil || t.written.Purged(t.c.cl)) {
		err = t.resolve(ctx, cmp.Or(err, errors.New("a topic was purged during the transaction")))
	}
	if err == nil {
		t.eachOffset(func(po pendingOffset, rp *kmsg.TxnOffsetCommitRequestTopicPartition) {
			po.p.recordCommit(po.at, po.moves)
			po.p.setCommitMetadata(rp.Metadata)
		})
	}
	return err
}

// prepare builds the offset commit. It reads the generation and the offsets before
// it checks for revocations, so both belong to the assignment that was polled.
func (t *transaction) prepare(ctx context.Context) (err error) {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.InstanceID = t.s.transactionalID, t.c.cfg.group, t.s.instanceID
	if req.ProducerID, req.ProducerEpoch, err = t.c.cl.ProducerID(ctx); err != nil {
		return err
	}
	req.MemberID, req.Generation = t.c.cl.GroupMetadata()
	t.req, t.offsets = req, t.c.group.committer.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		return at, !p.revoked && p.needsCommitLocked(at)
	})
	if t.s.revoked.Load() || len(t.offsets) > 0 && req.Generation < 0 { // the broker does not fence generation -1
		return errRevoked
	}
	if err := t.addOffsets(ctx); err != nil {
		return err
	}
	if fn, _ := ctx.Value(t.s.preCommitKey).(kgoopt.PreTxnCommitFn); fn != nil {
		t.veto = fn(req)
	}
	return t.veto
}

func (t *transaction) addOffsets(ctx context.Context) error {
	currentIDs := t.c.group.committer.lookUpSuspectTopics(ctx, t.offsets)
	for topic, offsets := range t.offsets.offsets() {
		rt := kmsg.NewTxnOffsetCommitRequestTopic()
		for id, at := range offsets {
			po := t.offsets[partitionKey{topic: topic, partition: id}]
			if cmp.Or(currentIDs[topic], po.topicID) != po.topicID {
				return po.p.recreatedError()
			}
			rp := kmsg.NewTxnOffsetCommitRequestTopicPartition()
			rp.Partition, rp.Offset, rp.LeaderEpoch = id, at.Offset, at.Epoch
			rp.Metadata = cmp.Or(po.p.metadataToKeep(at.Offset), &t.req.MemberID)
			rt.Topic, rt.TopicID, rt.Partitions = topic, cmp.Or(po.topicID, rt.TopicID), append(rt.Partitions, rp)
		}
		t.req.Topics = append(t.req.Topics, rt)
	}
	return nil
}

// eachOffset visits the consumed partitions in the request, which the application
// may have edited.
func (t *transaction) eachOffset(visit func(pendingOffset, *kmsg.TxnOffsetCommitRequestTopicPartition)) {
	for _, rt := range t.req.Topics {
		for i, rp := range rt.Partitions {
			if po := t.pending(rt.Topic, &rp); po.p != nil {
				visit(po, &rt.Partitions[i])
			}
		}
	}
}

func (t *transaction) pending(topic string, rp *kmsg.TxnOffsetCommitRequestTopicPartition) pendingOffset {
	po := t.offsets[partitionKey{topic: topic, partition: rp.Partition}]
	if po.p == nil {
		po.p = t.c.partition(topic, rp.Partition)
	}
	po.at, po.exact, po.derived = kgo.EpochOffset{Epoch: rp.LeaderEpoch, Offset: rp.Offset}, true, false
	return po
}

// commitOffsetsOnly sends the offsets in an OffsetCommit. Without a produced
// record, kgo would not send the EndTxn that commits them.
func (t *transaction) commitOffsetsOnly(ctx context.Context) error {
	if err := t.abort(ctx); err != nil {
		return err
	}
	pending, metadata := make(pendingOffsets), make(map[partitionKey]*string)
	for _, rt := range t.req.Topics {
		for _, rp := range rt.Partitions {
			k := partitionKey{topic: rt.Topic, partition: rp.Partition}
			pending[k], metadata[k] = t.pending(rt.Topic, &rp), rp.Metadata
		}
	}
	return t.c.group.committer.commitAndWait(kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		for _, rt := range req.Topics {
			for i, rp := range rt.Partitions {
				rt.Partitions[i].Metadata = metadata[partitionKey{topic: rt.Topic, partition: rp.Partition}]
			}
		}
		return nil
	}), pending)
}

// resolve ends a transaction whose commit is unconfirmed. It returns nil if the
// commit took effect, and the reason if it did not.
func (t *transaction) resolve(ctx context.Context, cause error) error {
	_ = t.abort(ctx) // its result says nothing about the earlier commit
	if t.s.inDoubt.Active() {
		return fmt.Errorf("%w: %w; an earlier OffsetCommit is also unconfirmed", ErrTransactionOutcomeUnknown, cause)
	}
	var changes []txncommit.Change
	t.eachOffset(func(po pendingOffset, rp *kmsg.TxnOffsetCommitRequestTopicPartition) {
		change := txncommit.Change{Topic: po.p.topic, Partition: po.p.id, From: po.p.position().Committed, To: rp.Offset}
		if rp.Metadata == &t.req.MemberID { // neither edited nor kept from an earlier commit
			change.MemberID = t.req.MemberID
		}
		if change.From != change.To {
			changes = append(changes, change)
		}
	})
	switch committed, err := t.s.coordinator.Outcome(ctx, changes); {
	case err != nil:
		return fmt.Errorf("%w: %w; %w", ErrTransactionOutcomeUnknown, cause, err)
	case committed:
		return nil
	}
	return cmp.Or(t.fenced(ctx), cause)
}
