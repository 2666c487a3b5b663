package grouptest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// commitModel drives a group member with random actions and tracks which offsets
// it may commit.
type commitModel struct {
	*testseed.Case
	t    *testing.T
	env  *rctest.Env
	c    *rcconsumer.Consumer
	r    *rand.Rand
	mode string

	end     int64   // log end offset
	records []int64 // offsets of visible records, ascending

	start             int64 // start offset or latest seek target
	returned          int64 // offset after the last returned record, or start
	processed         int64 // offset after the last processed record
	committedManually bool  // whether the application committed since start was set
	seeked            bool  // whether a seek followed the last change of committed
	committed         int64 // the group's committed offset
	polled            []*kgo.Record
	trace             []string
}

// commitLimit returns the first visible offset at or after from, or the log end
// offset. No commit may exceed it.
func (m *commitModel) commitLimit(from int64) int64 {
	i, _ := slices.BinarySearch(m.records, from)
	if i < len(m.records) {
		return max(m.records[i], from)
	}
	return max(m.end, from)
}

// write appends a random batch and returns its description.
func (m *commitModel) write() string {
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
		m.env.Produce(rctest.Topic, 0, rctest.Values(n)...)
		return fmt.Sprintf("%d non-transactional", n)
	default:
		m.end++ // the marker
		m.env.BeginTxn(rctest.Topic, 0, rctest.Values(n)...)(kind == 1)
		return fmt.Sprintf("transaction of %d committed: %v", n, kind == 1)
	}
}

func (m *commitModel) poll() string {
	if m.mode == "auto" {
		m.processed = max(m.processed, m.returned)
	}
	time.Sleep(rctest.SettleTime)
	rs := m.c.PollRecords(rctest.NoWait, 1+m.r.IntN(5)).Records()
	for _, r := range rs {
		require.Equal(m.t, m.commitLimit(m.returned), r.Offset, "%s", m.trace)
		m.returned = r.Offset + 1
	}
	if m.mode == "greedy" {
		m.processed = max(m.processed, m.returned)
	}
	m.polled = append(m.polled, rs...)
	return fmt.Sprintf("polled %d", len(rs))
}

// pick returns a random record polled since the last seek, or nil.
func (m *commitModel) pick() *kgo.Record {
	if len(m.polled) == 0 {
		return nil
	}
	return m.polled[m.r.IntN(len(m.polled))]
}

func (m *commitModel) mark() string {
	r := m.pick()
	if r == nil {
		return ""
	}
	m.c.MarkCommitRecords(r)
	if m.mode == "marks" {
		m.processed = max(m.processed, r.Offset+1)
	}
	return fmt.Sprintf("marked %d", r.Offset)
}

func (m *commitModel) commitAll() string {
	m.processed = max(m.processed, m.returned)
	require.NoError(m.t, m.c.CommitUncommittedOffsets(m.t.Context()))
	m.committedManually = true
	return "committed everything"
}

func (m *commitModel) commitRecord() string {
	r := m.pick()
	if r == nil {
		return ""
	}
	m.processed = max(m.processed, r.Offset+1)
	require.NoError(m.t, m.c.CommitRecords(m.t.Context(), r))
	m.committedManually = true
	return fmt.Sprintf("committed record %d", r.Offset)
}

func (m *commitModel) seek() string {
	to := m.r.Int64N(m.end + 1)
	rctest.Seek(m.c, to)
	m.start = to
	m.returned = to
	m.processed = to
	m.polled = nil
	m.seeked = true
	m.committedManually = false
	return fmt.Sprintf("seek to %d", to)
}

func (m *commitModel) step() {
	desc := ""
	switch m.r.IntN(11) {
	case 0, 1:
		desc = m.write()
	case 2, 3, 4, 5:
		desc = m.poll()
	case 6:
		desc = m.mark()
	case 7:
		desc = m.commitAll()
	case 8:
		desc = m.commitRecord()
	case 9:
		if m.r.IntN(3) == 0 {
			desc = m.seek()
		}
	case 10:
		time.Sleep(rctest.CommitInterval)
		desc = "waited"
	}
	if desc != "" {
		m.trace = append(m.trace, desc)
	}
	m.check()
}

// check verifies the group's committed offset against the model.
func (m *commitModel) check() {
	committed := m.env.Committed(0)
	if !m.Applies("a commit", committed != m.committed) {
		return
	}
	m.trace = append(m.trace, fmt.Sprintf("committed offset is %d", committed))
	require.LessOrEqual(m.t, committed, m.commitLimit(m.processed), "committed an unprocessed record: %s", m.trace)
	require.LessOrEqual(m.t, committed, m.commitLimit(m.returned), "committed a record that no poll returned: %s", m.trace)
	if m.Applies("a lower commit", committed < m.committed) {
		require.True(m.t, m.seeked, "committed offset decreased without a seek: %s", m.trace)
	}
	if m.Applies("a manual commit", m.mode == "manual" && committed > m.commitLimit(m.start)) {
		require.True(m.t, m.committedManually, "committed a record without a manual commit: %s", m.trace)
	}
	require.Equal(m.t, committed, rctest.Position(m.c).Committed)
	m.committed = committed
	m.seeked = false
}

// finish consumes and commits the whole log, and requires a lag of zero.
func (m *commitModel) finish() {
	for len(m.records) > 0 && m.returned <= m.records[len(m.records)-1] {
		m.poll()
	}
	m.poll()
	m.c.MarkCommitRecords(m.polled...)
	if m.mode == "manual" || m.mode == "marks" {
		m.commitAll()
	}
	m.env.ProduceAborted("the last")
	m.end += 2
	time.Sleep(2*rctest.CommitInterval + rctest.SettleTime)
	require.EqualValues(m.t, m.end, m.env.Committed(0), "%s", m.trace)
	require.True(m.t, rctest.Position(m.c).CaughtUp())
}

func TestRandomCommitsMatchModel(t *testing.T) {
	t.Parallel()
	seeds := testseed.Series(t, 5)
	coverage := testseed.NewCoverage(t, map[string]int{"a commit": 50, "a manual commit": 10, "a lower commit": 5})
	modes := map[string][]kgo.Opt{
		"auto": nil, "greedy": {kgo.GreedyAutoCommit()}, "marks": {kgo.AutoCommitMarks()}, "manual": {rctest.ManualCommit},
	}
	for mode, opts := range modes {
		for i, seed := range seeds {
			t.Run(fmt.Sprint(mode, " ", i), func(t *testing.T) {
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					m := &commitModel{t: t, env: env, r: rand.New(rand.NewPCG(seed, testseed.Salt(mode))), mode: mode, committed: -1}
					m.Case = coverage.NewCase()
					for range 5 {
						m.trace = append(m.trace, m.write())
					}
					m.c = env.JoinedConsumer(opts...)
					m.check() // markers at the start are committed by now
					for range 60 {
						m.step()
					}
					m.finish()
				})
			})
		}
	}
}
