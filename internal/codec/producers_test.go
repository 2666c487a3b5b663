package codec_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
)

var batchSizes = []int{300, 11_000, 1_000_000}

// events returns size bytes of JSON objects with random field values.
func events(size int) (b []byte) {
	random := rand.New(rand.NewPCG(1, 2))
	for len(b) < size {
		b = fmt.Appendf(b, `{"id":"%x","customer":%d,"status":"confirmed","currency":"EUR","amount":%d}`,
			random.Uint64(), random.IntN(100_000), random.IntN(1000))
	}
	return b[:size]
}

type producer struct {
	name     string
	codec    batchdecode.Codec
	compress func([]byte) []byte
}

// producers returns kgo's compressors, and Go compressors that use the framing of
// the Java producer where it differs.
func producers(t testing.TB) []producer {
	viaKgo := func(c kgo.CompressionCodec) func([]byte) []byte {
		compressor, err := kgo.DefaultCompressor(c)
		require.NoError(t, err)
		return func(in []byte) []byte {
			out, _ := compressor.Compress(new(bytes.Buffer), in)
			return out
		}
	}
	javaZstd := func(in []byte) []byte {
		var out bytes.Buffer
		w, err := zstd.NewWriter(&out, zstd.WithEncoderCRC(false), zstd.WithWindowSize(2<<20), zstd.WithEncoderConcurrency(1))
		require.NoError(t, err)
		_, err = w.Write(in)
		require.NoError(t, err)
		require.NoError(t, w.Flush()) // writes the header before the size is known
		require.NoError(t, w.Close())
		return out.Bytes()
	}
	return []producer{
		{"gzip", batchdecode.CodecGzip, viaKgo(kgo.GzipCompression())},
		{"snappy-kgo", batchdecode.CodecSnappy, viaKgo(kgo.SnappyCompression())},
		{"snappy-java", batchdecode.CodecSnappy, batchtest.Xerial.Compress},
		{"lz4-kgo", batchdecode.CodecLZ4, viaKgo(kgo.Lz4Compression())},
		{"lz4-java", batchdecode.CodecLZ4, batchtest.LZ4Bare.Compress},
		{"zstd-kgo", batchdecode.CodecZstd, viaKgo(kgo.ZstdCompression())},
		{"zstd-java", batchdecode.CodecZstd, javaZstd},
	}
}
