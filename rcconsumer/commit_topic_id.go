package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

const (
	// minOffsetCommitByID is the first OffsetCommit version with topic IDs.
	minOffsetCommitByID = 10
	// maxTopicIDAge is how long a confirmed topic ID is trusted for a commit by name. It
	// is about the time in which brokers learn of a deletion, and bounds the request rate.
	maxTopicIDAge = 250 * time.Millisecond
)

// unknownTopicError is the error of a commit that failed for an unknown topic.
type unknownTopicError struct {
	error
	ids map[string]topicid.ID // of the commit's offsets, by topic
}

func (e unknownTopicError) Unwrap() error { return e.error }

// failure adds the topic IDs of the offsets to an error about an unknown topic.
func (pending pendingOffsets) failure(err error) error {
	if !hasErrorCode(err, kerr.UnknownTopicID, kerr.UnknownTopicOrPartition) {
		return err
	}
	ids := make(map[string]topicid.ID)
	for k, po := range pending {
		ids[k.Topic] = cmp.Or(ids[k.Topic], po.TopicID)
	}
	return unknownTopicError{err, ids}
}

// topicIDs returns the ID under which to commit each topic. A member that gets a partition of a
// recreated topic may still have others of the old one. A request has one ID for them all, so the
// caller must leave out the offsets with another.
func (pending pendingOffsets) topicIDs(gt *groupTopics) map[string]topicid.ID {
	ids := make(map[string]topicid.ID)
	for k, po := range pending {
		id := ids[k.Topic]
		// The current ID wins, or an offset of the deleted topic would get the valid ones rejected.
		if id == topicid.None || (topicid.Differ(id, po.TopicID) && po.TopicID == gt.topicID(k.Topic)) {
			ids[k.Topic] = po.TopicID
		}
	}
	return ids
}

// hasSuccessor reports whether err rejected the offsets of a topic that has since been recreated.
func (gt *groupTopics) hasSuccessor(err error) bool {
	unknown, _ := errors.AsType[unknownTopicError](err)
	for topic, id := range unknown.ids {
		if topicid.Differ(id, gt.topicID(topic)) {
			return true
		}
	}
	return false
}

// commitVerifier checks topic IDs for a coordinator that gets commits by name.
type commitVerifier struct {
	c          *Consumer
	byID       atomic.Pointer[bool] // OffsetCommit carries topic IDs; nil if unknown
	verifiedAt monitor.AtomicTime
}

// recordVersion records the version of an OffsetCommit response.
func (v *commitVerifier) recordVersion(version int16) {
	v.byID.Store(new(version >= minOffsetCommitByID))
}

// verify sets verdicts to the current IDs of the topics that may have been recreated, unless
// the coordinator checks them.
func (cr *commitRequest) verify(ctx context.Context) error {
	v := &cr.committer.verifier
	unconfirmed := v.unconfirmed(cr.offsets)
	if len(unconfirmed) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, v.c.cfg.requestTimeout)
	defer cancel()
	if v.sendsIDs(ctx, cr.offsets) {
		return nil
	}

	cr.verdicts = make(topicVerdicts)
	if err := cr.verifyOnce(ctx, unconfirmed); err != nil {
		return err
	}

	// One Metadata response may be stale, so a topic counts as missing only if a second one agrees.
	missing := unconfirmed.filter(func(k partition.Key, _ partition.Commit) bool { return cr.verdicts.missing(k.Topic) })
	maps.DeleteFunc(cr.verdicts, func(topic string, _ topicVerdict) bool { return cr.verdicts.missing(topic) })
	err := cr.verifyOnce(ctx, missing)
	for topic, verdict := range cr.verdicts {
		if verdict.fallback && cr.verdicts.missing(topic) {
			// A broker that responds for the coordinator may not know a new topic yet. A caller may take an unknown
			// topic's offsets for obsolete and give them up, so it gets a retriable error instead.
			cr.verdicts[topic] = topicVerdict{err: kerr.CoordinatorNotAvailable}
		}
	}
	return err
}

// verifyOnce adds the verdicts for the topics of offsets, or abandons the offsets; see verifyOrAbandon.
func (cr *commitRequest) verifyOnce(ctx context.Context, offsets pendingOffsets) error {
	required := !cr.offsets.allOptional()
	awaited := func() bool { return required || (cr.auto && !cr.committer.idle()) }
	verdicts, abandoned, err := cr.committer.verifier.verifyOrAbandon(ctx, offsets.topics(), offsets, awaited)
	maps.Copy(cr.verdicts, verdicts)
	if abandoned {
		cr.abandoned = offsets
	}
	return err
}

// verifyOrAbandon is like currentIDs. If all offsets that need the result are optional, it does
// not hold up a commit of the application: while awaited reports one, it waits only for
// optionalCommitGrace, and a failure is no error. The caller must then omit those offsets.
func (v *commitVerifier) verifyOrAbandon(
	ctx context.Context, topics []string, needed pendingOffsets, awaited func() bool,
) (verdicts topicVerdicts, abandoned bool, err error) {
	if len(topics) == 0 {
		return nil, false, nil
	}

	essential := needed.filter(func(_ partition.Key, po partition.Commit) bool { return !po.Optional || po.Exact })
	mayAbandon := func() bool { return len(essential) == 0 && awaited() }

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer notify.Repeat(optionalCommitGrace, optionalCommitGrace, func() {
		if mayAbandon() {
			cancel()
		}
	})()

	if verdicts, err = v.currentIDs(ctx, topics); err != nil && mayAbandon() {
		return nil, true, nil
	}
	return verdicts, false, err
}

// currentIDs requests the IDs from the coordinator, whose view decides the commit.
func (v *commitVerifier) currentIDs(ctx context.Context, topics []string) (topicVerdicts, error) {
	v.verifiedAt.Set(v.c.monitor.Start, time.Now())
	verdicts, err := v.c.verifyTopicIDs(ctx, v.c.monitor.Coordinator(), topics)
	if err != nil {
		return nil, fmt.Errorf("verifying topic IDs before the commit: %w", err)
	}
	return verdicts, nil
}

// unconfirmed returns the offsets whose topic IDs have not been confirmed just now.
func (v *commitVerifier) unconfirmed(pending pendingOffsets) pendingOffsets {
	since := time.Now().Add(-maxTopicIDAge)
	justVerified := v.verifiedAt.Get(v.c.monitor.Start).After(since)
	return pending.filter(func(_ partition.Key, po partition.Commit) bool {
		return po.TopicID != topicid.None && (po.Partition == nil || !po.Partition.ConfirmsTopicID(po.TopicID, since, justVerified))
	})
}

// sendsIDs reports whether the request will carry topic IDs.
func (v *commitVerifier) sendsIDs(ctx context.Context, pending pendingOffsets) bool {
	for _, po := range pending {
		if po.TopicID == topicid.None { // kgo may have to name every topic
			return false
		}
	}
	if byID := v.byID.Load(); byID != nil {
		return *byID
	}

	ctx, cancel := context.WithTimeout(ctx, broker.SlowAfter)
	defer cancel()
	resp, err := broker.RequestVersions(ctx, v.c.cl, v.c.cl.Broker(int(v.c.monitor.Coordinator())))
	return err == nil && kgoopt.Supports(v.c.cl, resp, kmsg.OffsetCommit, minOffsetCommitByID)
}
