package picture

import (
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/internal/escape"
)

// marks draws a labelled caret under each marked offset. Marks in the same
// column share a caret. A label goes to the right of its caret, or to the left
// near the right margin. Overlapping labels go on separate lines.
func (p page) marks(marks []Mark) []string {
	sorted := slices.Clone(marks)
	slices.SortStableFunc(sorted, func(a, b Mark) int { return p.column(a.Offset) - p.column(b.Offset) })
	var lines [][]rune
	for len(sorted) > 0 {
		col := p.column(sorted[0].Offset)
		var labels []string
		for len(sorted) > 0 && p.column(sorted[0].Offset) == col {
			labels = append(labels, fmt.Sprintf("%s %d", escape.Printable(sorted[0].Name), sorted[0].Offset))
			sorted = sorted[1:]
		}
		lines = p.placeLabel(lines, col, strings.Join(labels, ", "))
	}
	out := make([]string, len(lines))
	for i, line := range lines {
		out[i] = strings.TrimRight(string(line), " ")
	}
	return out
}

// placeLabel writes a caret and its label on the first line that has room.
func (p page) placeLabel(lines [][]rune, col int, label string) [][]rune {
	room := p.width - p.nameWidth - gap
	right := room - col // columns from the caret to the right margin
	left := col + 1
	runes := []rune(label)
	if maxLen := max(left, right) - 2; len(runes) > maxLen {
		runes = runes[:maxLen] // labels such as group IDs can be arbitrarily long
	}
	size := len(runes) + 2
	at := col
	text := "^ " + string(runes)
	if size > right {
		at = col + 1 - size
		text = string(runes) + " ^"
	}
	for _, line := range lines {
		if isBlank(line, at-2, at+size+2) {
			copy(line[at:], []rune(text))
			return lines
		}
	}
	line := []rune(strings.Repeat(" ", room))
	copy(line[at:], []rune(text))
	return append(lines, line)
}

func isBlank(line []rune, from, to int) bool {
	if to > len(line) {
		to = len(line)
	}
	for i := max(0, from); i < to; i++ {
		if line[i] != ' ' {
			return false
		}
	}
	return true
}
