package batchdecode

import (
	"errors"
	"fmt"
	"strings"
)

// Error classes. Test for them with [errors.Is].
var (
	// ErrTruncated means that the input ends inside a batch. This is normal at the
	// end of a Fetch response, which the broker truncates at a byte limit, and
	// does not indicate corruption.
	ErrTruncated = errors.New("truncated batch")

	// ErrCorrupt means that the input violates the format. Data after the error
	// position cannot be trusted.
	ErrCorrupt = errors.New("corrupt data")

	// ErrUnsupported means that the magic byte or codec is unknown, that the
	// records are in a legacy format, or that a required [Decompressor] is nil.
	ErrUnsupported = errors.New("unsupported format")

	// ErrTooLarge means that records would decompress to more bytes than the
	// caller's limit.
	ErrTooLarge = errors.New("decompressed records exceed the limit")
)

// Error describes a decoding failure and its location.
type Error struct {
	// BaseOffset is the base offset of the batch, or -1 if the input is too short
	// to hold the offset and length fields.
	BaseOffset int64

	// LastOffset is the last offset of the batch, inclusive, or -1 if unknown. It
	// is unreliable if the CRC did not match or was not checked.
	LastOffset int64

	// Position is the byte position within the batch. Inside compressed records,
	// it is [HeaderLen] plus the position in the decompressed bytes.
	Position int

	// Field names the field that failed to decode, for example "record 3: key
	// length". Records and headers are numbered from 0.
	Field string

	// Err wraps the error class and the underlying cause, if any.
	Err error
}

// Error returns a message with the batch offsets, field, position and cause.
func (e *Error) Error() string {
	var s strings.Builder
	switch {
	case e.BaseOffset < 0:
		s.WriteString("batch")
	case e.LastOffset < 0:
		fmt.Fprintf(&s, "batch at offset %d", e.BaseOffset)
	default:
		fmt.Fprintf(&s, "batch %d-%d", e.BaseOffset, e.LastOffset)
	}
	fmt.Fprintf(&s, ": %s at byte %d: %v", e.Field, e.Position, e.Err)
	return s.String()
}

// Unwrap returns e.Err.
func (e *Error) Unwrap() error { return e.Err }

// corruptf returns a formatted error that wraps ErrCorrupt.
func corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrCorrupt}, args...)...)
}
