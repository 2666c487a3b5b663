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
func (s startOffsets) restore(w *window, id kadm.TopicID) error {
	first, ok := s[w.topic]
	if !ok {
		first = topicStart{id: id, offsets: make(map[int32]int64)}
		s[w.topic] = first
	}
	recreated := first.id != id && first.id != kadm.TopicID{} && id != kadm.TopicID{}
	from, assignedBefore := first.offsets[w.partition]
	switch {
	case recreated && w.until != noEnd:
		return fmt.Errorf("topic %s was deleted and recreated before the read reached its end", w.topic)
	case recreated && !w.hasCommit:
		w.from = w.logStart
		w.note = fmt.Sprintf("%s: the topic was recreated, reading from %d", w.name(), w.from)
	case !assignedBefore:
		first.offsets[w.partition] = w.from
	case !w.hasCommit:
		w.from, w.note = from, ""
		w.clampStart()
	}
	return nil
}
