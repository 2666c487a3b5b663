package picture

import (
	"fmt"
	"html"
	"strconv"
	"strings"

	"example.com/readcommitted/internal/escape"
)

// SVGColumns is the number of columns of a chart for [SVG].
const SVGColumns = 110

// Sizes in pixels.
const (
	svgWidth, svgMargin   = 880, 16
	plotLeft, plotWidth   = 200, 660
	barHeight, lineHeight = 20, 18
	charWidth             = 8 // with room for wide fonts
	svgChars              = (svgWidth - 2*svgMargin) / charWidth
)

// The image has its own background, so that it is legible on any page. Fills differ
// in pattern or brightness as well as in colour.
const svgHeader = `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img" font-family="Menlo,Consolas,DejaVu Sans Mono,monospace" font-size="12" fill="#1f2328">
<title>Transactions by offset</title>
<defs>
<pattern id="aborted" width="6" height="6" patternUnits="userSpaceOnUse"><path d="M0 0h6v6H0z" fill="#c43c00"/><path d="M0 6L6 0" stroke="#fff"/></pattern>
<pattern id="open" width="5" height="5" patternUnits="userSpaceOnUse"><path d="M0 0h5v5H0z" fill="#ffc933"/><circle cx="2.5" cy="2.5" r="1"/></pattern>
<pattern id="unknown" width="4" height="4" patternUnits="userSpaceOnUse"><path d="M0 0h4v2H0z" fill="#8250df"/></pattern>
</defs>
<rect width="100%%" height="100%%" rx="6" fill="#fff" stroke="#d0d7de"/>
`

var fills = map[byte]string{
	glyphPlain: "#d0d7de", glyphCommitted: "#5aa9e6", glyphAborted: "url(#aborted)", glyphOpen: "url(#open)", glyphUnknown: "url(#unknown)",
	glyphCommit: "#0b5394", glyphAbort: "#7a2500", glyphOther: "#57606a",
}

// SVG draws charts below each other, in an image without scripts or external
// references.
func SVG(charts []*Chart) string {
	s := canvas{y: svgMargin, used: make(map[byte]bool)}
	for _, c := range charts {
		s.chart(c)
	}
	s.legend()
	return fmt.Sprintf(svgHeader, svgWidth, s.y+svgMargin) + s.String() + "</svg>\n"
}

type canvas struct {
	strings.Builder
	page page // of the current chart
	y    int  // top of the current line
	used map[byte]bool
}

func (s *canvas) x(col int) int { return plotLeft + col*plotWidth/max(1, s.page.cols) }

func (s *canvas) text(x int, attributes, text string) {
	fmt.Fprintf(&s.Builder, `<text x="%d" y="%d"%s>%s</text>`+"\n", x, s.y+14, attributes, html.EscapeString(escape.Printable(text)))
}

func (s *canvas) rect(x, y, width, height int, fill string) {
	fmt.Fprintf(&s.Builder, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", x, y, width, height, fill)
}

func (s *canvas) lines(attributes string, lines []string) {
	for _, line := range lines {
		s.text(svgMargin, attributes, line)
		s.y += lineHeight
	}
}

func (s *canvas) chart(c *Chart) {
	s.page = c.page()
	title, marks := c.heading()
	s.lines(` font-weight="bold" xml:space="preserve"`, wrap(title, "   ", svgChars))
	s.y += 6
	s.axis()
	top := s.y
	for _, l := range c.drawnLanes() {
		s.lane(l)
	}
	for _, m := range marks {
		s.mark(m, top)
	}
	s.lines("", c.notes(svgChars))
	s.y += lineHeight / 2
}

func (s *canvas) axis() {
	p := s.page
	step := int64(1)
	width := charWidth * (len(strconv.FormatInt(p.end, 10)) + 1)
	for i := 0; s.x(int(step))-plotLeft < width+3*charWidth; i++ {
		step = nextScale(step, i)
	}
	for col := range p.cols {
		if p.offset(col)/p.scale%step == 0 && s.x(col)+width < svgWidth {
			s.rect(s.x(col), s.y+4, 1, 14, "#8c959f")
			s.text(s.x(col)+4, "", strconv.FormatInt(p.offset(col), 10))
		}
	}
	s.y += lineHeight + 4
}

func (s *canvas) mark(m Mark, top int) {
	x := s.x(s.page.column(m.Offset))
	text := fmt.Sprintf("%s %d", m.Name, m.Offset)
	fmt.Fprintf(&s.Builder, `<path d="M%d %dV%d" stroke="#1f2328" stroke-dasharray="4 2"/>`+"\n", x, top-2, s.y+lineHeight-2)
	s.text(x-4, ` text-anchor="end" font-weight="bold"`, text)
	s.y += lineHeight
}

// shape is the appearance of a cell.
type shape struct {
	glyph   byte
	aborted int // height of the aborted share of a mixed cell
}

func shapeOf(c Cell) shape {
	if g := legendGlyph(c.glyph()); g != glyphTenths && g != glyphFewAborted {
		return shape{glyph: g}
	}
	height := min(max(1, int(barHeight*c.share(c.Aborted)+0.5)), barHeight-1)
	c.Aborted = 0
	return shape{c.glyph(), height}
}

func (s *canvas) lane(l *Lane) {
	fmt.Fprintf(&s.Builder, "<g><title>%s; %s</title>\n", html.EscapeString(label(l.Name, 200)), l.total().summary())
	s.text(svgMargin, "", label(l.Name, maxName))
	for from, to := 0, 1; from < len(l.Cells); to++ {
		if run := shapeOf(l.Cells[from]); to == len(l.Cells) || shapeOf(l.Cells[to]) != run {
			s.bar(s.x(from), s.x(to)-s.x(from), run)
			from = to
		}
	}
	s.WriteString("</g>\n")
	s.y += barHeight + 6
}

func (s *canvas) bar(x, width int, sh shape) {
	s.used[sh.glyph] = true
	switch sh.glyph {
	case glyphNone:
	case glyphGap:
		s.rect(x, s.y+barHeight/2-1, width, 2, "#8c959f")
	case glyphCommit, glyphAbort, glyphOther:
		s.rect(x, s.y, width, barHeight, fills[sh.glyph])
		s.text(x+width/2, fmt.Sprintf(` text-anchor="middle" fill="#fff" font-size="%d"`, min(12, width*3/2)), string(sh.glyph))
	default:
		s.rect(x, s.y, width, barHeight, fills[sh.glyph])
	}
	if sh.aborted > 0 {
		s.used[glyphAborted] = true
		s.rect(x, s.y+barHeight-sh.aborted, width, sh.aborted, fills[glyphAborted])
	}
}

func (s *canvas) legend() {
	x := svgMargin
	for _, g := range glyphs {
		if !s.used[g.char] {
			continue
		}
		width := 34 + charWidth*len(g.label)
		if x+width > svgWidth {
			x = svgMargin
			s.y = s.y + barHeight + 6
		}
		s.bar(x, 16, shape{glyph: g.char})
		s.text(x+22, "", g.label)
		x += width
	}
	s.y += barHeight
}
