package rcconsumer_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// commitModel drives a group member with random actions and tracks which offsets
// it may commit.
type rules struct {
	t    *testing.T
	w    *world
	c    *rcconsumer.Consumer
	r    *rand.Rand
	mode string

	end     int64   // log end offset
	records []int64 // offsets of visible records, ascending

	start   int64 // start offset or latest seek target
	handed  int64 // offset after the last returned record, or start
	done    int64 // offset after the last processed record
	asked   bool  // whether the application committed since start was set
	rewound bool  // whether a seek followed the last change of committed
	held    int64 // the group's committed offset
	seen    []*kgo.Record
	log     []string
}

// commitLimit returns the first visible offset at or after from, or the log end
// offset. No commit may exceed it.
func (m *rules) bound(from int64) int64 {
	i, _ := slices.BinarySearch(m.records, from)
	if i < len(m.records) {
		return max(m.records[i], from)
	}
	return max(m.end, from)
}

// write appends a random batch and returns its description.
func (m *rules) write() string {
	n := 1 + m.r.IntN(4)
	kind := m.r.IntN(3)
	if kind < 2 {
		for i := range int64(n) {
			m.records = append(m.records, m.end+i)
		}
	}
	m.end += int64(n)
	switch kind {
	case 0:
		m.w.produce(topic, 0, values(n)...)
		return fmt.Sprintf("%d non-transactional", n)
	default:
		m.end++ // the marker
		m.w.begin(topic, 0, values(n)...)(kind == 1)
		return fmt.Sprintf("transaction of %d committed: %v", n, kind == 1)
	}
}

func (m *rules) poll() string {
	if m.mode == "auto" {
		m.done = max(m.done, m.handed)
	}
	time.Sleep(beat)
	rs := m.c.PollRecords(noWait, 1+m.r.IntN(5)).Records()
	for _, r := range rs {
		require.Equal(m.t, m.bound(m.handed), r.Offset, "%s", m.log)
		m.handed = r.Offset + 1
	}
	if m.mode == "greedy" {
		m.done = max(m.done, m.handed)
	}
	m.seen = append(m.seen, rs...)
	return fmt.Sprintf("polled %d", len(rs))
}

// pick returns a random record polled since the last seek, or nil.
func (m *rules) pick() *kgo.Record {
	if len(m.seen) == 0 {
		return nil
	}
	return m.seen[m.r.IntN(len(m.seen))]
}

func (m *rules) mark() string {
	r := m.pick()
	if r == nil {
		return ""
	}
	m.c.MarkCommitRecords(r)
	if m.mode == "marks" {
		m.done = max(m.done, r.Offset+1)
	}
	return fmt.Sprintf("marked %d", r.Offset)
}

func (m *rules) commitAll() string {
	m.done = max(m.done, m.handed)
	require.NoError(m.t, m.c.CommitUncommittedOffsets(m.t.Context()))
	m.asked = true
	return "committed everything"
}

func (m *rules) commitRecord() string {
	r := m.pick()
	if r == nil {
		return ""
	}
	m.done = max(m.done, r.Offset+1)
	require.NoError(m.t, m.c.CommitRecords(m.t.Context(), r))
	m.asked = true
	return fmt.Sprintf("committed record %d", r.Offset)
}

func (m *rules) seek() string {
	to := m.r.Int64N(m.end + 1)
	seek(m.c, to)
	m.start, m.handed, m.done, m.seen = to, to, to, nil
	m.rewound, m.asked = true, false
	return fmt.Sprintf("seek to %d", to)
}

func (m *rules) step() {
	what := ""
	switch m.r.IntN(11) {
	case 0, 1:
		what = m.write()
	case 2, 3, 4, 5:
		what = m.poll()
	case 6:
		what = m.mark()
	case 7:
		what = m.commitAll()
	case 8:
		what = m.commitRecord()
	case 9:
		if m.r.IntN(3) == 0 {
			what = m.seek()
		}
	case 10:
		time.Sleep(interval)
		what = "waited"
	}
	if what != "" {
		m.log = append(m.log, what)
	}
	m.check()
}

// check verifies the group's committed offset against the model.
func (m *rules) check() {
	now := m.w.committed(0)
	if now == m.held {
		return
	}
	m.log = append(m.log, fmt.Sprintf("committed offset is %d", now))
	require.LessOrEqual(m.t, now, m.bound(m.done), "committed an unprocessed record: %s", m.log)
	require.LessOrEqual(m.t, now, m.bound(m.handed), "committed a record that no poll returned: %s", m.log)
	if now < m.held {
		require.True(m.t, m.rewound, "committed offset decreased without a seek: %s", m.log)
	}
	if m.mode == "manual" && now > m.bound(m.start) {
		require.True(m.t, m.asked, "committed a record without a manual commit: %s", m.log)
	}
	require.Equal(m.t, now, position(m.c).Committed)
	m.held, m.rewound = now, false
}

// finish consumes and commits the whole log, and requires a lag of zero.
func (m *rules) finish() {
	for len(m.records) > 0 && m.handed <= m.records[len(m.records)-1] {
		m.poll()
	}
	m.poll()
	m.c.MarkCommitRecords(m.seen...)
	if m.mode == "manual" || m.mode == "marks" {
		m.commitAll()
	}
	m.w.abort("the last")
	m.end += 2
	time.Sleep(2*interval + beat)
	require.EqualValues(m.t, m.end, m.w.committed(0), "%s", m.log)
	require.True(m.t, position(m.c).CaughtUp())
}

func TestRandomCommitsMatchModel(t *testing.T) {
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {manually},
	}
	for mode, opts := range modes {
		for i := range 5 {
			t.Run(fmt.Sprint(mode, " ", i), func(t *testing.T) {
				inWorld(t, 1, 1, func(t *testing.T, w *world) {
					seed := rand.Uint64()
					t.Log("seed", seed)
					m := &rules{t: t, w: w, r: rand.New(rand.NewPCG(seed, 3)), mode: mode, held: -1}
					for range 5 {
						m.log = append(m.log, m.write())
					}
					m.c = w.member(opts...)
					for range 60 {
						m.step()
					}
					m.finish()
				})
			})
		}
	}
}
