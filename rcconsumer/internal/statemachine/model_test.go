package statemachine

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// smLocation is an offset in one incarnation of the topic. Every record's value
// is its location.
type smLocation struct {
	incarnation int
	offset      int64
}

func (l smLocation) String() string { return fmt.Sprintf("v%d@%d", l.incarnation, l.offset) }

func smParseLocation(value string) (smLocation, error) {
	incarnation, offset, _ := strings.Cut(strings.TrimPrefix(value, "v"), "@")
	i, incarnationErr := strconv.Atoi(incarnation)
	o, offsetErr := strconv.ParseInt(offset, 10, 64)
	return smLocation{i, o}, errors.Join(incarnationErr, offsetErr)
}

type smVisibility int

const (
	smVisible   smVisibility = iota
	smUndecided              // in an open transaction
	smInvisible              // aborted, or a marker
)

// smEntry is the model of one offset.
type smEntry struct {
	visibility             smVisibility
	producer               int // set for undecided records
	undecodable, compacted bool
	repaired               bool      // it was undecodable
	stableAt               time.Time // when the LSO passed the offset; zero until then

	delivered, acknowledged, skipped bool
	// lookedPast is set if a start or a reset at the end may have skipped the record. Only a commit
	// that the application has requested, or an auto-commit of returned records, may pass it.
	lookedPast bool
}

// smLog is the model of one incarnation of a partition.
type smLog struct {
	start      int64
	entries    []smEntry // by offset, including deleted ones
	boundaries []int64   // offsets that lie in no batch and no transaction
	decided    int64     // no entry below it is undecided
}

func (l *smLog) end() int64 { return int64(len(l.entries)) }

// first returns the lowest matching offset at or after from, or the log end.
// It ignores deleted, compacted and invisible entries.
func (l *smLog) first(from int64, match func(smEntry) bool) int64 {
	for o := max(from, l.start); o < l.end(); o++ {
		if e := l.entries[o]; e.visibility != smInvisible && !e.compacted && match(e) {
			return o
		}
	}
	return l.end()
}

func (l *smLog) lso() int64 {
	return l.first(l.decided, func(e smEntry) bool { return e.visibility == smUndecided })
}

// nextRecord is the first offset that a consumer at from must not pass.
func (l *smLog) nextRecord(from int64) int64 {
	return l.first(from, func(smEntry) bool { return true })
}

// commitLimit is the highest offset that the group may commit.
func (l *smLog) commitLimit(commitsStart bool) int64 {
	return l.first(0, func(e smEntry) bool { return !e.acknowledged && !e.skipped && (!e.lookedPast || !commitsStart) })
}

func (l *smLog) firstUndelivered() int64 {
	return l.first(0, func(e smEntry) bool { return !e.delivered && !e.skipped && !e.lookedPast })
}

// acknowledge covers a record and, as in Kafka, all records before it.
func (l *smLog) acknowledge(offset int64) {
	for o := range offset + 1 {
		l.entries[o].acknowledged = true
	}
}

// acknowledgeReturned is like acknowledge, but does nothing if that would cover a
// record that no poll returned. The offset then belongs to a deleted topic, or was
// read from the new topic at the position in the old one.
func (l *smLog) acknowledgeReturned(offset int64) {
	if offset < l.firstUndelivered() {
		l.acknowledge(offset)
	}
}

// written must follow each write and each end of a transaction.
func (l *smLog) written() {
	lso := l.lso()
	l.decided = lso
	for o := lso - 1; o >= 0 && l.entries[o].stableAt.IsZero(); o-- {
		l.entries[o].stableAt = time.Now()
	}
	if lso == l.end() && !slices.Contains(l.boundaries, lso) {
		l.boundaries = append(l.boundaries, lso)
	}
}

// lsoAt returns the LSO at an earlier time.
func (l *smLog) lsoAt(at time.Time) int64 {
	lso := l.lso()
	for lso > 0 && l.entries[lso-1].stableAt.After(at) {
		lso--
	}
	return lso
}

// records counts the committed records that remain in a range.
func (l *smLog) records(from, to int64) (n int64) {
	to = min(to, l.lso())
	for o := l.nextRecord(from); o < to; o = l.nextRecord(o + 1) {
		n++
	}
	return n
}

// skip records a seek. A backward seek skips nothing.
func (l *smLog) skip(from, to int64) {
	for o := from; o < to; o++ {
		l.entries[o].skipped = true
	}
}

// lookPast records that a start or a reset may resolve to an offset.
func (l *smLog) lookPast(to int64) {
	for o := range to {
		l.entries[o].lookedPast = true
	}
}

// acceptLookups records that the application has asked to commit its position.
func (l *smLog) acceptLookups() {
	for o, e := range l.entries {
		l.entries[o].skipped = e.skipped || e.lookedPast
	}
}

// endTxn decides a producer's open records and, if it has some, adds the marker.
func (l *smLog) endTxn(producer int, outcome smVisibility) (wasOpen bool) {
	for o, e := range l.entries {
		if e.visibility == smUndecided && e.producer == producer {
			l.entries[o].visibility = outcome
			wasOpen = true
		}
	}
	if wasOpen {
		l.entries = append(l.entries, smEntry{visibility: smInvisible})
	}
	return wasOpen
}

// smStart is where a member may continue in a partition: at an offset, or at the
// end of the log, which the consumer looks up at a time unknown to the model.
type smStart struct {
	smLocation
	upTo      int64 // the highest offset that a lookup may have returned
	lookingUp bool  // upTo still follows the LSO
}

func smStartAt(incarnation int, offset int64) smStart {
	return smStart{smLocation: smLocation{incarnation, offset}}
}

func (s smStart) String() string {
	return fmt.Sprintf("%v-%d", s.smLocation, max(s.offset, s.upTo))
}

// smCursor lists where a member may continue in a partition, oldest first. It has
// several elements only while the application cannot know the order of two
// events: an assignment and a poll, or a seek or poll and the detection of a new
// topic.
type smCursor []smStart

// advance moves past a delivered record and reports whether it was next in order.
func (c *smCursor) advance(log *smLog, record smLocation) bool {
	i := slices.IndexFunc(*c, func(s smStart) bool {
		return s.incarnation == record.incarnation && s.offset <= record.offset && record.offset <= log.nextRecord(max(s.offset, s.upTo))
	})
	if i < 0 {
		return false
	}
	*c = (*c)[i:]
	(*c)[0] = smStartAt(record.incarnation, record.offset+1)
	return true
}
