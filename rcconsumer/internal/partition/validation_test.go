package partition

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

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
