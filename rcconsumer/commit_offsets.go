package rcconsumer

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// pendingOffsets holds the offsets of one commit.
type pendingOffsets map[partition.Key]partition.Commit

// allOptional reports whether kgo would commit none of the offsets.
func (pending pendingOffsets) allOptional() bool {
	for _, po := range pending {
		if !po.Optional {
			return false
		}
	}
	return true
}

// filter returns the offsets that keep selects.
func (pending pendingOffsets) filter(keep func(partition.Key, partition.Commit) bool) pendingOffsets {
	kept := make(pendingOffsets)
	for k, po := range pending {
		if keep(k, po) {
			kept[k] = po
		}
	}
	return kept
}

// topics returns the topic of each offset.
func (pending pendingOffsets) topics() (topics []string) {
	for k := range pending {
		topics = append(topics, k.Topic)
	}
	return topics
}

// recordSent records the offset that a request has for a partition.
func (pending pendingOffsets) recordSent(k partition.Key, offset int64) {
	if po := pending[k]; po.Optional && po.At.Offset != offset {
		// The application's pre-commit function has chosen this offset. The failure of an optional one is ignored, so
		// the commit would report success without it.
		po.Optional = false
		pending[k] = po
	}
}

// gather collects the selected offset of each partition that has one.
func (cm *committer) gather(selection partition.Selection) pendingOffsets {
	pending := make(pendingOffsets)
	for _, p := range cm.c.allPartitions() {
		if po, ok := p.SelectCommit(selection); ok {
			pending[p.Key()] = po
		}
	}
	return pending
}

func (cm *committer) autoCommitOffsets() pendingOffsets {
	switch cm.c.cfg.commitMode {
	case commitPlain:
		return cm.gather(partition.SelectProcessed)
	case commitGreedy:
		return cm.gather(partition.SelectGreedy)
	case commitMarks:
		return cm.gather(partition.SelectMarkedOrTrailing)
	case commitManual:
		return cm.gather(partition.SelectTrailing)
	default:
		return nil
	}
}

// explicitOffsets converts offsets that the application supplied.
func (cm *committer) explicitOffsets(offsets map[string]map[int32]kgo.EpochOffset) pendingOffsets {
	pending := make(pendingOffsets)
	for topic, ps := range offsets {
		for id, at := range ps {
			k := partition.Key{Topic: topic, Partition: id}
			if p := cm.c.partition(topic, id); p != nil {
				pending[k] = p.CommitFor(at)
			} else {
				pending[k] = partition.Commit{At: at, Exact: true, TopicID: cm.c.origins.Explain(k, at.Offset)}
			}
		}
	}
	return pending
}

// offsetsForRecords returns the offsets that acknowledge records. It leaves out records
// of a deleted topic and reports them in stale.
func (cm *committer) offsetsForRecords(rs []*kgo.Record) (pending pendingOffsets, stale error) {
	pending = make(pendingOffsets)
	for r := range partition.HighestPerLog(rs) {
		po, err := cm.offsetForRecord(r)
		k := partition.Key{Topic: r.Topic, Partition: r.Partition}
		if err != nil {
			stale = err
		} else if other, ok := pending[k]; !ok || po.At.Offset >= other.At.Offset {
			// The records may be in any order, and a lower offset would leave some of them uncommitted.
			pending[k] = po
		}
	}
	return pending, stale
}

func (cm *committer) offsetForRecord(r *kgo.Record) (partition.Commit, error) {
	if p := cm.c.partition(r.Topic, r.Partition); p != nil {
		return p.CommitForRecord(r)
	}

	// The partition is no longer assigned. The topic ID keeps the offset from reaching a recreated topic, whose
	// records it would skip.
	at, id := cm.c.origins.CommitOffset(r)
	id = cmp.Or(id, cm.c.origins.Explain(partition.Key{Topic: r.Topic, Partition: r.Partition}, at.Offset))
	return partition.Commit{At: at, Exact: true, TopicID: id}, nil
}

// logOldMark reports a mark that was ignored, because marking returns no error.
func (cm *committer) logOldMark(k partition.Key, offset int64) {
	err := k.RecreatedError()
	cm.mu.Lock()
	allowed := cm.oldMarks.Allow(err, time.Now())
	cm.mu.Unlock()
	if allowed {
		cm.c.report.log(kgo.LogLevelWarn, "ignoring a marked offset of a deleted topic", "topic", k.Topic, "partition", k.Partition, "offset", offset, "err", err)
	}
}
