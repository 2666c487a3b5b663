package programs

import (
	"fmt"
	"slices"
	"sort"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// outputLine is a line that the service wrote.
type outputLine struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Session   int64     `json:"session"`
	Seq       int64     `json:"seq"`
	Key       []byte    `json:"key"`
	Value     []byte    `json:"value_sha256"`
	At        time.Time `json:"at"`
}

// sessionKey identifies one assignment of a partition to a process.
type sessionKey struct {
	instance string
	session  int64
}

// sessionStart is the position at which a session started.
type sessionStart struct {
	partition int32
	offset    int64 // committed offset, or -2 for the log start offset
}

// expectedRecord is a record that a read_committed consumer must return.
type expectedRecord struct {
	offset     int64
	key, value string // value is a SHA-256 hash
}

// groupLog is the combined output of a group's processes.
type groupLog struct {
	starts  map[sessionKey]sessionStart
	lines   map[sessionKey][]outputLine
	count   int                      // total number of lines
	offsets map[int32]map[int64]bool // ingested offsets by partition
}

func newGroupLog() *groupLog {
	return &groupLog{starts: map[sessionKey]sessionStart{}, lines: map[sessionKey][]outputLine{}, offsets: map[int32]map[int64]bool{}}
}

// verification holds the record totals and the violations found by verify.
type verification struct {
	records, redelivered                              int
	uncommitted, altered, lost, misplaced, duplicated int
	violations                                        []string
}

func (v *verification) addViolation(count *int, format string, args ...any) {
	*count++
	if len(v.violations) < kafkatest.MaxFindings {
		v.violations = append(v.violations, fmt.Sprintf(format, args...))
	}
}

// verify compares a group's output with the expected records. Record n of a
// session must be the nth visible record from the session's start offset, and
// the sessions together must cover every record. A record that appears in two
// sessions is a legitimate redelivery.
func verify(log *groupLog, expected map[int32][]expectedRecord) *verification {
	v := &verification{}
	seen := map[int32][]int{}
	for p, records := range expected {
		seen[p] = make([]int, len(records))
	}
	for key, lines := range log.lines {
		v.checkSession(key, log.starts, lines, expected, seen)
	}
	for p, counts := range seen {
		for i, n := range counts {
			if n == 0 {
				v.addViolation(&v.lost, "lost: partition %d offset %d", p, expected[p][i].offset)
			}
			v.redelivered += max(0, n-1)
		}
	}
	return v
}

func (v *verification) checkSession(key sessionKey, starts map[sessionKey]sessionStart, lines []outputLine, expected map[int32][]expectedRecord, seen map[int32][]int) {
	begin, found := starts[key]
	if !found {
		v.addViolation(&v.misplaced, "misplaced: %v has %d lines but no start offset", key, len(lines))
	}
	records := expected[begin.partition]
	first := searchOffset(records, begin.offset)
	taken := map[int64]bool{}
	for _, l := range lines {
		v.records++
		i := searchOffset(expected[l.Partition], l.Offset)
		if i == len(expected[l.Partition]) || expected[l.Partition][i].offset != l.Offset {
			v.addViolation(&v.uncommitted, "not committed: partition %d offset %d, ingested by %v", l.Partition, l.Offset, key)
			continue
		}
		if w := expected[l.Partition][i]; w.key != string(l.Key) || w.value != string(l.Value) {
			v.addViolation(&v.altered, "altered: partition %d offset %d, ingested by %v", l.Partition, l.Offset, key)
		}
		if found && (l.Partition != begin.partition || int64(i) != int64(first)+l.Seq-1) {
			v.addViolation(&v.misplaced, "misplaced: partition %d offset %d is number %d of %v, which began at %+v", l.Partition, l.Offset, l.Seq, key, begin)
		}
		if taken[l.Offset] {
			v.addViolation(&v.duplicated, "duplicated: partition %d offset %d, by %v", l.Partition, l.Offset, key)
		}
		taken[l.Offset] = true
		seen[l.Partition][i]++
	}
}

// searchOffset returns the index of the first record at or after offset.
func searchOffset(records []expectedRecord, offset int64) int {
	return sort.Search(len(records), func(i int) bool { return records[i].offset >= offset })
}

func TestVerifyDetectsViolations(t *testing.T) {
	expected := map[int32][]expectedRecord{0: {{0, "k", "v"}, {1, "k", "v"}, {4, "k", "v"}, {5, "k", "v"}}}
	key := func(session int64) sessionKey { return sessionKey{"a", session} }
	addSession := func(log *groupLog, session, start int64, offsets ...int64) {
		log.starts[key(session)] = sessionStart{0, start}
		for i, o := range offsets {
			log.lines[key(session)] = append(log.lines[key(session)],
				outputLine{Offset: o, Session: session, Seq: int64(i) + 1, Key: []byte("k"), Value: []byte("v")})
		}
	}
	tests := []struct {
		name string
		fill func(*groupLog)
		want verification
	}{
		{"all", func(l *groupLog) { addSession(l, 1, 0, 0, 1, 4, 5) }, verification{records: 4}},
		{"reordered across lanes", func(l *groupLog) {
			addSession(l, 1, -2, 0, 1, 4, 5)
			slices.Reverse(l.lines[key(1)])
		}, verification{records: 4}},
		{"killed before a lane had written", func(l *groupLog) {
			addSession(l, 1, 0, 0, 1, 4)
			l.lines[key(1)] = slices.Delete(l.lines[key(1)], 1, 2)
			addSession(l, 2, 1, 1, 4, 5)
		}, verification{records: 5, redelivered: 1}},
		{"aborted", func(l *groupLog) { addSession(l, 1, 0, 0, 1, 4, 5, 2) }, verification{records: 5, uncommitted: 1}},
		{"end missing", func(l *groupLog) { addSession(l, 1, 0, 0, 1) }, verification{records: 2, lost: 2}},
		{"hole", func(l *groupLog) { addSession(l, 1, 0, 0, 4, 5); addSession(l, 2, 1, 1) }, verification{records: 4, misplaced: 2}},
		{"twice", func(l *groupLog) { addSession(l, 1, 0, 0, 1, 4, 5, 5) }, verification{records: 5, redelivered: 1, misplaced: 1, duplicated: 1}},
		{"commit skips a record", func(l *groupLog) { addSession(l, 1, 0, 0); addSession(l, 2, 4, 4, 5) }, verification{records: 3, lost: 1}},
		{"record before the committed offset", func(l *groupLog) { addSession(l, 1, 0, 0, 1); addSession(l, 2, 4, 1, 4, 5) }, verification{records: 5, redelivered: 1, misplaced: 3}},
		{"altered value", func(l *groupLog) { addSession(l, 1, 0, 0, 1, 4, 5); l.lines[key(1)][2].Value = []byte("w") }, verification{records: 4, altered: 1}},
		{"no start", func(l *groupLog) { addSession(l, 1, 0, 0, 1, 4, 5); delete(l.starts, key(1)) }, verification{records: 4, misplaced: 1}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			log := newGroupLog()
			test.fill(log)
			got := verify(log, expected)
			wrong := got.uncommitted + got.altered + got.lost + got.misplaced + got.duplicated
			require.Len(t, got.violations, wrong)
			got.violations = nil
			require.Equal(t, &test.want, got)
		})
	}
}
