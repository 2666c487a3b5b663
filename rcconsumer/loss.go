package rcconsumer

import (
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// LossCause names an event after which records may be lost. [Metrics.LossEvents] counts them, and the
// log has their offsets. A start option, a seek to an offset that is known to be gone or that no poll has
// returned, and the expiry of a fully read log are no such event. A repeated seek to an expired offset
// looks like a retry, and can count as one event.
//
// If retention deletes unread records after the consumer has fetched some, it moves to the log start. If that
// happens earlier, as while the service is stopped, or to a record that is retried with SetOffsets, it follows
// kgo.ConsumeResetOffset. After a truncation it resumes at the diverging offset. A pattern's deleted topic is dropped,
// and a later one of that name is read. [HookOffsetReset] reports each reset.
//
// docs/runbook.md has the remedies. Later versions may add causes.
type LossCause string

// The causes.
const (
	// LossDeleted means that retention or DeleteRecords has removed offsets before the consumer fetched them,
	// or fetched them again for a retry with SetOffsets. It also means that a topic of a pattern subscription
	// was deleted with unread offsets.
	LossDeleted = LossCause(partition.LossDeleted)
	// LossSkipped is like LossDeleted, but kgo.ConsumeResetOffset has also skipped offsets that are still in the log.
	LossSkipped = LossCause(partition.LossSkipped)
	// LossTruncated means that the log has lost offsets that were fetched or committed, as after an unclean
	// leader election or a restore.
	LossTruncated = LossCause(partition.LossTruncated)
	// LossTopicRecreated means that a topic has another ID, so any unread records of the old one are gone.
	// It is no event if a pattern's topic was known to be fully read when it was deleted, and the new one is read from its start.
	LossTopicRecreated = LossCause(partition.LossTopicRecreated)
	// LossClusterChanged means that a Metadata response has another cluster ID than the previous one. The
	// consumer goes on, because a failover relies on that.
	LossClusterChanged LossCause = "cluster_changed"
	// LossOneOffsetAtStart is LossDeleted for the single offset at which a group has resumed. That is usually
	// harmless: other clients commit before a transaction's marker, which then expires.
	LossOneOffsetAtStart = LossCause(partition.LossOneOffsetAtStart)
)

var lossMessages = map[LossCause]string{
	LossDeleted:          "unread offsets were deleted, as by retention; their records are lost",
	LossSkipped:          "unread offsets were deleted, and the reset policy has skipped later ones that are still in the log; their records are lost to this consumer",
	LossTruncated:        "the log was truncated; records that it had at these offsets may be lost, and other records can take their place",
	LossTopicRecreated:   "the topic was recreated; the old topic's unread records are lost, including any beyond the last known end",
	LossClusterChanged:   "the brokers belong to another cluster; records that it lacks may be lost, and members that stay on the old one handle records twice",
	LossOneOffsetAtStart: "the one offset at the group's commit was deleted; it was a transaction marker, or else one record is lost",
}

// lossCounts counts the events, and remembers the cluster ID. It is safe for concurrent use.
type lossCounts struct {
	mu        sync.Mutex
	events    map[LossCause]int64
	clusterID string
}

func (l *lossCounts) add(cause LossCause) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.events == nil {
		l.events = make(map[LossCause]int64)
	}
	l.events[cause]++
}

func (l *lossCounts) swapClusterID(id string) (previous string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	previous = l.clusterID
	l.clusterID = id
	return previous
}

// snapshot has an entry for every cause, so that a counter's first event shows as an increase.
func (l *lossCounts) snapshot() (events map[LossCause]int64, clusterID string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	events = make(map[LossCause]int64, len(lossMessages))
	for cause := range lossMessages {
		events[cause] = l.events[cause]
	}
	return events, l.clusterID
}

func (r *reporter) loss(k partition.Key, loss partition.Loss) {
	r.lossEvent(LossCause(loss.Cause), "topic", k.Topic, "partition", k.Partition, "first_offset", loss.First, "end_offset", loss.End)
}

// lossEvent counts and logs an event. The count raises an alert, whose runbook needs the line.
func (r *reporter) lossEvent(cause LossCause, details ...any) {
	r.losses.add(cause)
	r.warnAlways(string(cause), lossMessages[cause], append([]any{"loss", string(cause)}, details...)...)
}

// observeCluster takes a Metadata response, which may be nil.
func (r *reporter) observeCluster(resp *kmsg.MetadataResponse) {
	if resp == nil || resp.ClusterID == nil || *resp.ClusterID == "" {
		return
	}
	id := strings.ToValidUTF8(*resp.ClusterID, "?")
	if previous := r.losses.swapClusterID(id); previous != "" && previous != id {
		r.lossEvent(LossClusterChanged, "old_cluster_id", previous, "new_cluster_id", id)
	}
}
