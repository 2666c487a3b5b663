package rcpostgres

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// storableError has a text that a text column accepts.
type storableError struct {
	text  string
	cause error
}

func (e *storableError) Error() string { return e.text }
func (e *storableError) Unwrap() error { return e.cause }

// storable escapes each NUL and each byte that is not UTF-8. A parser's error may quote them from a bad record, and
// Reject would then fail forever. Other errors keep their identity.
func storable(cause error) error {
	text := cause.Error()
	if utf8.ValidString(text) && !strings.ContainsRune(text, 0) {
		return cause
	}
	var escaped strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		if r == 0 || r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&escaped, `\x%02x`, text[0])
		} else {
			escaped.WriteRune(r)
		}
		text = text[size:]
	}
	return &storableError{escaped.String(), cause}
}
