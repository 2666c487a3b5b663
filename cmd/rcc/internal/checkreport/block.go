package checkreport

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"example.com/readcommitted/internal/escape"
)

// Block formats named fields in two columns.
type Block struct {
	Width int
	lines []string
}

// nameWidth is the width of the name column, including padding.
const nameWidth = 15

// Line adds an unindented line.
func (b *Block) Line(text string) { b.lines = append(b.lines, escape.Printable(text)) }

// Field adds a field with word-wrapped text. A positive limit truncates it to
// that many lines. Empty fields are omitted.
func (b *Block) Field(name, text string, limit int) {
	b.Rows(name, Wrap(strings.Fields(escape.Printable(text)), " ", b.valueWidth()), limit)
}

// Log is like [Block.Field] for a log diagram, which it wraps between batches.
func (b *Block) Log(text string, limit int) {
	if text == "" {
		return
	}
	b.Rows("log", Wrap(strings.Split(escape.Printable(text), " | "), " | ", b.valueWidth()), limit)
}

func (b *Block) valueWidth() int { return max(20, b.Width-nameWidth) }

// Rows is like [Block.Field] for text that is already split into lines.
func (b *Block) Rows(name string, rows []string, limit int) {
	if limit > 0 && len(rows) > limit {
		rows = rows[:limit]
		rows[limit-1] += " ..."
	}
	for _, row := range rows {
		b.lines = append(b.lines, fmt.Sprintf("  %-*s%s", nameWidth-2, name, row))
		name = ""
	}
}

func (b *Block) String() string { return strings.Join(b.lines, "\n") + "\n" }

// Wrap joins words into lines of at most width characters. A longer word gets a
// separate line and is not split, so that it can be copied.
func Wrap(words []string, separator string, width int) []string {
	var rows []string
	for _, word := range words {
		if last := len(rows) - 1; last >= 0 && utf8.RuneCountInString(rows[last]+separator+word) <= width {
			rows[last] += separator + word
			continue
		}
		rows = append(rows, word)
	}
	return rows
}
