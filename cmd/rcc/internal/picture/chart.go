package picture

import (
	"fmt"
	"strconv"
	"strings"

	"example.com/readcommitted/internal/escape"
)

// Chart is a timeline that is folded to a fixed number of rows and columns.
type Chart struct {
	Topic       string `json:"topic"`
	Partition   int32  `json:"partition"`
	StartOffset int64  `json:"start_offset"`
	EndOffset   int64  `json:"end_offset"` // exclusive
	// Scale is the number of offsets in a cell. Cells start at its multiples.
	Scale int64   `json:"offsets_per_cell"`
	Marks []Mark  `json:"marks"`
	Total Cell    `json:"total"`
	Lanes []*Lane `json:"rows"`
}

// Lane is a row of a [Chart].
type Lane struct {
	Name string `json:"name"`
	// ProducerID is -1 for non-transactional records, and -2 for all producers
	// without a row of their own.
	ProducerID int64 `json:"producer_id"`
	// OpenOffset is the first offset in the chart of an open transaction, or -1.
	OpenOffset int64  `json:"open_offset"`
	Cells      []Cell `json:"cells"`
}

const otherRow = -2

// Cell counts the records of a lane in one column.
type Cell struct {
	Plain     int64 `json:"non_transactional,omitzero"`
	Committed int64 `json:"committed,omitzero"`
	Aborted   int64 `json:"aborted,omitzero"`
	Open      int64 `json:"open,omitzero"`
	Unknown   int64 `json:"unknown,omitzero"`
	Commits   int64 `json:"commit_markers,omitzero"`
	Aborts    int64 `json:"abort_markers,omitzero"`
	Control   int64 `json:"other_control,omitzero"`

	spanned bool // a transaction extends over the cell
}

var dataStates = []State{Plain, Committed, Aborted, Open, Unknown}

func (c *Cell) count(s State) *int64 {
	switch s {
	case Plain:
		return &c.Plain
	case Committed:
		return &c.Committed
	case Aborted:
		return &c.Aborted
	case Open:
		return &c.Open
	case Other:
		return &c.Control
	default:
		return &c.Unknown
	}
}

func (c *Cell) add(o Cell) {
	for _, s := range dataStates {
		*c.count(s) += *o.count(s)
	}
	c.Commits += o.Commits
	c.Aborts += o.Aborts
	c.Control += o.Control
}

func (c *Cell) records() int64 { return c.Plain + c.Committed + c.Aborted + c.Open + c.Unknown }

func (c *Cell) share(n int64) float64 { return float64(n) / float64(c.records()) }

// glyph shows aborted records by their share, but a single undecided record takes
// the whole cell.
func (c *Cell) glyph() byte {
	switch {
	case c.Open > 0:
		return glyphOpen
	case c.Unknown > 0:
		return glyphUnknown
	case c.Aborted > 0 && c.Aborted == c.records():
		return glyphAborted
	case c.Aborted > 0:
		return "~1234567899"[int(10*c.share(c.Aborted)+0.5)]
	case c.Plain > c.Committed:
		return glyphPlain
	case c.Committed > 0:
		return glyphCommitted
	case c.Aborts > c.Commits:
		return glyphAbort
	case c.Commits > 0:
		return glyphCommit
	case c.Control > 0:
		return glyphOther
	case c.spanned:
		return glyphGap
	}
	return glyphNone
}

func (c *Cell) summary() string {
	var parts []string
	for _, s := range dataStates {
		if n := *c.count(s); n > 0 {
			part := fmt.Sprintf("%d %s", n, s)
			if percent := 100 * c.share(n); s == Aborted && percent >= 0.1 && percent <= 99.9 {
				part += fmt.Sprintf(" (%.1f%%)", percent)
			}
			parts = append(parts, part)
		}
	}
	if len(parts) == 0 {
		return "no records"
	}
	return "records: " + strings.Join(parts, ", ")
}

func (l *Lane) total() *Cell {
	var sum Cell
	for _, c := range l.Cells {
		sum.add(c)
	}
	return &sum
}

func (l *Lane) merge(o *Lane) {
	for col, c := range o.Cells {
		l.Cells[col].add(c)
	}
	l.openAt(o.OpenOffset)
}

func (l *Lane) openAt(offset int64) {
	l.OpenOffset = int64(min(uint64(l.OpenOffset), uint64(offset))) // -1 is the largest
}

func (c *Chart) page() page {
	return page{start: c.StartOffset - c.StartOffset%c.Scale, end: c.EndOffset, scale: c.Scale, cols: int(columns(c.StartOffset, c.EndOffset, c.Scale))}
}

func (c *Chart) newLane(name string, producerID int64) *Lane {
	return &Lane{Name: name, ProducerID: producerID, OpenOffset: -1, Cells: make([]Cell, c.page().cols)}
}

// drawnLanes adds the sum of all lanes if they share columns, because a lane does not
// show its weight.
func (c *Chart) drawnLanes() []*Lane {
	if c.Scale == 1 || len(c.Lanes) < 2 {
		return c.Lanes
	}
	all := c.newLane("(all)", otherRow)
	for _, l := range c.Lanes {
		all.merge(l)
	}
	return append([]*Lane{all}, c.Lanes...)
}

// heading returns the title, which includes the marks that are off the chart, and
// the other marks.
func (c *Chart) heading() (title string, marks []Mark) {
	title = strings.TrimSpace(c.page().title(Timeline{Topic: label(c.Topic, 249), Partition: c.Partition, StartOffset: c.StartOffset, EndOffset: c.EndOffset}))
	for _, m := range c.Marks {
		if c.StartOffset <= m.Offset && m.Offset <= c.EndOffset {
			marks = append(marks, m)
		} else {
			title += fmt.Sprintf("   %s %d", escape.Printable(m.Name), m.Offset)
		}
	}
	return title, marks
}

// notes returns the lines below the drawing.
func (c *Chart) notes(width int) []string {
	lines := wrap(c.Total.summary(), ", ", width)
	for _, l := range c.Lanes {
		if l.OpenOffset >= 0 {
			lines = append(lines, wrap(fmt.Sprintf("open at offset %d: %s", l.OpenOffset, label(l.Name, width)), " ", width)...)
		}
	}
	return lines
}

// label escapes a name, including runes that may be two columns wide. It shortens
// the middle, because transactional IDs tend to differ at the end.
func label(name string, width int) string {
	const firstWide = 0x1100
	var runes []rune
	for _, r := range escape.Printable(name) {
		if r < firstWide {
			runes = append(runes, r)
		} else {
			runes = append(runes, []rune(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))...)
		}
	}
	if len(runes) <= width {
		return string(runes)
	}
	return string(runes[:width/2]) + "~" + string(runes[len(runes)-(width-1)/2:])
}

// wrap breaks text after a separator, or anywhere if there is none.
func wrap(text, separator string, width int) (lines []string) {
	for len([]rune(text)) > width {
		line := string([]rune(text)[:width])
		if i := strings.LastIndex(line, separator); i > 0 {
			line = line[:i+len(separator)]
		}
		lines = append(lines, strings.TrimSpace(line))
		text = strings.TrimSpace(text[len(line):])
	}
	return append(lines, text)
}
