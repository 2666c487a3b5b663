package partition

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

func newAssignment(t *testing.T, cfg Config) *fixture {
	cfg.InGroup = true
	return newFixture(t, cfg, kgoopt.Offset{At: kgoopt.AwaitGroup})
}

// reassign closes the partition and returns its next assignment to the same member.
func (f *fixture) reassign(id topicid.ID, start int64) *fixture {
	f.p.Close()
	next := newAssignment(f.t, f.p.env.Config)
	next.p.env.Origins = f.p.env.Origins
	next.p.ObserveTopicID(id)
	next.p.Initialize(exactly(start), GroupCommit{At: at(start)}, false)
	return next
}

func (f *fixture) commit(s Selection) Commit {
	f.t.Helper()
	c, ok := f.p.SelectCommit(s)
	require.True(f.t, ok)
	f.p.RecordCommit(c, c.At, nil)
	return c
}

func TestInitialize(t *testing.T) {
	for name, test := range map[string]struct {
		start     kgoopt.Offset
		recreated bool
		state     cursor.State
		err       error
	}{
		"an offset":                {exactly(10), false, cursor.Fetching, nil},
		"a lookup":                 {kgoopt.Offset{At: kgoopt.AtEnd, NoReset: true}, false, cursor.AwaitReset, nil},
		"a missing commit":         {kgoopt.Offset{At: kgoopt.AtCommitted}, false, cursor.Stopped, ErrNoCommittedOffset},
		"a seek to come":           {kgoopt.Offset{At: kgoopt.AwaitSeek}, false, cursor.Stopped, nil},
		"a recreated topic":        {kgoopt.Offset{At: kgoopt.AtStart}, true, cursor.AwaitReset, nil},
		"one with NoResetOffset":   {kgoopt.Offset{At: kgoopt.AtEnd, NoReset: true}, true, cursor.Stopped, txncommit.ErrRecreated},
		"one with a stored offset": {kgoopt.Offset{At: 3, Epoch: -1, NoReset: true, Stored: true}, true, cursor.Fetching, nil},
	} {
		subtest(t, name, func(t *testing.T) {
			f := newAssignment(t, Config{})
			time.Sleep(time.Minute)
			require.True(t, f.p.Initialize(test.start, GroupCommit{At: at(7)}, test.recreated))
			require.False(t, f.p.Initialize(exactly(99), GroupCommit{}, false))
			h := f.p.Health()
			require.Equal(t, test.state, h.State)
			require.Equal(t, time.Now(), h.UpdatedAt)
			require.EqualValues(t, 7, h.Position.Committed)
			require.ErrorIs(t, h.Stop.Err, test.err)
			f.requireError(test.err)
			if test.state == cursor.AwaitReset {
				want := map[bool]*ResetEvent{true: {From: -1, To: 5}}[test.recreated]
				require.Equal(t, want, f.eventsOf(func() { f.list(5, 5, 5) }).Reset)
			}
		})
	}
}

func TestSeekBeforeTheGroupsOffsetOverridesIt(t *testing.T) {
	for name, initialize := range map[string]func(*State){
		"a commit":  func(p *State) { p.Initialize(exactly(10), GroupCommit{At: at(10)}, false) },
		"a failure": func(p *State) { p.StopUninitialized(ErrOmitted) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newAssignment(t, Config{})
			f.p.Seek(at(4))
			require.False(t, f.fetchable())
			initialize(f.p)
			require.EqualValues(t, 4, f.request().Offset)
			require.EqualValues(t, 4, f.selected(SelectReturned))
			require.False(t, f.p.Health().Stop.Active())
		})
	}
}

func TestStopUninitialized(t *testing.T) {
	for _, reason := range []error{nil, ErrOmitted} {
		f := newAssignment(t, Config{})
		require.True(t, f.eventsOf(func() { f.p.StopUninitialized(reason) }).Reroute)
		require.Equal(t, reason != nil, f.p.Health().Stop.Active())
		f.p.Seek(at(4))
		require.Zero(t, f.eventsOf(func() { f.p.StopUninitialized(reason) }))
		require.False(t, f.p.Health().Stop.Active())
		require.EqualValues(t, 4, f.request().Offset)
	}
}

func TestAdjustedStartMayCommitBelowTheGroup(t *testing.T) {
	f := newAssignment(t, Config{})
	f.p.Initialize(exactly(2), GroupCommit{At: at(10)}, false)
	f.fetch(data(2, 3))
	f.take(2)
	require.EqualValues(t, 4, f.selected(SelectReturned))
}

func TestRevokedPartitionIsNotFetched(t *testing.T) {
	for _, lost := range []bool{false, true} {
		f := newMember(t, Config{})
		f.fetch(data(10, 14))
		r := f.take(1)[0]
		f.p.Revoke(lost)
		s := f.p.Snapshot()
		require.Equal(t, []bool{true, lost, false}, []bool{s.Revoked, s.Lost, f.p.Pollable()})
		_, own := f.p.CommitForOwnRecord(r)
		require.Equal(t, !lost, own)
		require.Equal(t, lost, f.p.CheckCommit(f.p.CommitFor(at(11)), false) == RejectCommit)
		require.EqualValues(t, noCommit, f.selected(SelectTransaction))
		require.False(t, f.p.EndTransaction(false))
		f.p.Seek(at(3))
		require.False(t, f.fetchable())
		f.p.Close()
		f.p.Seek(at(5))
		require.EqualValues(t, 3, f.position())
	}
}

func TestAbortRewindsToTheLastCommit(t *testing.T) {
	for name, test := range map[string]struct {
		then      func(*fixture)
		validates bool
	}{
		"in the same log":       {func(*fixture) {}, false},
		"under a new leader":    {func(f *fixture) { f.p.SetLeader(2, 4) }, true},
		"during a reset":        {func(f *fixture) { f.fail(kerr.OffsetOutOfRange) }, true},
		"before a queued reset": {func(f *fixture) { f.fail(kerr.OffsetOutOfRange); f.list(0, 13, 13) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newMember(t, Config{})
			f.fetch(data(10, 14))
			f.take(2)
			f.commit(SelectTransaction)
			require.False(t, f.p.EndTransaction(false), "nothing was polled since")
			f.take(2)
			test.then(f)
			require.True(t, f.p.EndTransaction(false))
			require.EqualValues(t, 12, f.position())
			require.Equal(t, test.validates, f.lookups().Validation != nil)
		})
	}
}

func TestAbortDoesNotEndAStop(t *testing.T) {
	f := newMember(t, Config{FailOnAnomaly: true})
	f.fetch(data(10, 11), data(12, 12).Txn(7), batchtest.Abort(13, 7))
	f.take(2)
	f.p.EndTransaction(false)
	f.fetch(data(10, 11), data(12, 14))
	f.take(2)
	f.requireError(errAnomaly)
}

func TestDisownedRecordsCannotBeCommitted(t *testing.T) {
	f := newMember(t, Config{InSession: true})
	f.fetch(data(10, 14))
	returned := f.take(3)
	require.False(t, f.p.Disown(&kgo.Record{Topic: strings.Clone("t"), Offset: 11}))
	c, own := f.p.CommitForOwnRecord(returned[0])
	require.True(t, own)
	f.p.RecordCommit(c, c.At, nil)
	require.False(t, f.p.Disown(returned[0]), "it is committed")
	require.True(t, f.p.Disown(returned[1]))
	f.fetch(data(11, 14))
	again := f.take(2)
	_, own = f.p.CommitForOwnRecord(returned[2])
	require.False(t, own)
	_, own = f.p.CommitForOwnRecord(again[1])
	require.True(t, own)
}
