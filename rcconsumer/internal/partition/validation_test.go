package partition

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// Offsets 0 to 9 were fetched in leader epoch 3, and 0 to 4 returned. Then there is a new leader.
func TestTruncation(t *testing.T) {
	for name, test := range map[string]struct {
		results               []EpochEnd
		position, fetchOffset int64
		lost                  bool
	}{
		"none":                    {[]EpochEnd{{Epoch: 3, End: 10}}, 5, 10, false},
		"an old broker":           {[]EpochEnd{{Skipped: true}}, 5, 10, false},
		"a failed request":        {[]EpochEnd{{Err: kerr.NotLeaderForPartition}, {Epoch: 3, End: 12}}, 5, 10, false},
		"of buffered records":     {[]EpochEnd{{Epoch: 3, End: 7}, {Epoch: 3, End: 7}}, 5, 5, false},
		"of all buffered records": {[]EpochEnd{{Epoch: 3, End: 5}, {Epoch: 3, End: 5}}, 5, 5, false},
		"of returned records":     {[]EpochEnd{{Epoch: 3, End: 4}}, 4, 4, true},
		"of the whole epoch":      {[]EpochEnd{{Epoch: 2, End: 0}}, 0, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Config{}, exactly(0))
			f.fetch(data(0, 9))
			f.take(5)
			f.p.SetLeader(2, 4)
			for _, result := range test.results {
				require.False(t, f.p.FetchState().Missed, "no Fetch precedes the validation")
				f.validate(result)
			}
			require.Equal(t, test.fetchOffset, f.request().Offset)
			if test.lost {
				_, err := f.poll(1)
				require.ErrorAs(t, err, new(*kgo.ErrDataLoss))
			}
			require.Equal(t, test.position, f.position())
			require.Equal(t, test.fetchOffset > test.position, f.p.Pollable())
		})
	}
}

func TestUnknownEpochOfAReplacedLogStops(t *testing.T) {
	f := newFixture(t, Config{ResetPolicy: kgoopt.Offset{NoReset: true}}, exactly(0))
	f.fetch(data(0, 4).LeaderEpoch(9))
	f.take(5)
	f.p.SetLeader(2, 4)
	f.validate(EpochEnd{Epoch: -1, End: -1})
	f.list(0, 20, 20)
	_, err := f.poll(1)
	require.ErrorIs(t, err, errTruncated)
	require.EqualValues(t, 5, f.position())
}

func TestEpoch0IsValidated(t *testing.T) {
	for end, want := range map[int64]int64{5: 5, 3: 3} {
		f := newFixture(t, Config{}, kgoopt.Offset{At: 5})
		f.validate(EpochEnd{End: end})
		require.Equal(t, want, f.request().Offset)
	}
}

func TestOneValidationIsInFlightToALeader(t *testing.T) {
	f := caughtUp(t, Config{})
	f.p.SetLeader(2, 4)
	stale := f.lookups().Validation
	require.Nil(t, f.lookups().Validation)
	f.p.Seek(kgo.EpochOffset{Epoch: 2, Offset: 3})
	stale.Result = EpochEnd{Epoch: 3, End: 10}
	require.True(t, f.eventsOf(func() { f.p.ApplyValidation(stale) }).FetchNow)
	f.validate(EpochEnd{Err: kerr.NotLeaderForPartition})
	require.True(t, f.p.Health().Lookup.Active())
	f.validate(EpochEnd{Epoch: 2, End: 10})
	require.False(t, f.p.Health().Failing)
}

func TestTruncatedBufferValidatesThePosition(t *testing.T) {
	f := caughtUp(t, Config{})
	f.fetch(data(10, 14).LeaderEpoch(4))
	f.respond(records(15), func(pr *Response) { pr.Part.DivergingEpoch.Epoch = 3; pr.Part.DivergingEpoch.EndOffset = 12 })
	require.True(t, f.events[len(f.events)-1].LookupDue)
	require.EqualValues(t, 3, f.lookups().Validation.FetchEpoch)
}

// The partition has returned offsets 0 to 9.
func TestDivergingEpoch(t *testing.T) {
	for name, test := range map[string]struct {
		epoch int32
		end   int64
		reset *ResetEvent
	}{
		"below the fetch offset": {0, 0, &ResetEvent{From: 10}},
		"at it":                  {3, 10, nil},
		"without an epoch":       {-1, 0, nil},
		"without an offset":      {0, -1, nil},
	} {
		f := caughtUp(t, Config{})
		pr := records(12, data(10, 11))
		pr.Part.DivergingEpoch.Epoch = test.epoch
		pr.Part.DivergingEpoch.EndOffset = test.end
		ev := f.eventsOf(func() { f.respond(pr) })
		require.Equal(t, test.reset, ev.Reset, name)
		require.Equal(t, test.reset == nil, errors.Is(ev.Err, ErrDiverging), name)
		require.Zero(t, f.p.Buffered(), name)
	}
}

func TestUnknownEpoch(t *testing.T) {
	noReset := Config{ResetPolicy: kgoopt.Offset{NoReset: true}}
	for name, test := range map[string]struct {
		cfg                Config
		fetched, returned  int
		state              cursor.State
		fetchOffset, epoch int64
	}{
		"no record was read":    {Config{}, 0, 0, cursor.Fetching, 10, -1},
		"records are buffered":  {Config{}, 5, 2, cursor.Fetching, 12, 4},
		"all were returned":     {Config{}, 5, 5, cursor.AwaitReset, 15, 4},
		"and none may be reset": {noReset, 5, 5, cursor.Fetching, 15, 4},
	} {
		f := newFixture(t, test.cfg, kgoopt.Offset{At: 10, Epoch: 3})
		if test.fetched > 0 {
			f.validate(EpochEnd{Skipped: true})
			f.fetch(data(10, 14).LeaderEpoch(4))
			f.take(test.returned)
		}
		f.p.SetLeader(2, 4)
		f.validate(EpochEnd{Epoch: -1, End: 0})
		h := f.p.Health()
		require.Equal(t, test.state, h.State, name)
		require.Equal(t, []int64{test.fetchOffset, test.epoch}, []int64{h.Offset, int64(f.p.cursor.Epoch())}, name)
		require.Equal(t, test.state == cursor.Fetching && test.fetched == test.returned, f.fetchable(), name)
	}
}
