package codec

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/batchdecode"
)

// FromKgo adapts a kgo decompressor, such as one set with kgo.WithDecompressor.
// It reports [kgo.ErrMaxDecompress] and output above the limit as
// [batchdecode.ErrTooLarge], and wraps other errors. The limit is checked after
// d returns, so it does not bound d's allocations.
//
// If d returns pooled memory, that memory must not be reused while the records
// are in use. FromKgo(nil) returns nil.
func FromKgo(d kgo.Decompressor) batchdecode.Decompressor {
	if d == nil {
		return nil
	}
	return fromKgo{d}
}

type fromKgo struct{ d kgo.Decompressor }

func (f fromKgo) Decompress(c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	out, err := f.d.Decompress(src, kgo.CompressionCodecType(c))
	switch {
	case errors.Is(err, kgo.ErrMaxDecompress):
		return nil, fmt.Errorf("%s: %w: %w", c, batchdecode.ErrTooLarge, err)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", c, err)
	case limit > 0 && len(out) > limit:
		return nil, fmt.Errorf("%s: %w", c, tooLarge(limit))
	}
	return out, nil
}
