package checkreport

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"example.com/readcommitted/internal/picture"
)

// Block is a paragraph of fields whose names stand in a column of their own.
type Block struct {
	Width int
	lines []string
}

// nameWidth is the room of a field's name, with the space around it.
const nameWidth = 15

func (b *Block) Line(text string) { b.lines = append(b.lines, picture.Printable(text)) }

// Field adds a name and its text, wrapped, cut after some lines if most is above
// zero. A field without text is left out.
func (b *Block) Field(name, text string, limit int) {
	b.Rows(name, Wrap(strings.Fields(picture.Printable(text)), " ", b.valueWidth()), limit)
}

// Log adds the drawing of a log, broken between batches.
func (b *Block) Log(text string, limit int) {
	if text == "" {
		return
	}
	b.Rows("log", Wrap(strings.Split(picture.Printable(text), " | "), " | ", b.valueWidth()), limit)
}

func (b *Block) valueWidth() int { return max(20, b.Width-nameWidth) }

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

// Wrap joins words to lines; a word that is longer than a line has one alone, and
// is not broken: it may be something to copy.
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
