package checkreport

import (
	"fmt"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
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
	b.Rows(name, cli.Wrap(strings.Fields(escape.Printable(text)), " ", b.valueWidth()), limit)
}

// Log is like [Block.Field] for a log diagram, which it wraps between batches.
func (b *Block) Log(text string, limit int) {
	if text == "" {
		return
	}
	b.Rows("log", cli.Wrap(strings.Split(escape.Printable(text), " | "), " | ", b.valueWidth()), limit)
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
