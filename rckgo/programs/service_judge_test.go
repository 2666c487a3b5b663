package programs

import (
	"fmt"
	"slices"
	"sort"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/kafkatest"
)

// ingested is a line that the service wrote.
type ingested struct {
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
type begun struct {
	partition int32
	offset    int64 // committed offset, or -2 for the log start offset
}

// expectedRecord is a record that a read_committed consumer must return.
type committed struct {
	offset     int64
	key, value string // value is a SHA-256 hash
}

// groupLog is the combined output of a group's processes.
type groupLog struct {
	begins  map[sessionKey]begun
	lines   map[sessionKey][]ingested
	count   int                      // total number of lines
	offsets map[int32]map[int64]bool // ingested offsets by partition
}

func newGroupLog() *groupLog {
	return &groupLog{begins: map[sessionKey]begun{}, lines: map[sessionKey][]ingested{}, offsets: map[int32]map[int64]bool{}}
}

// verification holds the record totals and the violations found by verify.
type judgement struct {
	records, repeats                             int
	strangers, altered, lost, misplaced, doubled int
	lines                                        []string
}

func (j *judgement) wrong(count *int, format string, args ...any) {
	*count++
	if len(j.lines) < kafkatest.MaxFindings {
		j.lines = append(j.lines, fmt.Sprintf(format, args...))
	}
}

// verify compares a group's output with the expected records. Record n of a
// session must be the nth visible record from the session's start offset, and
// the sessions together must cover every record. A record that appears in two
// sessions is a legitimate redelivery.
func judge(log *groupLog, wanted map[int32][]committed) *judgement {
	j := &judgement{}
	seen := map[int32][]int{}
	for p, records := range wanted {
		seen[p] = make([]int, len(records))
	}
	for key, lines := range log.lines {
		j.session(key, log.begins, lines, wanted, seen)
	}
	for p, counts := range seen {
		for i, n := range counts {
			if n == 0 {
				j.wrong(&j.lost, "lost: partition %d offset %d", p, wanted[p][i].offset)
			}
			j.repeats += max(0, n-1)
		}
	}
	return j
}

func (j *judgement) session(key sessionKey, begins map[sessionKey]begun, lines []ingested, wanted map[int32][]committed, seen map[int32][]int) {
	begin, found := begins[key]
	if !found {
		j.wrong(&j.misplaced, "misplaced: %v has %d lines but no start offset", key, len(lines))
	}
	records := wanted[begin.partition]
	first := place(records, begin.offset)
	taken := map[int64]bool{}
	for _, l := range lines {
		j.records++
		i := place(wanted[l.Partition], l.Offset)
		if i == len(wanted[l.Partition]) || wanted[l.Partition][i].offset != l.Offset {
			j.wrong(&j.strangers, "not committed: partition %d offset %d, ingested by %v", l.Partition, l.Offset, key)
			continue
		}
		if w := wanted[l.Partition][i]; w.key != string(l.Key) || w.value != string(l.Value) {
			j.wrong(&j.altered, "altered: partition %d offset %d, ingested by %v", l.Partition, l.Offset, key)
		}
		if found && (l.Partition != begin.partition || int64(i) != int64(first)+l.Seq-1) {
			j.wrong(&j.misplaced, "misplaced: partition %d offset %d is number %d of %v, which began at %+v", l.Partition, l.Offset, l.Seq, key, begin)
		}
		if taken[l.Offset] {
			j.wrong(&j.doubled, "duplicated: partition %d offset %d, by %v", l.Partition, l.Offset, key)
		}
		taken[l.Offset] = true
		seen[l.Partition][i]++
	}
}

// searchOffset returns the index of the first record at or after offset.
func place(records []committed, offset int64) int {
	return sort.Search(len(records), func(i int) bool { return records[i].offset >= offset })
}

func TestVerifyDetectsViolations(t *testing.T) {
	wanted := map[int32][]committed{0: {{0, "k", "v"}, {1, "k", "v"}, {4, "k", "v"}, {5, "k", "v"}}}
	key := func(session int64) sessionKey { return sessionKey{"a", session} }
	pick := func(log *groupLog, session, start int64, offsets ...int64) {
		log.begins[key(session)] = begun{0, start}
		for i, o := range offsets {
			log.lines[key(session)] = append(log.lines[key(session)],
				ingested{Offset: o, Session: session, Seq: int64(i) + 1, Key: []byte("k"), Value: []byte("v")})
		}
	}
	tests := []struct {
		name string
		fill func(*groupLog)
		want judgement
	}{
		{"all", func(l *groupLog) { pick(l, 1, 0, 0, 1, 4, 5) }, judgement{records: 4}},
		{"reordered across lanes", func(l *groupLog) {
			pick(l, 1, -2, 0, 1, 4, 5)
			slices.Reverse(l.lines[key(1)])
		}, judgement{records: 4}},
		{"killed before a lane had written", func(l *groupLog) {
			pick(l, 1, 0, 0, 1, 4)
			l.lines[key(1)] = slices.Delete(l.lines[key(1)], 1, 2)
			pick(l, 2, 1, 1, 4, 5)
		}, judgement{records: 5, repeats: 1}},
		{"aborted", func(l *groupLog) { pick(l, 1, 0, 0, 1, 4, 5, 2) }, judgement{records: 5, strangers: 1}},
		{"end missing", func(l *groupLog) { pick(l, 1, 0, 0, 1) }, judgement{records: 2, lost: 2}},
		{"hole", func(l *groupLog) { pick(l, 1, 0, 0, 4, 5); pick(l, 2, 1, 1) }, judgement{records: 4, misplaced: 2}},
		{"twice", func(l *groupLog) { pick(l, 1, 0, 0, 1, 4, 5, 5) }, judgement{records: 5, repeats: 1, misplaced: 1, doubled: 1}},
		{"commit skips a record", func(l *groupLog) { pick(l, 1, 0, 0); pick(l, 2, 4, 4, 5) }, judgement{records: 3, lost: 1}},
		{"record before the committed offset", func(l *groupLog) { pick(l, 1, 0, 0, 1); pick(l, 2, 4, 1, 4, 5) }, judgement{records: 5, repeats: 1, misplaced: 3}},
		{"altered value", func(l *groupLog) { pick(l, 1, 0, 0, 1, 4, 5); l.lines[key(1)][2].Value = []byte("w") }, judgement{records: 4, altered: 1}},
		{"no start", func(l *groupLog) { pick(l, 1, 0, 0, 1, 4, 5); delete(l.begins, key(1)) }, judgement{records: 4, misplaced: 1}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			log := newGroupLog()
			test.fill(log)
			got := judge(log, wanted)
			wrong := got.strangers + got.altered + got.lost + got.misplaced + got.doubled
			require.Len(t, got.lines, wrong)
			got.lines = nil
			require.Equal(t, &test.want, got)
		})
	}
}
