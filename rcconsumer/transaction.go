package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/topicid"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

// transaction selects the offsets of one of a session's transactions, and records
// them once it has committed.
type transaction struct {
	s *GroupTransactSession
	c *Consumer

	scope   transactionScope
	records []*kgo.Record // for givenRecords

	offsets pendingOffsets
	stale   map[*kgo.Record]bool // those of records that cannot be committed
	req     *kmsg.TxnOffsetCommitRequest
	veto    error // from kgo.PreTxnCommitFnContext
}

// transactionScope says which records a transaction acknowledges. It also has the offsets that
// acknowledge none.
type transactionScope uint8

const (
	polledRecords transactionScope = iota // End
	givenRecords                          // EndAfter
	noRecords                             // an idle commit
)

var errRevoked = fmt.Errorf("a partition was revoked: %w", kerr.RebalanceInProgress)

// errMayBeDeleted follows a topicVerdict.fallback. The topic's records are read again if it still exists.
var errMayBeDeleted = fmt.Errorf("%w: a broker that may be stale reports a deletion", txncommit.ErrAborted)

// commit commits the application's transaction. The caller aborts it after an error.
func (t *transaction) commit(ctx context.Context) error {
	switch failure, err := t.s.producer.Flush(ctx); {
	case err != nil:
		return err
	case failure != nil && !t.c.cfg.commitDespiteProduceErrors:
		// The commit would pass the failed record's input, so its output would never be written.
		return fmt.Errorf("aborted because a record failed (see CommitDespiteProduceErrors): %w", failure)
	}
	id, epoch, err := t.s.producer.ID(ctx)
	if err != nil {
		return err
	}

	// If a partition were revoked after its offset is chosen, its next owner could read the same records while this
	// commit is in flight.
	if !t.s.lock(ctx) {
		return ctx.Err()
	}
	defer t.s.unlock()
	if err := t.prepare(); err != nil {
		return err
	}

	// The offsets leave out a revoked partition, whose next owner would repeat this transaction's output. The check
	// follows prepare, so that it misses no revocation before the offsets were chosen. EndAfter does not need it,
	// because prepare checks each of its records.
	if t.scope == polledRecords && t.s.revoked.Load() {
		return errRevoked
	}
	t.req.ProducerID = id
	t.req.ProducerEpoch = epoch
	if fn := kgoopt.PreTxnCommitFnOf(ctx); fn != nil {
		t.veto = fn(t.req)
		if t.veto != nil {
			return t.veto
		}
		if err := t.checkEditedOffsets(); err != nil {
			return err
		}
	}
	if err := t.s.producer.Commit(ctx, t.toCommit()); err != nil {
		return err
	}
	t.recordCommit()
	t.s.lastCommit = time.Now()
	return nil
}

// commitIdle commits start offsets, and past the markers and aborted data of partitions that have
// no uncommitted record. It does nothing if a transaction has committed within the last idleFor.
func (s *GroupTransactSession) commitIdle(ctx context.Context, idleFor time.Duration) {
	cm := &s.c.group.committer
	if err := s.producer.Err(); err != nil {
		// An application without input may not call End for a long time, so Health must show that the producer has
		// stopped.
		cm.failures.Fail(err, time.Now())
		return
	}
	t := transaction{s: s, c: s.c, scope: noRecords}
	if tried, err := t.commitIdle(ctx, idleFor); tried {
		req, resp := asOffsetCommit(t.req, err)
		cm.recordResult(t.offsets, req, resp, err)
		cm.autoCommitCallback(t.offsets)(s.c, req, resp, err)
	}
}

func (t *transaction) commitIdle(ctx context.Context, idleFor time.Duration) (tried bool, err error) {
	if !t.s.lock(ctx) {
		return false, nil
	}
	defer t.s.unlock()
	if time.Since(t.s.lastCommit) < idleFor {
		// The application's transactions pass the markers of every partition, so a busy session needs no idle commit.
		return false, nil
	}
	if t.prepare() != nil || len(t.offsets) == 0 {
		return false, nil // a rebalance is under way
	}
	// kgo repeats EndTxn in silence, and the application's records wait meanwhile.
	overdue := time.AfterFunc(t.c.cfg.requestTimeout, func() { t.s.recordResult(nil, fmt.Errorf("idle commit: %w", monitor.ErrNoResponse)) })
	defer overdue.Stop()
	defer t.c.addresses.refreshIfOverdue()()
	t.s.producer.CommitIdle(ctx, t.toCommit(), func(result error) {
		tried = true
		err = result
		if err == nil {
			t.recordCommit()
		}
	})
	return tried, err
}

// prepare builds the offset commit.
func (t *transaction) prepare() error {
	t.req = kmsg.NewPtrTxnOffsetCommitRequest()
	t.req.TransactionalID = t.s.transactionalID
	t.req.Group = t.c.cfg.group
	t.req.InstanceID = t.s.instanceID

	// The generation is read before the partitions' ownership is checked. If a rebalance comes in between, the broker
	// refuses the old generation. In the other order, it would accept a lost partition's offset under the new one.
	t.req.MemberID, t.req.Generation = t.c.cl.GroupMetadata()
	selection := partition.SelectIdleTransaction
	if t.scope == polledRecords {
		// Only End acknowledges all polled records. During EndAfter or an idle commit, some may still be in progress,
		// and a crash would lose them.
		selection = partition.SelectTransaction
	}
	t.offsets = make(pendingOffsets)
	maps.Copy(t.offsets, t.c.group.committer.dueRenewals())
	maps.Copy(t.offsets, t.c.group.committer.gather(selection))
	t.addRecords()
	if len(t.stale) > 0 {
		// The stale records' output is already in the transaction, and only an abort removes it.
		return errRevoked
	}
	if err := t.checkNotProduced(); err != nil {
		return err
	}

	// After a cooperative rebalance, a member can hold partitions of both a deleted topic and its successor. A request
	// has one ID per topic, under which an offset of the old topic would skip records of the new one.
	topicIDs := t.offsets.topicIDs(&t.c.groupTopics)
	for k, po := range t.offsets {
		switch {
		case !topicid.Differ(po.TopicID, topicIDs[k.Topic]):
		case po.Optional:
			// No output depends on this offset, so the others can be committed without it.
			delete(t.offsets, k)
		default:
			t.markDeleted(k)
			return k.RecreatedError()
		}
	}
	if len(t.offsets) > 0 && t.req.Generation < 0 {
		// The member is not in the group. The broker does not fence generation -1, so the commit could overwrite the
		// offsets of the partitions' new owners.
		return errRevoked
	}
	for topic, offsets := range t.offsets.offsets() {
		rt := kmsg.NewTxnOffsetCommitRequestTopic()
		rt.Topic = topic
		rt.TopicID = topicIDs[topic]
		for id, at := range offsets {
			po := t.offsets[partition.Key{Topic: topic, Partition: id}]
			rp := kmsg.NewTxnOffsetCommitRequestTopicPartition()
			rp.Partition = id
			rp.Offset = at.Offset
			rp.LeaderEpoch = at.Epoch

			// A commit that only passes markers must not replace the application's metadata with the member ID.
			rp.Metadata = cmp.Or(po.Renewal, po.Partition.MetadataToKeep(at.Offset), t.c.group.withFirstCount(topic, &t.req.MemberID, t.req.MemberID))
			rt.Partitions = append(rt.Partitions, rp)
		}
		t.req.Topics = append(t.req.Topics, rt)
	}
	return nil
}

// addRecords adds the offsets that acknowledge the given records, and finds the stale ones.
func (t *transaction) addRecords() {
	t.stale = make(map[*kgo.Record]bool)
	for _, r := range t.records {
		var po partition.Commit
		own := false
		if p := t.c.partition(r.Topic, r.Partition); p != nil {
			po, own = p.CommitForOwnRecord(r)
		}
		k := partition.Key{Topic: r.Topic, Partition: r.Partition}
		switch other, ok := t.offsets[k]; {
		case !own:
			t.stale[r] = true
		case !ok || other.Optional || po.At.Offset >= other.At.Offset:
			// The records may be in any order, and a lower offset would leave some to be processed twice. An optional
			// offset is replaced too, because the transaction could commit without it.
			t.offsets[k] = po
		}
	}
}

// markDeleted records that a partition's offset seems to belong to a deleted topic. That may be wrong; see disownStale.
func (t *transaction) markDeleted(k partition.Key) {
	for _, r := range t.records {
		if r.Topic == k.Topic && r.Partition == k.Partition {
			t.stale[r] = true
		}
	}
}

// disownStale keeps later commits from passing the stale records, whose output the application drops.
func (t *transaction) disownStale() {
	var rewound []*partition.State
	for r := range t.stale {
		if p := t.c.partition(r.Topic, r.Partition); p != nil && p.Disown(r) {
			rewound = append(rewound, p)
		}
	}
	t.c.fetchMoved(rewound)
}

// staleError returns nil if no record is known to be stale.
func (t *transaction) staleError() error {
	if len(t.stale) == 0 {
		return nil
	}
	return &StaleRecordsError{slices.DeleteFunc(slices.Clone(t.records), func(r *kgo.Record) bool { return !t.stale[r] })}
}

func (t *transaction) toCommit() txncommit.Offsets {
	for _, rt := range t.req.Topics {
		for _, rp := range rt.Partitions {
			t.offsets.recordSent(partition.Key{Topic: rt.Topic, Partition: rp.Partition}, rp.Offset)
		}
	}
	unconfirmed := t.c.group.committer.verifier.unconfirmed(t.offsets)
	return txncommit.Offsets{
		Request: t.req,
		Optional: func(p txncommit.Partition) bool {
			return t.offsets[partition.Key{Topic: p.Topic, Partition: p.ID}].Optional
		},
		Verify: func(ctx context.Context, all bool) (txncommit.Failures, error) {
			if all {
				return t.verifyTopics(ctx, t.offsets)
			}
			return t.verifyTopics(ctx, unconfirmed)
		},
		Unconfirmed: len(unconfirmed) > 0,
	}
}

// checkEditedOffsets returns an error if the application has put an offset of a deleted
// topic into the request.
func (t *transaction) checkEditedOffsets() error {
	for _, rt := range t.req.Topics {
		for _, rp := range rt.Partitions {
			// In the recreated topic, the group would skip the records below this offset.
			if p := t.c.partition(rt.Topic, rp.Partition); p != nil && p.IsOldOffset(rp.Offset) {
				return p.Key().RecreatedError()
			}
		}
	}
	return nil
}

// verifyTopics checks that the consumed topics exist with the same IDs, for the sake of the
// offsets in needed. It returns an error for each offset whose topic does not, or for which it
// cannot tell.
func (t *transaction) verifyTopics(ctx context.Context, needed pendingOffsets) (txncommit.Failures, error) {
	var topics []string
	for _, rt := range t.req.Topics {
		if rt.TopicID != topicid.None {
			topics = append(topics, rt.Topic)
		}
	}

	// A slow check for optional offsets may be abandoned if the application waits. It waits for an idle commit only
	// once it has produced.
	awaited := func() bool { return t.scope != noRecords || t.s.producer.Used() }
	verdicts, abandoned, err := t.c.group.committer.verifier.verifyOrAbandon(ctx, topics, needed, awaited)
	if err != nil {
		return nil, t.c.classifyLogin(err)
	}
	failures := make(txncommit.Failures)
	missing := make(map[string]error) // by topic, because each costs a request
	for k, po := range t.offsets {
		at := txncommit.Partition{Topic: k.Topic, ID: k.Partition}
		_, isNeeded := needed[k]
		switch verdict := verdicts[k.Topic]; {
		case abandoned && isNeeded:
			// By name, an unverified offset could reach a recreated topic. These offsets are optional, so they are
			// omitted.
			failures[at] = fmt.Errorf("%w: the ID of topic %s was not verified", txncommit.ErrAborted, k.Topic)
		case verdict.err != nil && verdict.err.Retriable:
			// A new transaction may succeed, so End must not tell the application to close the session.
			failures[at] = fmt.Errorf("%w: verifying the ID of topic %s: %w", txncommit.ErrAborted, k.Topic, verdict.err)
		case verdict.err != nil:
			failures[at] = fmt.Errorf("verifying the ID of topic %s: %w", k.Topic, verdict.err)
		case verdicts.missing(k.Topic) && po.Optional:
			// The offset is omitted whether or not the topic was deleted, so the leader need not be asked.
			failures[at] = kerr.UnknownTopicOrPartition
		case verdicts.missing(k.Topic):
			if missing[k.Topic] == nil {
				missing[k.Topic] = t.missingTopicError(ctx, po.Partition)
			}
			failures[at] = missing[k.Topic]
		case topicid.Differ(verdict.id, po.TopicID) && verdict.fallback:
			// Another broker has responded for the coordinator, and may still have an older ID. That is enough to
			// abort, but not to end the session with an error.
			failures[at] = fmt.Errorf("topic %s: %w", k.Topic, errMayBeDeleted)
		case topicid.Differ(verdict.id, po.TopicID):
			failures[at] = k.RecreatedError()
		}
		if err := failures[at]; errors.Is(err, txncommit.ErrDeleted) || errors.Is(err, txncommit.ErrRecreated) || errors.Is(err, errMayBeDeleted) {
			// The caller of EndAfter would otherwise produce the same output again, and every transaction would fail.
			t.markDeleted(k)
		}
	}
	return failures, nil
}

// missingTopicError describes a topic that the coordinator does not know.
func (t *transaction) missingTopicError(ctx context.Context, p *partition.State) error {
	var err error = kerr.UnknownTopicOrPartition
	topic := p.Key().Topic
	switch verdicts, _ := t.c.verifyTopicIDs(ctx, p.Snapshot().Leader, []string{topic}); {
	case !verdicts.missing(topic):
		// The coordinator may only be late to learn of a new topic, so the commit is retried.
	case verdicts[topic].fallback:
		// Another broker has responded for the leader, and may be as late as the coordinator. That is enough to abort,
		// but not to end the session with an error.
		err = errMayBeDeleted
	default:
		// A leader that has served the topic no longer knows it. Retries would only hold up the other topics.
		err = txncommit.ErrDeleted
	}
	return fmt.Errorf("topic %s: %w", topic, err)
}

// recordCommit records the offsets in the request, which the application may have edited.
func (t *transaction) recordCommit() {
	for _, rt := range t.req.Topics {
		for _, rp := range rt.Partitions {
			po := t.offsets[partition.Key{Topic: rt.Topic, Partition: rp.Partition}]
			if po.Partition == nil {
				// The application's pre-commit function has added this partition.
				po.Partition = t.c.partition(rt.Topic, rp.Partition)
			}
			if po.Partition != nil {
				po.Partition.RecordCommit(po, kgo.EpochOffset{Epoch: rp.LeaderEpoch, Offset: rp.Offset}, rp.Metadata)
			}
		}
	}
}

// asOffsetCommit describes an idle commit for AutoCommitCallback. There is no response
// after an error.
func asOffsetCommit(txn *kmsg.TxnOffsetCommitRequest, err error) (*kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse) {
	req := kmsg.NewPtrOffsetCommitRequest()
	resp := kmsg.NewPtrOffsetCommitResponse()
	req.Group = txn.Group
	req.Generation = txn.Generation
	req.MemberID = txn.MemberID
	req.InstanceID = txn.InstanceID
	for _, t := range txn.Topics {
		requested := kmsg.OffsetCommitRequestTopic{Topic: t.Topic, TopicID: t.TopicID}
		accepted := kmsg.OffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			requested.Partitions = append(requested.Partitions, kmsg.OffsetCommitRequestTopicPartition{
				Partition: p.Partition, Offset: p.Offset, Timestamp: -1, LeaderEpoch: p.LeaderEpoch, Metadata: p.Metadata,
			})
			accepted.Partitions = append(accepted.Partitions, kmsg.OffsetCommitResponseTopicPartition{Partition: p.Partition})
		}
		req.Topics = append(req.Topics, requested)
		resp.Topics = append(resp.Topics, accepted)
	}
	if err != nil {
		return req, nil
	}
	return req, resp
}
