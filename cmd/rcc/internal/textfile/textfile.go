// Package textfile reads files of a limited size, and decodes text as editors and shells save it.
package textfile

import (
	"bytes"
	"errors"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var (
	errNUL   = errors.New("contains NUL bytes: not a text file, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8")
	errUTF16 = errors.New("truncated or corrupt UTF-16 text")

	lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")
)

// Decode returns the text of a file without a byte order mark and with \n as the
// only line terminator. It converts UTF-16 that has the mark to UTF-8. Other bytes
// are unchanged, so the result of a file in an 8-bit encoding is not valid UTF-8.
func Decode(data []byte) (string, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	converted := !bytes.HasSuffix(data, text)
	switch {
	case err != nil, converted && bytes.Contains(text, []byte("\uFFFD")): // the decoder's substitute for invalid input
		return "", errUTF16
	case bytes.Contains(text, []byte{0}):
		return "", errNUL
	}
	return lineEnds.Replace(string(text)), nil
}

// ToUTF8 converts text that is not UTF-8 from ISO-8859-1, the encoding of Java's properties files.
func ToUTF8(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	text, _ = charmap.ISO8859_1.NewDecoder().String(text) // every byte is valid
	return text
}
