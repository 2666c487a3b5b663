package consume

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

func TestOffsetRangeResolvesBounds(t *testing.T) {
	log := offsetRange{topic: "orders", logStart: 10, lastStable: 50, highWatermark: 80}
	const fromTime, untilTime = 33, 44
	for _, tt := range []struct {
		name        string
		from        cli.Bound
		until       cli.Bound
		uncommitted bool
		want        [2]int64
		note        bool
	}{
		{name: "all", from: cli.Bound{Kind: cli.FromStart}, until: cli.Bound{Kind: cli.Never}, want: [2]int64{10, noEnd}},
		{name: "stable", from: cli.Bound{Kind: cli.FromStart}, until: cli.Bound{Kind: cli.AtStable}, want: [2]int64{10, 50}},
		{name: "high watermark", from: cli.Bound{Kind: cli.FromStart}, until: cli.Bound{Kind: cli.AtHigh}, want: [2]int64{10, 80}},
		{name: "end is the last stable offset", from: cli.Bound{Kind: cli.FromEnd}, until: cli.Bound{Kind: cli.Never}, want: [2]int64{50, noEnd}},
		{name: "end is the high watermark", from: cli.Bound{Kind: cli.FromEnd}, until: cli.Bound{Kind: cli.Never}, uncommitted: true, want: [2]int64{80, noEnd}},
		{name: "relative to the LSO", from: cli.Bound{Kind: cli.BeforeEnd, N: 5}, until: cli.Bound{Kind: cli.AtStable}, want: [2]int64{45, 50}},
		{name: "relative start below the log start", from: cli.Bound{Kind: cli.BeforeEnd, N: math.MaxInt64}, until: cli.Bound{Kind: cli.AtStable}, want: [2]int64{10, 50}},
		{name: "times", from: cli.Bound{Kind: cli.AtTime}, until: cli.Bound{Kind: cli.AtTime}, want: [2]int64{fromTime, 50}},
		{name: "offsets", from: cli.Bound{Kind: cli.AtOffset, N: 20}, until: cli.Bound{Kind: cli.AtOffset, N: 30}, want: [2]int64{20, 30}},
		{name: "below the log start", from: cli.Bound{Kind: cli.AtOffset, N: 3}, until: cli.Bound{Kind: cli.Never}, want: [2]int64{10, noEnd}, note: true},
		{name: "beyond the end", from: cli.Bound{Kind: cli.AtOffset, N: 81}, until: cli.Bound{Kind: cli.Never}, want: [2]int64{80, noEnd}, note: true},
		{name: "between the LSO and the high watermark", from: cli.Bound{Kind: cli.AtOffset, N: 60}, until: cli.Bound{Kind: cli.Never}, want: [2]int64{60, noEnd}},
		{name: "end past the high watermark", from: cli.Bound{Kind: cli.FromStart}, until: cli.Bound{Kind: cli.AtOffset, N: 99}, want: [2]int64{10, 99}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := log
			w.resolve(readSpec{from: tt.from, until: tt.until, uncommitted: tt.uncommitted}, fromTime, untilTime)
			require.Equal(t, tt.want, [2]int64{w.from, w.until})
			require.Equal(t, tt.note, w.note != "")
		})
	}
}
