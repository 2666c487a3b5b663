// Package escape makes text from users and clusters safe for terminals and shells.
package escape

import (
	"encoding/binary"
	"math/bits"
	"unicode"
	"unicode/utf8"
)

// AppendPrintable appends s to dst, escaped for safe display in a terminal.
// Control characters (including C1), bidirectional overrides and other
// unprintable runes become Go escapes, unless they are in keep. Invalid UTF-8
// bytes become \xNN. Backslashes are not escaped, so the encoding is not
// reversible.
func AppendPrintable(dst, s []byte, keep string) []byte {
	for len(s) > 0 {
		if isPrintableASCII(s[0]) {
			n := PrintableASCIILen(s)
			dst = append(dst, s[:n]...)
			s = s[n:]
			if len(s) == 0 {
				break
			}
		}
		r, size := utf8.DecodeRune(s)
		switch {
		case r == utf8.RuneError && size == 1:
			dst = appendHex(dst, 'x', rune(s[0]), 2)
		case unicode.IsPrint(r) || contains(keep, r):
			dst = append(dst, s[:size]...)
		default:
			dst = appendEscape(dst, r)
		}
		s = s[size:]
	}
	return dst
}

// Printable returns s with all unprintable runes escaped. See [AppendPrintable].
func Printable(s string) string {
	return string(AppendPrintable(nil, []byte(s), ""))
}

func appendEscape(dst []byte, r rune) []byte {
	switch {
	case r == '\n':
		return append(dst, `\n`...)
	case r == '\r':
		return append(dst, `\r`...)
	case r == '\t':
		return append(dst, `\t`...)
	case r < 0x80:
		return appendHex(dst, 'x', r, 2)
	case r <= 0xffff:
		return appendHex(dst, 'u', r, 4)
	default:
		return appendHex(dst, 'U', r, 8)
	}
}

func appendHex(dst []byte, letter byte, r rune, digits int) []byte {
	dst = append(dst, '\\', letter)
	for shift := 4 * (digits - 1); shift >= 0; shift -= 4 {
		dst = append(dst, "0123456789abcdef"[r>>shift&15])
	}
	return dst
}

// PrintableASCIILen returns the number of printable ASCII bytes at the start of s.
func PrintableASCIILen(s []byte) int {
	total := len(s)
	for len(s) > 32 && unprintable(s)|unprintable(s[8:])|unprintable(s[16:])|unprintable(s[24:]) == 0 {
		s = s[32:]
	}
	for ; len(s) >= 8; s = s[8:] {
		if found := unprintable(s); found != 0 {
			return total - len(s) + bits.TrailingZeros64(found)/8
		}
	}
	for i, c := range s {
		if !isPrintableASCII(c) {
			return total - len(s) + i
		}
	}
	return total
}

func isPrintableASCII(c byte) bool { return ' ' <= c && c <= '~' }

// unprintable tests the first eight bytes of s. The lowest set bit of the result,
// if any, is in the first byte that is not printable ASCII.
func unprintable(s []byte) uint64 {
	const eachByte = 0x0101010101010101
	word := binary.LittleEndian.Uint64(s)
	return ((word - 0x20*eachByte) | (word + eachByte)) & (0x80 * eachByte)
}

func contains(s string, r rune) bool {
	for _, have := range s {
		if have == r {
			return true
		}
	}
	return false
}
