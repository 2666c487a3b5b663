package progress

import (
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/topicname"
)

// Source describes the response from which a poll has returned records.
type Source struct {
	TopicID        TopicID
	LogStartOffset int64
}

// Log follows the records of one assignment of a partition. The zero value has inherited nothing.
type Log struct {
	source Source
	topic  string // of the latest record; its address changes with a truncation. It is empty before the first.
	next   int64  // follows the latest record, or is the committed offset before the first

	// own describes the records since the latest move, of which the last finished one precedes finishedEnd.
	own         []span
	topicID     TopicID
	finishedEnd int64

	// inherited is the previous owner's description of the offsets from next on. Its keys are in unfinished.
	inherited  Description
	unfinished map[Key]int64
}

// Inherit takes the group's commit. It does nothing after the first record.
func (l *Log) Inherit(metadata string, committed int64) {
	if l.topic != "" {
		return
	}
	d := Decode(metadata, committed)
	*l = Log{next: committed, inherited: Description{topicID: d.topicID, spans: d.spans}, unfinished: make(map[Key]int64, len(d.keys))}
	for _, k := range slices.Backward(d.keys) { // the lowest offset wins
		l.unfinished[k.Key] = k.Offset
	}
}

// From precedes the records of a poll.
func (l *Log) From(source Source) { l.source = source }

// Verdict says what the caller must do with a record.
type Verdict uint8

// The verdicts. After the last two, the caller must pass no earlier record to Finish, and must not call
// Describe until those are finished.
const (
	Handle Verdict = iota
	Skip           // an owner has finished it
	Left           // like Handle, for the first record of a key that the previous owner has left unfinished
	Moved          // like Handle, but the position has gone back or the log has changed
	// Unidentified is like Moved for a record without a topic ID or a leader epoch. It counts as an earlier one.
	Unidentified
)

// Add takes each polled record.
func (l *Log) Add(r *kgo.Record, key Key) Verdict {
	previous := l.next
	sameLog := l.topic == "" || topicname.Same(l.topic, r.Topic) && l.topicID == l.source.TopicID
	verdict := Handle
	switch {
	case r.LeaderEpoch < 0 || l.source.TopicID == TopicID{}:
		verdict = Unidentified
	case !sameLog || r.Offset < previous:
		verdict = Moved
	}
	if verdict != Handle {
		*l = Log{source: l.source}
	}
	l.topic = r.Topic
	l.topicID = l.source.TopicID
	l.next = r.Offset + 1
	if verdict == Unidentified {
		return verdict
	}
	// An offset reset may have skipped readable records since the previous one.
	afterReset := previous < r.Offset && previous < l.source.LogStartOffset
	if n := len(l.own); n > 0 && l.own[n-1].epoch == r.LeaderEpoch && !afterReset {
		l.own[n-1].end = l.next
	} else {
		l.own = append(l.own, span{r.Offset, l.next, r.LeaderEpoch})
	}
	if !l.inherits(r) {
		return verdict
	}
	switch first, listed := l.unfinished[key]; {
	case !listed || r.Offset < first:
		l.Finish(r.Offset)
		return Skip
	case r.Offset == first:
		return Left
	default:
		return Handle
	}
}

// inherits drops the inherited description at the first record that it does not know.
func (l *Log) inherits(r *kgo.Record) bool {
	spans := l.inherited.spans
	for len(spans) > 0 && spans[0].end <= r.Offset {
		spans = spans[1:]
	}
	if len(spans) == 0 || r.Offset < spans[0].start || r.LeaderEpoch != spans[0].epoch || l.topicID != l.inherited.topicID {
		l.inherited.spans = nil
		l.unfinished = nil
		return false
	}
	l.inherited.spans = spans
	return true
}

// Finish records that a record is finished.
func (l *Log) Finish(offset int64) { l.finishedEnd = max(l.finishedEnd, offset+1) }

// Next returns the offset after the latest record.
func (l *Log) Next() int64 { return l.next }

// Before returns a record whose mark commits the given offset, which is that of an unfinished record. It has
// that record's epoch, which also detects a truncation before it.
func (l *Log) Before(offset int64) *kgo.Record {
	i := slices.IndexFunc(l.own, func(s span) bool { return offset < s.end })
	return &kgo.Record{Topic: l.topic, Offset: offset - 1, LeaderEpoch: l.own[i].epoch}
}

// Describe takes the first unfinished record of each key, and keeps the slice. from is at most the lowest of
// those offsets and Next. The log forgets the records before it.
func (l *Log) Describe(from int64, keys []Unfinished) Description {
	for len(l.own) > 1 && l.own[0].end <= from {
		l.own = l.own[1:]
	}
	rest := clip(l.inherited.spans, l.next, math.MaxInt64)
	if len(rest) == 0 {
		keys = slices.DeleteFunc(keys, func(k Unfinished) bool { return k.Offset >= l.finishedEnd })
		return Description{l.topicID, clip(l.own, from, l.finishedEnd), keys}
	}
	polled := make(map[Key]bool, len(keys))
	for _, k := range keys {
		polled[k.Key] = true
	}
	for key, first := range l.unfinished {
		if !polled[key] {
			keys = append(keys, Unfinished{key, max(first, l.next)})
		}
	}
	spans := clip(l.own, from, l.next)
	if n := len(spans); n > 0 && spans[n-1].end == rest[0].start && spans[n-1].epoch == rest[0].epoch {
		rest[0].start = spans[n-1].start
		spans = spans[:n-1]
	}
	return Description{l.inherited.topicID, append(spans, rest...), keys}
}
