package batchtest

import (
	"fmt"
	"strings"
)

// parseMutation parses an attribute that modifies the encoded bytes of a batch or
// message. It returns nil for any other attribute.
func parseMutation(name, value string) (func([]byte) []byte, error) {
	switch name {
	case "fix-crc":
		return fixCRC, nil
	case "flip":
		return mutationAt(value, Flip)
	case "set":
		pos, text, _ := strings.Cut(value, ":")
		data, err := parseHex(text)
		if err != nil {
			return nil, fmt.Errorf("set: %w", err)
		}
		return mutationAt(pos, func(raw []byte, n int) []byte { return Set(raw, n, data...) })
	case "cut":
		return mutationWithInt(value, func(raw []byte, n int32) []byte { return Cut(raw, int(n)) })
	case "keep":
		return mutationWithInt(value, func(raw []byte, n int32) []byte { return Cut(raw, len(raw)-int(n)) })
	case "length":
		return mutationWithInt(value, setLength)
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

// mutationWithInt parses value and returns a mutation that passes it to change.
func mutationWithInt(value string, change func([]byte, int32) []byte) (func([]byte) []byte, error) {
	n, err := parseInt[int32](value, 32)
	if err != nil {
		return nil, err
	}
	return func(raw []byte) []byte { return change(raw, n) }, nil
}

// mutationAt parses pos and returns a mutation that applies change there. An
// out-of-range position has no effect.
func mutationAt(pos string, change func([]byte, int) []byte) (func([]byte) []byte, error) {
	n, err := parseInt[int](pos, 32)
	if err != nil {
		return nil, err
	}
	return func(raw []byte) []byte {
		if i := resolvePos(raw, n); i < 0 || i >= len(raw) {
			return raw
		}
		return change(raw, n)
	}, nil
}
