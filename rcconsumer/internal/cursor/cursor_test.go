package cursor

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/broker"
)

var start = time.Unix(1000, 0)

// compacted returns a cursor at offset 10 that knows the log to be empty up to 20.
func compacted(t *testing.T) *Cursor {
	t.Helper()
	c := new(New(nil))
	c.SeekTo(10, 3)
	require.Equal(t, CheckTail, c.OnEmpty(Empty{End: 20}, start))
	require.True(t, c.StartCheck())
	require.Equal(t, start, c.EmptySince())
	c.FinishCheck(c.EmptySince(), broker.TailLocal, start)
	require.Zero(t, c.EmptySince(), "Health would blame tiered storage")
	require.True(t, c.ProbeDue())
	require.Equal(t, None, c.OnEmpty(Empty{End: 20, Probe: true}, start))
	require.Equal(t, Compacted, c.OnEmpty(Empty{End: 25, Probe: true}, start))
	return c
}

func TestTransitions(t *testing.T) {
	type result struct {
		state                          State
		offset, compactedTo            int64
		stale, unvalidated, backingOff bool
	}
	for name, test := range map[string]struct {
		apply func(*Cursor)
		want  result
	}{
		"Advance":              {func(c *Cursor) { c.Advance(15, 3) }, result{Fetching, 15, 0, false, true, true}},
		"Invalidate":           {(*Cursor).Invalidate, result{Fetching, 10, 0, true, true, true}},
		"Rewind":               {func(c *Cursor) { c.Rewind(5, 2) }, result{Fetching, 5, 0, true, true, true}},
		"Rewind without epoch": {func(c *Cursor) { c.Rewind(5, -1) }, result{Fetching, 5, 0, true, false, true}},
		"Reset":                {func(c *Cursor) { c.Reset(5, 2) }, result{Fetching, 5, 0, true, false, false}},
		"SeekTo":               {func(c *Cursor) { c.SeekTo(30, 2) }, result{Fetching, 30, 0, true, false, false}},
		"ChangeBroker":         {(*Cursor).ChangeBroker, result{Fetching, 10, 20, true, true, false}},
		"AwaitReset":           {(*Cursor).AwaitReset, result{AwaitReset, 10, 20, true, true, false}},
		"Stop":                 {(*Cursor).Stop, result{Stopped, 10, 20, false, true, true}},
	} {
		t.Run(name, func(t *testing.T) {
			c := compacted(t)
			c.RequireValidation()
			gen := c.Gen()
			test.apply(c)
			require.Equal(t, test.want, result{c.State(), c.Offset(), c.CompactedTo(), c.Gen() != gen, c.Unvalidated(), c.BackoffUntil().After(start)})
		})
	}
}

func TestOnlyASeekEndsAStop(t *testing.T) {
	c := New(nil)
	c.SeekTo(10, -1)
	c.Stop()
	for _, step := range []struct {
		apply func()
		want  State
	}{
		{func() { c.Rewind(4, -1) }, Fetching},
		{func() { c.Advance(9, -1) }, Fetching},
		{func() { c.Advance(12, -1) }, Stopped},
		{func() { c.Rewind(10, -1) }, Stopped},
		{func() { c.AwaitReset(); c.Resume() }, Stopped},
		{func() { c.Reset(50, -1) }, Stopped},
		{func() { c.SeekTo(50, -1) }, Fetching},
		{func() { c.Advance(60, -1) }, Fetching},
	} {
		step.apply()
		require.Equal(t, step.want, c.State(), "at offset %d", c.Offset())
	}
}

func TestEmptyResponses(t *testing.T) {
	for name, test := range map[string]struct {
		empty           Empty
		effect          Effect
		probe, backsOff bool
	}{
		"at the end":          {Empty{End: 10}, None, false, false},
		"above the end":       {Empty{End: 5}, None, false, true},
		"redirected":          {Empty{End: 10, Redirected: true}, None, false, true},
		"unexplained":         {Empty{End: 20}, None, false, true},
		"in a full response":  {Empty{End: 20, Displaced: true, Full: true}, Unserved, false, false},
		"always after others": {Empty{End: 20, Displaced: true}, Unserved, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			c, later := New(nil), start.Add(maxDisplaced)
			c.SeekTo(10, -1)
			c.OnEmpty(test.empty, start)
			require.Equal(t, test.effect, c.OnEmpty(test.empty, later))
			require.Equal(t, test.probe, c.ProbeDue())
			require.Equal(t, test.backsOff, c.BackoffUntil().After(later))
			require.Equal(t, []int64{10, 0}, []int64{c.Offset(), c.CompactedTo()})
		})
	}
}

func TestUnexplainedEmptyProbeIsNotRepeated(t *testing.T) {
	c, later := New(nil), start.Add(maxDisplaced)
	c.SeekTo(10, -1)
	c.OnEmpty(Empty{End: 20, Displaced: true}, start)
	c.OnEmpty(Empty{End: 20, Displaced: true}, later)
	require.True(t, c.ProbeDue())
	c.OnEmpty(Empty{End: 20, Probe: true}, later)
	require.False(t, c.ProbeDue(), "tiered storage may be slow, and other partitions would wait")
}
