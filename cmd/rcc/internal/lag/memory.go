package lag

import (
	"maps"
	"slices"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
)

// keptCollections is the number of collections for which unused state outlasts an outage.
const keptCollections = 20

// logKey identifies a partition of one incarnation of a topic.
type logKey struct {
	topic   string
	topicID [16]byte
	index   int32
}

// memory holds what earlier collections have learnt about the partitions that have rows.
type memory struct {
	collection int // the number of the current one, from 1
	logs       map[logKey]*logMemory
}

// logMemory is the memory of one partition.
type logMemory struct {
	createdIn, usedIn int // collections
	leaderEpoch       int32
	history           history
	times             timeIndex // is empty unless an offset from lowest on predates history
	// lowest is the lowest offset whose age a row of collection usedIn may need.
	lowest int64
	// tails holds the searches. They start over if leaderEpoch changes, because a new leader may
	// have truncated the log. They are sorted by key; a map would double the size of a single one.
	tails []*tail
	// firstOffsets has, for each group that was assigned the partition without a commit, the LSO at
	// that time. Whatever its reset policy, the group must read what follows.
	firstOffsets map[string]*firstOffset
	// ages has the groups that are more than minAgeGap behind.
	ages map[string]knownAge
}

type firstOffset struct {
	offset int64
	usedIn int
}

// begin starts a collection.
func (m *memory) begin() {
	m.collection++
	if m.logs == nil {
		m.logs = map[logKey]*logMemory{}
	}
}

// observe returns the memory of a partition, which has the partition's end offsets.
func (m *memory) observe(p *leader.Partition, now time.Time) *logMemory {
	key := logKey{p.Topic, p.TopicID, p.Index}
	log := m.logs[key]
	if log != nil && log.usedIn == m.collection {
		return log
	}
	if log == nil || p.LSO < log.lso() {
		log = &logMemory{createdIn: m.collection}
		m.logs[key] = log
	}
	if log.leaderEpoch != p.LeaderEpoch {
		log.leaderEpoch = p.LeaderEpoch
		for _, t := range log.tails {
			t.restart(p.LogStart)
		}
	}
	log.usedIn = m.collection
	log.lowest = p.LSO
	log.history.observe(p.LSO, p.HW, now)
	return log
}

func (log *logMemory) lso() int64 { return log.history.points[len(log.history.points)-1].lso }

// tailAt returns a search, ready for the collection.
func (log *logMemory) tailAt(key tailKey, p *leader.Partition) *tail {
	i, ok := slices.BinarySearchFunc(log.tails, key, func(t *tail, key tailKey) int { return t.compare(key) })
	if !ok {
		log.tails = slices.Insert(log.tails, i, &tail{tailKey: key, log: log, next: key.start})
	}
	t := log.tails[i]
	t.resume(p, log.usedIn)
	return t
}

// firstOffsetOf returns the offset from which a group without a commit must read at the latest.
// ok is false unless it has been seen with the partition assigned.
func (log *logMemory) firstOffsetOf(group string, assigned bool) (offset int64, ok bool) {
	first := log.firstOffsets[group]
	if first == nil && !assigned {
		return 0, false
	}
	if first == nil {
		first = &firstOffset{offset: log.lso()}
		if log.firstOffsets == nil {
			log.firstOffsets = map[string]*firstOffset{}
		}
		log.firstOffsets[group] = first
	}
	first.usedIn = log.usedIn
	return first.offset, true
}

func (log *logMemory) rememberAge(group string, age knownAge) {
	if !fallsShort(0, age.seconds) {
		delete(log.ages, group)
		return
	}
	if log.ages == nil {
		log.ages = map[string]knownAge{}
	}
	age.usedIn = log.usedIn
	log.ages[group] = age
}

// end forgets what the collection has not used. If it was incomplete, rows may only be missing,
// so that takes longer.
func (m *memory) end(complete bool) {
	oldest := m.collection
	if !complete {
		oldest -= keptCollections
	}
	for key, log := range m.logs {
		// A group without commits has no rows while its member restarts.
		maps.DeleteFunc(log.firstOffsets, func(_ string, first *firstOffset) bool { return first.usedIn < m.collection-keptCollections })
		if log.usedIn < oldest && len(log.firstOffsets) == 0 {
			delete(m.logs, key)
		}
		for _, first := range log.firstOffsets {
			log.lowest = min(log.lowest, first.offset)
		}
		log.tails = slices.DeleteFunc(log.tails, func(t *tail) bool {
			return t.usedIn < oldest || t.usedIn < log.usedIn && t.servedIn == 0 // a moving commit leaves one each time
		})
		for _, t := range log.tails {
			log.lowest = min(log.lowest, t.next)
		}
		maps.DeleteFunc(log.ages, func(_ string, age knownAge) bool { return age.usedIn < oldest })
		log.history.forgetBelow(log.lowest)
		if !log.history.predates(log.lowest, true) {
			log.times = timeIndex{}
		}
	}
}
