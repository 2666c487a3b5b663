package codec

import (
	"runtime"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
)

// zstdDecoders holds one decoder per processor and uses the first idle one, whose
// tables are the most likely to be cached. A concurrent zstd.Decoder would rotate
// through all of them.
//
// The decoders are created in advance because each contains a channel, and a
// channel created in a testing/synctest bubble cannot be used outside it.
type zstdDecoders struct {
	all  []zstdDecoder
	next atomic.Uint32 // selects the decoder to wait for if all are busy
}

type zstdDecoder struct {
	*zstd.Decoder
	busy atomic.Bool // only a hint, because DecodeAll is safe for concurrent use
}

func newZstdDecoders() *zstdDecoders {
	all := make([]zstdDecoder, runtime.GOMAXPROCS(0))
	for i := range all {
		// NewReader fails only on invalid options. Limits differ per call, so they are
		// enforced through the capacity of the output buffer.
		z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true))
		if err != nil {
			panic(err)
		}
		all[i].Decoder = z
	}
	return &zstdDecoders{all: all}
}

func (s *zstdDecoders) decodeAll(src, dst []byte) ([]byte, error) {
	for i := range s.all {
		if z := &s.all[i]; z.busy.CompareAndSwap(false, true) {
			out, err := z.DecodeAll(src, dst)
			z.busy.Store(false)
			return out, err
		}
	}
	return s.all[s.next.Add(1)%uint32(len(s.all))].DecodeAll(src, dst)
}
