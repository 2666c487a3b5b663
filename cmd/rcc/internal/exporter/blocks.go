package exporter

import (
	"context"
	"maps"
	"slices"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/txns"
)

// partitionState is a partition's held-back offsets and their cause.
type partitionState struct {
	*leader.Partition
	age     time.Duration // of the block; negative if unknown
	blocker *txns.Finding // nil if there is none, or it has ended
}

// block identifies an LSO that stands below the high watermark.
type block struct {
	txns.TopicPartition
	topicID [16]byte
	lso     int64
}

func blockOf(p *leader.Partition) block {
	return block{txns.TopicPartition{Topic: p.Topic, Partition: p.Index}, p.TopicID, p.LSO}
}

// blockTracker finds the transactions that hold back partitions.
type blockTracker struct {
	inspector txns.Inspector
	firstSeen map[block]time.Time
}

// update returns the state of all partitions, ordered by topic and partition. incomplete means
// that topics may be missing because requests failed.
func (b *blockTracker) update(ctx context.Context, topics leader.Topics, incomplete bool) (states []partitionState, err error) {
	now := time.Now()
	firstSeen := map[block]time.Time{}
	for bl, since := range b.firstSeen {
		if p := topics[bl.Topic].Partition(bl.Partition); incomplete && (p == nil || p.Err != nil) { // an outage must not restart the age
			firstSeen[bl] = since
		}
	}
	var scope []txns.TopicPartition
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		for _, p := range topics[name].Partitions {
			states = append(states, partitionState{Partition: p})
			if p.Err == nil && p.HW > p.LSO {
				scope = append(scope, blockOf(p).TopicPartition)
			}
		}
	}
	found := map[txns.TopicPartition]*txns.Finding{}
	if len(scope) > 0 {
		var findings []txns.Finding
		findings, err = b.inspector.Blocked(ctx, scope)
		for i := range findings {
			found[findings[i].TopicPartition] = &findings[i]
		}
	}
	for i := range states {
		s := &states[i]
		if s.Err != nil || s.HW == s.LSO {
			continue
		}
		bl := blockOf(s.Partition)
		if f := found[bl.TopicPartition]; f != nil && f.LastStableOffset <= s.LSO { // otherwise it is a later transaction
			s.blocker = f
		} else if f == nil && err != nil {
			s.blocker = &txns.Finding{ProducerID: -1, Verdict: txns.Unknown}
		}
		since, seen := b.firstSeen[bl]
		if !seen {
			since = now
		}
		firstSeen[bl] = since
		s.age = blockAge(s.blocker, now.Sub(since))
	}
	b.firstSeen = firstSeen
	return states, err
}

// blockAge returns a lower bound of a block's age, or -1 if there is none. Without a verdict, a
// finding's age comes from a record's timestamp, which the producer may have set to anything.
func blockAge(blocker *txns.Finding, observed time.Duration) time.Duration {
	switch {
	case blocker == nil:
		return observed
	case blocker.Verdict != txns.Unknown && blocker.Age >= 0:
		return max(observed, blocker.Age)
	case observed > 0:
		return observed
	default:
		return -1
	}
}
