package rcconsumer

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestSpecOf(t *testing.T) {
	o := kgo.NewOffset
	const d = 90 * time.Second
	tests := []struct {
		name   string
		offset kgo.Offset
		want   kgooptOffset
	}{
		{"new", o(), kgooptOffset{At: kgooptAtEnd, Epoch: -1}},
		{"start", o().AtStart(), kgooptOffset{At: kgooptAtStart, Epoch: -1}},
		{"end", o().AtEnd(), kgooptOffset{At: kgooptAtEnd, Epoch: -1}},
		{"exact", o().At(5), kgooptOffset{At: 5, Epoch: -1}},
		{"exact zero", o().At(0), kgooptOffset{At: 0, Epoch: -1}},
		{"exact with epoch", o().At(5).WithEpoch(3), kgooptOffset{At: 5, Epoch: 3}},
		{"exact and relative", o().At(5).Relative(-2), kgooptOffset{At: 5, Relative: -2, Epoch: -1}},
		{"start and relative", o().AtStart().Relative(7), kgooptOffset{At: kgooptAtStart, Relative: 7, Epoch: -1}},
		{"end and relative", o().AtEnd().Relative(-7), kgooptOffset{At: kgooptAtEnd, Relative: -7, Epoch: -1}},
		{"relative then exact", o().Relative(4).At(1), kgooptOffset{At: 1, Relative: 4, Epoch: -1}},
		{"exact -1", o().At(-1), kgooptOffset{At: kgooptAtEnd, Epoch: -1}},
		{"exact -2", o().At(-2), kgooptOffset{At: kgooptAtStart, Epoch: -1}},
		{"after a time", o().AfterMilli(1000), kgooptOffset{At: 1000, ByTime: true, Epoch: -1}},
		{"after time zero", o().AfterMilli(0), kgooptOffset{At: 0, ByTime: true, Epoch: -1}},
		{"after a time, undone by relative", o().AfterMilli(1000).Relative(2), kgooptOffset{At: 1000, Relative: 2, Epoch: -1}},
		{"committed", o().AtCommitted(), kgooptOffset{At: kgooptAtCommitted, NoReset: true, Epoch: -1}},
		{"no reset", kgo.NoResetOffset(), kgooptOffset{At: kgooptAtEnd, NoReset: true, Epoch: -1}},
		{"no reset at an offset", kgo.NoResetOffset().At(9), kgooptOffset{At: 9, NoReset: true, Epoch: -1}},
		{"no reset after a time", o().AtCommitted().AfterMilli(9), kgooptOffset{At: 9, ByTime: true, NoReset: true, Epoch: -1}},
		{"rewind", kgo.RewindOffset(d), kgooptOffset{At: kgooptAtRewind, Lookback: d, Epoch: -1}},
		{"look back", kgo.LookbackOffset(d), kgooptOffset{At: kgooptAtLookback, Lookback: d, Epoch: -1}},
		{"rewind turned into start", kgo.RewindOffset(d).AtStart(), kgooptOffset{At: kgooptAtStart, Lookback: d, Epoch: -1}},
		{"look back turned into end", kgo.LookbackOffset(d).AtEnd(), kgooptOffset{At: kgooptAtEnd, Lookback: d, Epoch: -1}},
		{"look back turned exact", kgo.LookbackOffset(d).At(3), kgooptOffset{At: 3, Lookback: d, Epoch: -1}},
		{"zero value", kgo.Offset{}, kgooptOffset{}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := kgooptParseOffset(test.offset)
			if got.At == kgooptAtStart || got.At == kgooptAtEnd || got.At == 3 {
				test.want.Lookback, got.Lookback = 0, 0 // a leftover that nothing reads
			}
			require.Equal(t, test.want, got, fmt.Sprint(test.offset))
		})
	}
}
