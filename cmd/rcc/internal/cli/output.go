package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf16"

	"example.com/readcommitted/internal/escape"
)

// WriteTable writes rows as aligned columns. It escapes every cell, and shows an
// empty one as "-".
func WriteTable(w io.Writer, rows [][]string) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = escape.Printable(cell)
			if cell == "" {
				cells[i] = "-"
			}
		}
		if _, err := fmt.Fprintln(table, strings.Join(cells, "\t")); err != nil {
			return err
		}
	}
	return table.Flush()
}

// WriteJSON writes a document on one line. Unlike encoding/json, it also escapes
// C1 controls and bidirectional overrides, which terminals interpret.
func WriteJSON[Document any](w io.Writer, document Document) error {
	encoded, err := json.Marshal(document)
	if err != nil {
		return err
	}
	line := make([]byte, 0, len(encoded)+1)
	for _, r := range string(encoded) {
		if unicode.IsPrint(r) {
			line = append(line, string(r)...)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			line = fmt.Appendf(line, `\u%04x`, unit)
		}
	}
	_, err = w.Write(append(line, '\n'))
	return err
}

// ConnectionFlags returns -b, -F and -X as shell words for a suggested command.
// It redacts the values of -X, which may be secrets, apart from the timeout that hints suggest.
func (a *App) ConnectionFlags() []string {
	var words []string
	if len(a.Brokers) > 0 || len(a.Config.Brokers) == 0 {
		typed := cmp.Or(strings.Join(a.Brokers, ","), a.getenv("RCC_BROKERS"), "HOST:PORT") // with schemes, which may set the protocol
		words = append(words, "-b", escape.Shell(typed))
	}
	for _, file := range a.PropertyFiles {
		words = append(words, "-F", escape.Shell(file))
	}
	for _, property := range a.Properties {
		if key, _, _ := strings.Cut(property, "="); key == "request.timeout.ms" {
			words = append(words, "-X", escape.Shell(property))
		} else {
			words = append(words, "-X", escape.Shell(key)+"=...")
		}
	}
	return words
}
