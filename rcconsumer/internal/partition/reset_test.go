package partition

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

func TestStartOffset(t *testing.T) {
	for name, test := range map[string]struct {
		start kgoopt.Offset
		want  int64
	}{
		"the start":         {kgoopt.Offset{At: kgoopt.AtStart}, 10},
		"after the start":   {kgoopt.Offset{At: kgoopt.AtStart, Relative: 3}, 13},
		"the end":           {kgoopt.Offset{At: kgoopt.AtEnd}, 20},
		"before the end":    {kgoopt.Offset{At: kgoopt.AtEnd, Relative: -3}, 17},
		"far before it":     {kgoopt.Offset{At: kgoopt.AtEnd, Relative: -30}, 10},
		"beyond the end":    {kgoopt.Offset{At: kgoopt.AtEnd, Relative: 3}, 20},
		"after a timestamp": {kgoopt.Offset{At: 1000, ByTime: true}, 11},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, test.start)
			require.EqualValues(t, -1, f.position())
			f.list(10, 20, 25)
			require.Equal(t, test.want, f.position())
			require.Equal(t, test.want, f.request().Offset)
		})
	}
}

func TestOffsetOutOfRange(t *testing.T) {
	start, end, none := kgoopt.Offset{At: kgoopt.AtStart}, kgoopt.Offset{At: kgoopt.AtEnd}, kgoopt.Offset{NoReset: true}
	for name, test := range map[string]struct {
		policy   kgoopt.Offset
		consumed bool     // offset 50 follows a returned record
		log      [3]int64 // start, LSO and high watermark
		want     int64
		err      string
	}{
		"in range after all":           {end, true, [3]int64{0, 40, 60}, 50, ""},
		"an old start offset":          {start, false, [3]int64{70, 80, 90}, 70, ""},
		"one with a reset to the end":  {end, false, [3]int64{70, 80, 90}, 80, ""},
		"deleted before they are read": {end, true, [3]int64{70, 80, 90}, 70, ""},
		"a shorter log":                {start, true, [3]int64{5, 20, 30}, 5, "lost records"},
		"one with a rewind":            {kgoopt.Offset{At: kgoopt.AtRewind}, true, [3]int64{5, 20, 30}, 6, "lost records"},
		"no reset":                     {none, true, [3]int64{70, 80, 90}, 50, errOutOfRange.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{ResetPolicy: test.policy}, exactly(49))
			if test.consumed {
				f.fetch(data(49, 49))
				f.take(1)
			} else {
				f.p.Seek(at(50))
			}
			f.fail(kerr.OffsetOutOfRange)
			require.False(t, f.p.Snapshot().Position.CaughtUp())
			f.list(test.log[0], test.log[1], test.log[2])
			if _, err := f.poll(1); test.err == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, test.err)
			}
			require.Equal(t, test.want, f.position())
		})
	}
}

func TestResetFollowsTheBufferedRecords(t *testing.T) {
	f := newFixture(t, Config{}, exactly(0))
	f.fetch(data(0, 1))
	f.fail(kerr.OffsetOutOfRange)
	f.list(70, 80, 80)
	require.EqualValues(t, 70, f.request().Offset)
	f.take(1)
	require.EqualValues(t, 1, f.position())
	f.take(1)
	require.EqualValues(t, 70, f.position())
}

func TestOneLookupIsInFlightToALeader(t *testing.T) {
	f := newFixture(t, Config{}, kgoopt.Offset{At: kgoopt.AtEnd})
	stale := f.lookups().Reset
	require.Nil(t, f.lookups().Reset)
	f.p.SetLeader(2, 4)
	stale.SetResult(QueryEnd, ListedOffset{Offset: 99})
	f.p.ApplyReset(stale)
	require.EqualValues(t, -1, f.position())
	f.list(0, 20, 20)
	require.EqualValues(t, 20, f.position())
}
