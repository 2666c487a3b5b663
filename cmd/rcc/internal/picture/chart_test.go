package picture

import (
	"encoding/xml"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFoldsManyTransactions(t *testing.T) {
	const transactions, producers, openAt = 100_000, 5000, 150_002
	f := NewFolder(Chart{EndOffset: 3 * transactions}, TextColumns(80), 3)
	for i := range int64(transactions) {
		outcome := Committed
		if i%100 == 0 {
			outcome = Aborted
		}
		f.Add(Span{3 * i, 3 * i}, i%producers, Open)
		f.End(i%producers, outcome, 3*i+1)
		if 3*i+2 == openAt {
			f.Add(Span{openAt, openAt}, producers, Open)
		}
	}
	f.End(producers, Open, -1)
	require.Len(t, f.byID, MaxRows+1)
	require.False(t, f.Pending())
	c := f.Chart()
	require.Len(t, c.Lanes, 4)
	require.Equal(t, Cell{Committed: 99_000, Aborted: 1000, Open: 1, Commits: 99_000, Aborts: 1000}, c.Total)
	require.Regexp(t, `(?s)\(all\) +~+\.~+\n.*producer 5000 +\.-+\n.*\(1.0%\).*open at offset 150002: producer 5000`, c.Text(80, false))
	svg := SVG([]*Chart{c})
	require.Contains(t, svg, `height="1" fill="url(#aborted)"`)
	require.Contains(t, svg, `width="12" height="20" fill="url(#open)"`)
	require.Less(t, len(svg), 30_000)
}

func TestCellShowsAbortedShare(t *testing.T) {
	var got []byte
	for _, n := range []int64{0, 1, 4, 5, 50, 99, 100} {
		got = append(got, (&Cell{Aborted: n, Committed: 100 - n}).glyph())
	}
	require.Equal(t, "=~~159x", string(got))
}

func TestChartFitsAndEscapes(t *testing.T) {
	name := strings.Repeat("<a>&\x1b\xff\n注\u202e", 20)
	for _, width := range []int{40, 80, 140} {
		for _, r := range [][2]int64{{0, 1}, {7, 1000}, {0, math.MaxInt64}, {math.MaxInt64 - 99, math.MaxInt64}} {
			f := NewFolder(Chart{Topic: name, StartOffset: r[0], EndOffset: r[1], Marks: []Mark{{"LSO", 3}, {"HW", r[1]}}}, TextColumns(width), 1)
			f.Add(Span{0, math.MaxInt64 - 1}, 1, Open)
			f.End(1, Open, -1)
			c := f.Chart()
			require.Equal(t, r[1]-r[0], c.Total.Open)
			c.Lanes[0].Name = name
			for line := range strings.SplitSeq(c.Text(width, false), "\n") {
				require.Regexp(t, `^[ -~]*$`, line)
				require.LessOrEqual(t, len(line), width, line)
			}
			svg := SVG([]*Chart{c})
			require.NoError(t, xml.Unmarshal([]byte(svg), new(struct{})))
			require.NotContains(t, svg, "<a>")
		}
	}
}
