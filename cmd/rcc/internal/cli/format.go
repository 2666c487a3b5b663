package cli

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Plural formats a count and a regular noun: "1 topic", "2 topics", "2 batches".
func Plural(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if strings.HasSuffix(noun, "tch") || strings.HasSuffix(noun, "x") {
		return fmt.Sprintf("%d %ses", n, noun)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// FormatBytes formats n with three significant digits and a decimal unit such as
// kB.
func FormatBytes(n int64) string {
	if n < 1000 {
		return fmt.Sprintf("%d B", n)
	}
	value := float64(n) / 1000
	unit := 0
	for value >= 999.5 && unit < 4 {
		value = value / 1000
		unit++
	}
	return fmt.Sprintf("%.3g %cB", value, "kMGTP"[unit])
}

// Unique returns words without duplicates, in order of first appearance.
func Unique(words []string) []string {
	var out []string
	seen := make(map[string]bool)
	for _, word := range words {
		if !seen[word] {
			out = append(out, word)
		}
		seen[word] = true
	}
	return out
}

// OneLine joins the lines of s with semicolons. Errors from brokers and
// libraries can span several lines.
func OneLine(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == '\n' || r == '\r' }), "; ")
}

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
