package batchtest

import (
	"fmt"
	"strings"
)

// parseDamage parses an attribute that modifies the encoded bytes of a batch or
// message. It returns nil for any other attribute.
func parseDamage(name, value string) (func([]byte) []byte, error) {
	switch name {
	case "fix-crc":
		return fixCRC, nil
	case "flip":
		return damageAt(value, Flip)
	case "set":
		pos, text, _ := strings.Cut(value, ":")
		with, err := parseHex(text)
		if err != nil {
			return nil, fmt.Errorf("set: %w", err)
		}
		return damageAt(pos, func(raw []byte, n int) []byte { return Set(raw, n, with...) })
	case "cut":
		return damageBy(value, func(raw []byte, n int32) []byte { return Cut(raw, int(n)) })
	case "keep":
		return damageBy(value, func(raw []byte, n int32) []byte { return Cut(raw, len(raw)-int(n)) })
	case "length":
		return damageBy(value, setLength)
	}
	return nil, nil
}

// fixCRC is like [FixCRC] but tolerates truncated input.
func fixCRC(raw []byte) []byte {
	if len(raw) < 21 { // the CRC field is incomplete
		return raw
	}
	return FixCRC(raw)
}

// damageBy parses value and returns a mutation that passes it to change.
func damageBy(value string, change func([]byte, int32) []byte) (func([]byte) []byte, error) {
	n, err := parseInt[int32](value, 32)
	if err != nil {
		return nil, err
	}
	return func(raw []byte) []byte { return change(raw, n) }, nil
}

// damageAt parses pos and returns a mutation that applies change there. An
// out-of-range position has no effect.
func damageAt(pos string, change func([]byte, int) []byte) (func([]byte) []byte, error) {
	n, err := parseInt[int](pos, 32)
	if err != nil {
		return nil, err
	}
	return func(raw []byte) []byte {
		if i := at(raw, n); i < 0 || i >= len(raw) {
			return raw
		}
		return change(raw, n)
	}, nil
}
