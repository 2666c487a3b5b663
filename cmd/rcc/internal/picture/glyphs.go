package picture

import (
	"strings"
	"unicode/utf8"
)

// Each state has a distinct glyph, so the output is readable without colour.
const (
	glyphNone       = ' '
	glyphPlain      = '#'
	glyphCommitted  = '='
	glyphAborted    = 'x'
	glyphOpen       = '.'
	glyphGap        = '-'
	glyphCommit     = 'C'
	glyphAbort      = 'A'
	glyphOther      = '?'
	glyphMixed      = '*'
	glyphUnknown    = '!'
	glyphFewAborted = '~'
	glyphTenths     = '1' // stands for 1 to 9
)

// glyph is a character with its legend label and ANSI colour.
type glyph struct {
	char  byte
	label string
	color string
}

var glyphs = []glyph{
	{glyphPlain, "plain", "36"},
	{glyphCommitted, "committed", "32"},
	{glyphAborted, "aborted", "31"},
	{glyphOpen, "open", "33"},
	{glyphCommit, "commit marker", "1;32"},
	{glyphAbort, "abort marker", "1;31"},
	{glyphOther, "other control record", "35"},
	{glyphGap, "other producers", "2"},
	{glyphMixed, "mixed outcomes", "1"},
	{glyphUnknown, "unknown", "1;35"},
	{glyphFewAborted, "under 5% aborted", "32"},
	{glyphTenths, "to 9 tenths aborted", "31"},
}

// dataGlyph returns the glyph for the data records of a bar in state s.
func dataGlyph(s State) byte {
	switch s {
	case Committed:
		return glyphCommitted
	case Aborted:
		return glyphAborted
	case Open:
		return glyphOpen
	case Other:
		return glyphOther
	case Unknown:
		return glyphUnknown
	case Plain:
		return glyphPlain
	}
	return glyphOther
}

func markerGlyph(s State) byte {
	switch s {
	case Committed:
		return glyphCommit
	case Aborted:
		return glyphAbort
	case Open, Other, Plain, Unknown:
	}
	return glyphOther
}

// cells draws one row with a glyph per column. A column that holds bars in
// different states gets glyphMixed.
func (p page) cells(row Row) []byte {
	cells := []byte(strings.Repeat(" ", p.cols))
	owner := make([]State, p.cols)
	for _, bar := range row.Bars {
		put := func(col int, glyph byte) {
			if col >= p.cols {
				return
			}
			if owner[col] != "" && owner[col] != bar.State {
				glyph = glyphMixed
			}
			owner[col] = bar.State
			cells[col] = glyph
		}
		if bar.State != Plain {
			p.fillGaps(cells, bar)
		}
		for _, span := range bar.Data {
			for col := p.column(span.First); col <= p.column(span.Last) && col < p.cols; col++ {
				put(col, dataGlyph(bar.State))
			}
		}
		if bar.MarkerOffset >= 0 {
			put(p.column(bar.MarkerOffset), markerGlyph(bar.State))
		}
	}
	return cells
}

// fillGaps connects the parts of a transaction across other producers' records.
func (p page) fillGaps(cells []byte, bar Bar) {
	if len(bar.Data) == 0 {
		return
	}
	last := bar.Data[len(bar.Data)-1].Last
	if bar.MarkerOffset >= 0 {
		last = bar.MarkerOffset
	}
	for col := p.column(bar.Data[0].First); col < p.column(last); col++ {
		if cells[col] == glyphNone {
			cells[col] = glyphGap
		}
	}
}

// paint adds colour to runs of equal glyphs.
func (p page) paint(cells []byte) string {
	if !p.color {
		return strings.TrimRight(string(cells), " ")
	}
	var b strings.Builder
	for len(cells) > 0 {
		n := 1
		for n < len(cells) && cells[n] == cells[0] {
			n++
		}
		b.WriteString(colored(string(cells[:n]), cells[0]))
		cells = cells[n:]
	}
	return b.String()
}

// legendGlyph returns the glyph under which the legend lists char.
func legendGlyph(char byte) byte {
	if '1' <= char && char <= '9' {
		return glyphTenths
	}
	return char
}

func colored(s string, char byte) string {
	for _, g := range glyphs {
		if g.char == legendGlyph(char) {
			return "\x1b[" + g.color + "m" + s + "\x1b[0m"
		}
	}
	return s
}

// legend writes the legend for the used glyphs, wrapped to the page width.
func (p page) legend(b *strings.Builder, used map[byte]bool) {
	var line string
	width := 0
	flush := func() {
		if width > 0 {
			p.line(b, "", line)
		}
		line = ""
		width = 0
	}
	for _, g := range glyphs {
		if !used[g.char] {
			continue
		}
		plain := string(g.char) + " " + g.label
		if width > 0 && p.nameWidth+gap+width+3+utf8.RuneCountInString(plain) > p.width {
			flush()
		}
		if width > 0 {
			line += "   "
			width += 3
		}
		if p.color {
			line += colored(string(g.char), g.char) + " " + g.label
		} else {
			line += plain
		}
		width += utf8.RuneCountInString(plain)
	}
	flush()
}
