package picture

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"example.com/readcommitted/internal/escape"
)

// Options configures [Render].
type Options struct {
	// Width is the output width in columns. The default is 80, and smaller values
	// than 40 are raised to 40.
	Width int
	// Color enables ANSI colours. The glyphs carry the same information without
	// them.
	Color bool
	// NoLegend omits the legend.
	NoLegend bool
}

const (
	minWidth = 40
	maxName  = 24 // longer row names are truncated
	gap      = 2  // columns between names and drawing
)

// Render writes the timeline as text: a title, an offset axis, one line per row,
// the marks and a legend. If the offsets do not fit, each column covers several
// offsets and the title states the scale.
func Render(w io.Writer, t Timeline, opts Options) error {
	p := newPage(t, opts)
	var b strings.Builder
	b.WriteString(p.title(t))
	p.line(&b, "", p.axis())
	used := make(map[byte]bool)
	for _, row := range t.Rows {
		cells := p.cells(row)
		for _, glyph := range cells {
			used[glyph] = true
		}
		p.line(&b, row.Name, p.paint(cells))
	}
	for _, line := range p.marks(t.Marks) {
		p.line(&b, "", line)
	}
	if !opts.NoLegend {
		p.legend(&b, used)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// page holds the geometry of one drawing.
type page struct {
	start, end int64 // offsets; start is a multiple of scale
	scale      int64 // offsets per column
	nameWidth  int   // columns for names
	cols       int   // columns for offsets, excluding the extra column for a mark at end
	width      int
	color      bool
}

func newPage(t Timeline, opts Options) page {
	p := page{width: opts.Width, color: opts.Color, start: t.StartOffset, end: t.EndOffset}
	if p.width == 0 {
		p.width = 80
	}
	p.width = max(p.width, minWidth)
	for _, row := range t.Rows {
		p.nameWidth = max(p.nameWidth, min(maxName, p.width/3, utf8.RuneCountInString(escape.Printable(row.Name))))
	}
	room := int64(p.width - p.nameWidth - gap - 1)
	p.scale = 1
	for i := 0; columns(p.start, p.end, p.scale) > room; i++ {
		p.scale = nextScale(p.scale, i)
	}
	p.cols = int(columns(p.start, p.end, p.scale))
	p.start -= p.start % p.scale
	return p
}

// columns returns the number of columns from start, rounded down to a multiple
// of scale, to end.
func columns(start, end, scale int64) int64 {
	if end <= start {
		return 0
	}
	return (end-1)/scale - start/scale + 1
}

// nextScale returns the next scale in the series 1, 2, 5, 10, 20, 50 and so on,
// which keeps axis labels round.
func nextScale(scale int64, step int) int64 {
	if step%3 == 1 {
		return scale / 2 * 5
	}
	return scale * 2
}

// column returns the column of an offset. Offsets before the page map to 0, and
// offsets at or past its end map to p.cols.
func (p page) column(offset int64) int {
	switch {
	case offset < p.start:
		return 0
	case offset >= p.end:
		return p.cols
	}
	return int((offset - p.start) / p.scale)
}

// offset returns the first offset of a column.
func (p page) offset(col int) int64 { return p.start + int64(col)*p.scale }

func (p page) title(t Timeline) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s/%d", escape.Printable(t.Topic), t.Partition)
	if t.EndOffset <= t.StartOffset {
		fmt.Fprintf(&b, "   empty at offset %d\n", t.StartOffset)
		return b.String()
	}
	fmt.Fprintf(&b, "   offsets %d to %d", t.StartOffset, t.EndOffset-1)
	if p.scale > 1 {
		fmt.Fprintf(&b, "   %d offsets per column", p.scale)
	}
	b.WriteByte('\n')
	return b.String()
}

// line writes the name, truncated or padded, followed by the drawing. It trims
// trailing spaces.
func (p page) line(b *strings.Builder, name, drawing string) {
	if drawing == "" && name == "" {
		return
	}
	name = escape.Printable(name)
	if runes := []rune(name); len(runes) > p.nameWidth {
		name = string(runes[:p.nameWidth-1]) + "~"
	}
	pad := p.nameWidth + gap - utf8.RuneCountInString(name)
	b.WriteString(strings.TrimRight(name+strings.Repeat(" ", pad)+drawing, " "))
	b.WriteByte('\n')
}

// axis labels every tenth column, or fewer if the numbers are long. Each label
// starts in the column of its offset.
func (p page) axis() string {
	if p.cols == 0 {
		return ""
	}
	step := int64(10)
	for step < int64(len(strconv.FormatInt(p.end, 10))+2) {
		step += 10
	}
	line := []byte(strings.Repeat(" ", p.width-p.nameWidth-gap))
	for col := range p.cols {
		label := strconv.FormatInt(p.offset(col), 10)
		if p.offset(col)/p.scale%step == 0 && col+len(label) <= len(line) {
			copy(line[col:], label)
		}
	}
	return strings.TrimRight(string(line), " ")
}
