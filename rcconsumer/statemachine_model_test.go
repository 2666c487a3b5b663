package rcconsumer_test

import (
	"fmt"
	"slices"
)

// smLocation is an offset in one incarnation of the topic. Every record's value
// is its location.
type smLocation struct {
	incarnation int
	offset      int64
}

const smLocationFormat = "v%d@%d"

func (l smLocation) String() string { return fmt.Sprintf(smLocationFormat, l.incarnation, l.offset) }

type smVisibility int

const (
	smVisible   smVisibility = iota
	smUndecided              // in an open transaction
	smInvisible              // aborted, or a marker
)

// smEntry is the model of one offset.
type smEntry struct {
	visibility smVisibility
	producer   int // set for undecided records

	delivered, acknowledged, skipped bool
}

// smLog is the model of one incarnation of a partition.
type smLog struct {
	start   int64
	entries []smEntry // by offset, including deleted ones
}

func (l *smLog) end() int64 { return int64(len(l.entries)) }

// first returns the lowest matching offset at or after from, or the log end.
// It ignores deleted and invisible entries.
func (l *smLog) first(from int64, match func(smEntry) bool) int64 {
	for o := max(from, l.start); o < l.end(); o++ {
		if e := l.entries[o]; e.visibility != smInvisible && match(e) {
			return o
		}
	}
	return l.end()
}

func (l *smLog) lso() int64 {
	return l.first(0, func(e smEntry) bool { return e.visibility == smUndecided })
}

// nextRecord is the first offset that a consumer at from must not pass.
func (l *smLog) nextRecord(from int64) int64 {
	return l.first(from, func(smEntry) bool { return true })
}

// commitLimit is the highest offset that the group may commit.
func (l *smLog) commitLimit() int64 {
	return l.first(0, func(e smEntry) bool { return !e.acknowledged && !e.skipped })
}

func (l *smLog) firstUndelivered() int64 {
	return l.first(0, func(e smEntry) bool { return !e.delivered && !e.skipped })
}

// acknowledge covers a record and, as in Kafka, all records before it.
func (l *smLog) acknowledge(offset int64) {
	for o := range offset + 1 {
		l.entries[o].acknowledged = true
	}
}

// skip records a seek. A backward seek skips nothing.
func (l *smLog) skip(from, to int64) {
	for o := from; o < to; o++ {
		l.entries[o].skipped = true
	}
}

// endTxn decides a producer's open records and, if it has some, adds the marker.
func (l *smLog) endTxn(producer int, outcome smVisibility) (wasOpen bool) {
	for o, e := range l.entries {
		if e.visibility == smUndecided && e.producer == producer {
			l.entries[o].visibility, wasOpen = outcome, true
		}
	}
	if wasOpen {
		l.entries = append(l.entries, smEntry{visibility: smInvisible})
	}
	return wasOpen
}

// smCursor lists where a member may continue in a partition, oldest first. It has
// several elements only while the application cannot know the order of two
// events: an assignment and a poll, or a seek and the detection of a new topic.
type smCursor []smLocation

// offsetIn is where reading continues in an incarnation: a newer one starts at 0.
func (l smLocation) offsetIn(incarnation int) int64 {
	if l.incarnation < incarnation {
		return 0
	}
	return l.offset
}

// advance moves past a delivered record and reports whether it was next in order.
func (c *smCursor) advance(log *smLog, record smLocation) bool {
	i := slices.IndexFunc(*c, func(l smLocation) bool {
		from := l.offsetIn(record.incarnation)
		return l.incarnation <= record.incarnation && from <= record.offset && record.offset <= log.nextRecord(from)
	})
	if i < 0 {
		return false
	}
	*c = (*c)[i:]
	(*c)[0] = smLocation{record.incarnation, record.offset + 1}
	return true
}
