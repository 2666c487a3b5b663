package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

// membership is a read's part in a consumer group. The group's callbacks run
// beside the read: they leave events, which the read follows in its own time.
// A rebalance waits for that, since the read holds it off while it prints. A nil
// membership is that of a read without a group.
type membership struct {
	app    *cli.App
	group  string
	admin  *kadm.Client // to measure partitions with when they are assigned
	spec   readSpec
	starts startOffsets // used only by begin, which kgo never calls concurrently

	consumer   *rcconsumer.Consumer
	rebalances int64 // assignments after the first one
	joined     bool
	lastError  string // why the member is out of the group; "" while it is in

	mu     sync.Mutex
	events []groupEvent
	wake   context.CancelFunc // of the poll that waits for records, if one does
}

// groupEvent is what happened in the group. One field is set.
type groupEvent struct {
	assigned  []offsetRange
	removed   []removedPartition
	joined    bool  // a rebalance is over
	commitErr error // a commit at the interval failed
}

// removedPartition is where a partition stood when it was taken away.
type removedPartition struct {
	topic     string
	partition int32
	lost      bool // it was another's already: nothing could be committed any more
	position  rcconsumer.Position
	stats     rcconsumer.PartitionStats
}

// options make a consumer a member of the group. Commits follow marks, which are
// set on what is printed.
func (m *membership) options(markers bool) []kgo.Opt {
	return append(commonOptions(m.spec, markers),
		kgo.ConsumerGroup(m.group),
		kgo.ConsumeTopics(m.spec.topics...),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), // never used: see begin
		kgo.AdjustFetchOffsetsFn(m.adjustOffsets),
		kgo.AutoCommitMarks(),
		kgo.BlockRebalanceOnPoll(),
		rcconsumer.OnPartitionsAssigned(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
			m.queueEvent(groupEvent{joined: true})
		}),
		rcconsumer.OnPartitionsRevoked(m.onRevoked),
		rcconsumer.OnPartitionsLost(m.onLost),
		rcconsumer.AutoCommitCallback(m.onAutoCommit),
	)
}

// adjustOffsets says where to begin to read partitions that are assigned: at the
// group's commit, else where --from says. The bounds are measured on the way.
func (m *membership) adjustOffsets(ctx context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	var chosen []offsetRange
	for topic, ps := range offsets {
		for id, o := range ps {
			at := o.EpochOffset().Offset // below zero: the start that stands for none
			chosen = append(chosen, offsetRange{topic: topic, partition: id, committed: at, hasCommit: at >= 0})
		}
	}
	slices.SortFunc(chosen, func(a, b offsetRange) int {
		return cmp.Or(strings.Compare(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
	})
	ranges, err := m.resolve(ctx, chosen)
	if err != nil {
		return nil, &resolveError{err}
	}
	for _, rng := range ranges {
		if !rng.hasCommit || rng.from != rng.committed {
			offsets[rng.topic][rng.partition] = kgo.NewOffset().At(rng.from)
		}
	}
	m.queueEvent(groupEvent{assigned: ranges})
	return offsets, nil
}

// resolve turns the bounds into offsets of newly assigned partitions.
func (m *membership) resolve(ctx context.Context, chosen []offsetRange) ([]offsetRange, error) {
	ranges, err := resolveOffsets(ctx, m.admin, m.spec, chosen)
	if err != nil {
		return nil, err
	}
	// WithAuthorizedOps bypasses the metadata cache, which may hold an old topic ID.
	ctx, cancel := context.WithTimeout(kadm.WithAuthorizedOps(ctx), cli.RequestTimeout)
	defer cancel()
	topics, err := m.admin.ListTopicsWithInternal(ctx, m.spec.topics...)
	if err != nil {
		return nil, fmt.Errorf("topic metadata: %w", cli.UnwrapAuthError(err))
	}
	for i, rng := range ranges {
		if err := m.starts.restore(&ranges[i], topics[rng.topic].ID); err != nil {
			return nil, err
		}
	}
	return ranges, nil
}

// resolveError ends a read: without its bounds nothing can be read.
type resolveError struct{ err error }

func (e *resolveError) Error() string { return e.err.Error() }
func (e *resolveError) Unwrap() error { return e.err }

// onRevoked commits what was printed before other members take over.
func (m *membership) onRevoked(_ context.Context, c *rcconsumer.Consumer, partitions map[string][]int32) {
	ctx, cancel := context.WithTimeout(c.Kgo().Context(), commitTimeout)
	defer cancel()
	if err := c.CommitMarkedOffsets(ctx); err != nil {
		m.queueEvent(groupEvent{commitErr: err})
	}
	m.queueRemoved(c, partitions, false)
}

func (m *membership) onLost(_ context.Context, c *rcconsumer.Consumer, partitions map[string][]int32) {
	m.queueRemoved(c, partitions, true)
}

func (m *membership) queueRemoved(c *rcconsumer.Consumer, partitions map[string][]int32, lost bool) {
	var removed []removedPartition
	stats := c.Stats()
	for topic, ids := range partitions {
		for _, id := range ids {
			pos, _ := c.Position(topic, id)
			removed = append(removed, removedPartition{topic: topic, partition: id, lost: lost, position: pos, stats: stats[topic][id]})
		}
	}
	if len(removed) > 0 {
		m.queueEvent(groupEvent{removed: removed})
	}
}

// onAutoCommit looks at commits that were made at the interval.
func (m *membership) onAutoCommit(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
	if err == nil {
		err = firstCommitError(resp)
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		m.queueEvent(groupEvent{commitErr: err})
	}
}

// firstCommitError is the error of the first partition whose commit was refused.
func firstCommitError(resp *kmsg.OffsetCommitResponse) error {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return fmt.Errorf("%s/%d: %w", t.Topic, p.Partition, err)
			}
		}
	}
	return nil
}

// queueEvent leaves an event and ends the wait for records.
func (m *membership) queueEvent(e groupEvent) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events = append(m.events, e)
	if m.wake != nil {
		m.wake()
	}
}

// setWakeup makes events call wake, until the returned function is called. An event
// that came before calls it at once.
func (m *membership) setWakeup(wake context.CancelFunc) (unset func()) {
	if m == nil {
		return func() {}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.wake = wake
	if len(m.events) > 0 {
		wake()
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.wake = nil
	}
}

func (m *membership) drainEvents() []groupEvent {
	m.mu.Lock()
	defer m.mu.Unlock()
	events := m.events
	m.events = nil
	return events
}

// recovers reports whether the read goes on after an error of a poll, and tells
// the user that the member joins again. An error that will come again, such as a
// missing right, ends the read.
func (m *membership) recovers(err error) bool {
	var session *kgo.ErrGroupSession
	if m == nil || !errors.As(err, &session) || !isRetriableGroupError(session.Err) {
		return false
	}
	if text := session.Err.Error(); text != m.lastError { // an error that lasts is told once
		m.lastError = text
		m.app.Warnf("group %s: %v; joining again", m.group, session.Err)
	}
	return true
}

// isRetriableGroupError reports whether an error of a group goes away by itself.
func isRetriableGroupError(err error) bool {
	if errors.Is(err, context.Canceled) { // a rebalance came while partitions were measured
		return true
	}
	if _, ok := errors.AsType[*resolveError](err); ok {
		return false
	}
	code, isKafkaError := errors.AsType[*kerr.Error](err)
	if !isKafkaError || code.Retriable {
		return true // a connection, or a broker in transition
	}
	return slices.Contains([]*kerr.Error{
		kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.MemberIDRequired,
		kerr.FencedMemberEpoch, kerr.StaleMemberEpoch,
	}, code)
}

// wrapError puts the group in front of what its coordinator refused.
func (m *membership) wrapError(err error) error {
	if session, ok := errors.AsType[*kgo.ErrGroupSession](err); ok && m != nil {
		return fmt.Errorf("group %s: %w", m.group, session.Err)
	}
	return err
}

// startOffsets remembers, by topic, where a member first started to read.
// Resolving --from again at a later assignment would skip the records that were
// written in between.
type startOffsets map[string]topicStart

type topicStart struct {
	id      kadm.TopicID
	offsets map[int32]int64
}

// restore sets the start of a newly assigned window that has no commit: the start
// of its first assignment, or the log start if the topic was recreated. A bounded
// read of a recreated topic fails, because the records up to its end are gone.
func (s startOffsets) restore(rng *offsetRange, id kadm.TopicID) error {
	first, ok := s[rng.topic]
	if !ok {
		first = topicStart{id: id, offsets: make(map[int32]int64)}
		s[rng.topic] = first
	}
	recreated := first.id != id && first.id != kadm.TopicID{} && id != kadm.TopicID{}
	from, assignedBefore := first.offsets[rng.partition]
	switch {
	case recreated && rng.until != noEnd:
		return fmt.Errorf("topic %s was deleted and recreated before the read reached its end", rng.topic)
	case recreated && !rng.hasCommit:
		rng.from = rng.logStart
		rng.note = fmt.Sprintf("%s: the topic was recreated, reading from %d", rng.name(), rng.from)
	case !assignedBefore:
		first.offsets[rng.partition] = rng.from
	case !rng.hasCommit:
		rng.from, rng.note = from, ""
		rng.clampStart()
	}
	return nil
}
