package main

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
)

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
