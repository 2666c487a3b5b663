package pass

import (
	"errors"

	"example.com/readcommitted/batchdecode"
)

// BatchOf returns the base and last offsets of the batch that caused err. Each
// is -1 if unknown.
func BatchOf(err error) (base, last int64) {
	var e *batchdecode.Error
	if errors.As(err, &e) {
		return e.BaseOffset, e.LastOffset
	}
	return -1, -1
}

// IsTooLarge reports whether err means that a batch exceeded the decompression
// limit.
func IsTooLarge(err error) bool { return errors.Is(err, batchdecode.ErrTooLarge) }
