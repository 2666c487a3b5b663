package escape

import "unicode/utf8"

// Excerpt returns s if it has at most limit bytes. Otherwise it replaces the middle with "...",
// because an error that quotes its input has the cause at one end.
func Excerpt(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	head, tail := limit/2, len(s)-limit/2
	for head > 0 && !utf8.RuneStart(s[head]) {
		head--
	}
	for tail < len(s) && !utf8.RuneStart(s[tail]) {
		tail++
	}
	return s[:head] + "..." + s[tail:]
}
