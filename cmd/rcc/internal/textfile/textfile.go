// Package textfile reads files of a limited size, and decodes text as editors and shells save it.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"unicode/utf16"
)

var (
	errBinary = errors.New("not a text file in UTF-8 or UTF-16")
	errUTF16  = errors.New("truncated or corrupt UTF-16 text")

	lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")
)

// Decode returns the text of a file without a byte order mark and with \n as the
// only line terminator. It converts UTF-16, with or without a byte order mark,
// to UTF-8. Other bytes are unchanged, so the result of a file in an 8-bit
// encoding is not valid UTF-8.
func Decode(data []byte) (string, error) {
	text := string(data)
	if order := utf16Order(data); order != nil {
		units := make([]uint16, len(data)/2)
		for i := range units {
			units[i] = order.Uint16(data[2*i:])
		}
		text = string(utf16.Decode(units))
		if len(data)%2 != 0 || strings.ContainsRune(text, '\uFFFD') {
			return "", errUTF16
		}
	}
	if strings.ContainsRune(text, 0) {
		return "", errBinary
	}
	return lineEnds.Replace(strings.TrimPrefix(text, "\uFEFF")), nil
}

// utf16Order returns the byte order of UTF-16 text, or nil for other data.
// Without a byte order mark, it relies on the zero bytes of ASCII characters.
func utf16Order(data []byte) binary.ByteOrder {
	var zeros [2]int
	for i, b := range data {
		if b == 0 {
			zeros[i%2]++
		}
	}
	switch {
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		return binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		return binary.BigEndian
	case zeros[1] > len(data)/4:
		return binary.LittleEndian
	case zeros[0] > len(data)/4:
		return binary.BigEndian
	}
	return nil
}
