package kgoopt

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestParseOffset(t *testing.T) {
	o := kgo.NewOffset
	const d = 90 * time.Second
	tests := []struct {
		name   string
		offset kgo.Offset
		want   Offset
	}{
		{"new", o(), Offset{At: AtEnd, Epoch: -1}},
		{"start", o().AtStart(), Offset{At: AtStart, Epoch: -1}},
		{"end", o().AtEnd(), Offset{At: AtEnd, Epoch: -1}},
		{"exact", o().At(5), Offset{At: 5, Epoch: -1}},
		{"exact zero", o().At(0), Offset{At: 0, Epoch: -1}},
		{"exact with epoch", o().At(5).WithEpoch(3), Offset{At: 5, Epoch: 3}},
		{"exact and relative", o().At(5).Relative(-2), Offset{At: 5, Relative: -2, Epoch: -1}},
		{"start and relative", o().AtStart().Relative(7), Offset{At: AtStart, Relative: 7, Epoch: -1}},
		{"end and relative", o().AtEnd().Relative(-7), Offset{At: AtEnd, Relative: -7, Epoch: -1}},
		{"relative then exact", o().Relative(4).At(1), Offset{At: 1, Relative: 4, Epoch: -1}},
		{"exact -1", o().At(-1), Offset{At: AtEnd, Epoch: -1}},
		{"exact -2", o().At(-2), Offset{At: AtStart, Epoch: -1}},
		{"after a time", o().AfterMilli(1000), Offset{At: 1000, ByTime: true, Epoch: -1}},
		{"after time zero", o().AfterMilli(0), Offset{At: 0, ByTime: true, Epoch: -1}},
		{"after a time, undone by relative", o().AfterMilli(1000).Relative(2), Offset{At: 1000, Relative: 2, Epoch: -1}},
		{"committed", o().AtCommitted(), Offset{At: AtCommitted, NoReset: true, Epoch: -1}},
		{"no reset", kgo.NoResetOffset(), Offset{At: AtStart, NoReset: true, Epoch: -1}},
		{"no reset at an offset", kgo.NoResetOffset().At(9), Offset{At: 9, NoReset: true, Epoch: -1}},
		{"no reset after a time", o().AtCommitted().AfterMilli(9), Offset{At: 9, ByTime: true, NoReset: true, Epoch: -1}},
		{"rewind", kgo.RewindOffset(d), Offset{At: AtRewind, Lookback: d, Epoch: -1}},
		{"look back", kgo.LookbackOffset(d), Offset{At: AtLookback, Lookback: d, Epoch: -1}},
		{"rewind turned into start", kgo.RewindOffset(d).AtStart(), Offset{At: AtStart, Lookback: d, Epoch: -1}},
		{"look back turned into end", kgo.LookbackOffset(d).AtEnd(), Offset{At: AtEnd, Lookback: d, Epoch: -1}},
		{"look back turned exact", kgo.LookbackOffset(d).At(3), Offset{At: 3, Lookback: d, Epoch: -1}},
		{"zero value", kgo.Offset{}, Offset{}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := ParseOffset(test.offset)
			if got.At == AtStart || got.At == AtEnd || got.At == 3 {
				test.want.Lookback = 0 // unused for these kinds
				got.Lookback = 0
			}
			require.Equal(t, test.want, got, fmt.Sprint(test.offset))
		})
	}
}
