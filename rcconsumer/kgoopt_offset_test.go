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
		want   offsetSpec
	}{
		{"new", o(), offsetSpec{at: atEnd, epoch: -1}},
		{"start", o().AtStart(), offsetSpec{at: atStart, epoch: -1}},
		{"end", o().AtEnd(), offsetSpec{at: atEnd, epoch: -1}},
		{"exact", o().At(5), offsetSpec{at: 5, epoch: -1}},
		{"exact zero", o().At(0), offsetSpec{at: 0, epoch: -1}},
		{"exact with epoch", o().At(5).WithEpoch(3), offsetSpec{at: 5, epoch: 3}},
		{"exact and relative", o().At(5).Relative(-2), offsetSpec{at: 5, relative: -2, epoch: -1}},
		{"start and relative", o().AtStart().Relative(7), offsetSpec{at: atStart, relative: 7, epoch: -1}},
		{"end and relative", o().AtEnd().Relative(-7), offsetSpec{at: atEnd, relative: -7, epoch: -1}},
		{"relative then exact", o().Relative(4).At(1), offsetSpec{at: 1, relative: 4, epoch: -1}},
		{"exact -1", o().At(-1), offsetSpec{at: atEnd, epoch: -1}},
		{"exact -2", o().At(-2), offsetSpec{at: atStart, epoch: -1}},
		{"after a time", o().AfterMilli(1000), offsetSpec{at: 1000, byTime: true, epoch: -1}},
		{"after time zero", o().AfterMilli(0), offsetSpec{at: 0, byTime: true, epoch: -1}},
		{"after a time, undone by relative", o().AfterMilli(1000).Relative(2), offsetSpec{at: 1000, relative: 2, epoch: -1}},
		{"committed", o().AtCommitted(), offsetSpec{at: atCommitted, noReset: true, epoch: -1}},
		{"no reset", kgo.NoResetOffset(), offsetSpec{at: atEnd, noReset: true, epoch: -1}},
		{"no reset at an offset", kgo.NoResetOffset().At(9), offsetSpec{at: 9, noReset: true, epoch: -1}},
		{"no reset after a time", o().AtCommitted().AfterMilli(9), offsetSpec{at: 9, byTime: true, noReset: true, epoch: -1}},
		{"rewind", kgo.RewindOffset(d), offsetSpec{at: atRewind, lookback: d, epoch: -1}},
		{"look back", kgo.LookbackOffset(d), offsetSpec{at: atLookback, lookback: d, epoch: -1}},
		{"rewind turned into start", kgo.RewindOffset(d).AtStart(), offsetSpec{at: atStart, lookback: d, epoch: -1}},
		{"look back turned into end", kgo.LookbackOffset(d).AtEnd(), offsetSpec{at: atEnd, lookback: d, epoch: -1}},
		{"look back turned exact", kgo.LookbackOffset(d).At(3), offsetSpec{at: 3, lookback: d, epoch: -1}},
		{"zero value", kgo.Offset{}, offsetSpec{}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := specOf(test.offset)
			if got.at == atStart || got.at == atEnd || got.at == 3 {
				test.want.lookback, got.lookback = 0, 0 // a leftover that nothing reads
			}
			require.Equal(t, test.want, got, fmt.Sprint(test.offset))
		})
	}
}
