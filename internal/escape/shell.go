package escape

import (
	"fmt"
	"strings"
)

// Shell returns s as one printable shell word. Unprintable text uses the $'...'
// form of POSIX.1-2024, so that the word survives being copied from a terminal.
func Shell(s string) string {
	if s != "" && !strings.ContainsFunc(s, needsQuotes) {
		return s
	}
	if Printable(s) == s {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	word := []byte("$'")
	for _, c := range []byte(s) {
		if needsQuotes(rune(c)) { // no raw quote, so an older shell also reads one word
			word = fmt.Appendf(word, `\%03o`, c)
		} else {
			word = append(word, c)
		}
	}
	return string(word) + "'"
}

func needsQuotes(r rune) bool {
	alphanumeric := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
	return !alphanumeric && !strings.ContainsRune("-_./=:,@%+", r)
}
