package picture

import (
	"strings"
	"unicode/utf8"
)

// TextColumns returns the number of columns of a chart that fits a terminal.
func TextColumns(width int) int {
	width = max(width, minWidth)
	return width - min(maxName, width/4) - gap - 1
}

// Text draws a chart of at most [TextColumns] columns in the style of [Render].
func (c *Chart) Text(width int, color bool) string {
	p := c.page()
	lanes := c.drawnLanes()
	p.width = max(width, minWidth)
	p.color = color
	room := min(p.width/3, p.width-p.cols-gap-1)
	for _, l := range lanes {
		p.nameWidth = max(p.nameWidth, utf8.RuneCountInString(label(l.Name, room)))
	}
	var b strings.Builder
	title, marks := c.heading()
	b.WriteString(strings.Join(wrap(title, "   ", p.width), "\n") + "\n")
	p.line(&b, "", p.axis())
	used := make(map[byte]bool)
	for _, l := range lanes {
		cells := make([]byte, p.cols)
		for col := range cells {
			cells[col] = l.Cells[col].glyph()
			used[legendGlyph(cells[col])] = true
		}
		p.line(&b, label(l.Name, room), p.paint(cells))
	}
	for _, line := range p.marks(marks) {
		p.line(&b, "", line)
	}
	p.legend(&b, used)
	return b.String() + strings.Join(c.notes(p.width), "\n") + "\n"
}
