package codec_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/sizetest"
)

const xerial = "\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01"

// chunk frames a snappy block as a xerial chunk.
func chunk(block []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(block))), block...)
}

// Producers send both raw and xerial-framed snappy: kafka-protocol-rs#79,
// kafka_ex#38, segmentio/kafka-go commit 1248320.
func TestSnappyFramings(t *testing.T) {
	part := func(i int) []byte { return s2.EncodeSnappy(nil, plain[i*32<<10:(i+1)*32<<10]) }
	var five []byte
	for i := range 5 {
		five = append(five, chunk(part(i))...)
	}
	// The length 130 encodes as 0x82 0x01, which starts like the xerial magic.
	first82 := s2.EncodeSnappy(nil, plain[:130])
	require.EqualValues(t, 0x82, first82[0])
	for name, tt := range map[string]struct{ src, want []byte }{
		"raw":                    {s2.EncodeSnappy(nil, plain), plain},
		"raw starting with 0x82": {first82, plain[:130]},
		"raw empty":              {[]byte{0}, []byte{}},
		"one chunk":              {append([]byte(xerial), chunk(part(0))...), plain[:32<<10]},
		"five chunks":            {append([]byte(xerial), five...), plain[:5*32<<10]},
		"no chunk":               {[]byte(xerial), []byte{}},
		"empty chunk":            {append([]byte(xerial), chunk([]byte{0})...), []byte{}},
		"concatenated streams":   {slices.Concat([]byte(xerial), chunk(part(0)), []byte(xerial), chunk(part(1))), plain[:2*32<<10]},
		"other versions":         {slices.Concat([]byte(xerial)[:8], []byte{0, 0, 0, 9, 0, 0, 0, 9}, chunk(part(0))), plain[:32<<10]},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := d.Decompress(batchdecode.CodecSnappy, tt.src, 0)
			require.NoError(t, err)
			require.True(t, bytes.Equal(tt.want, out))
			require.NotNil(t, out)
		})
	}
}

func TestCorruptSnappy(t *testing.T) {
	block := s2.EncodeSnappy(nil, []byte("hello hello hello hello"))
	for name, src := range map[string][]byte{
		"header truncated":        []byte(xerial)[:15],
		"length truncated":        append([]byte(xerial), 0, 0, 0),
		"length negative":         append([]byte(xerial), 0xff, 0xff, 0xff, 0xff),
		"length beyond the end":   append([]byte(xerial), 0, 0, 0, 1),
		"zero-length chunk":       append([]byte(xerial), 0, 0, 0, 0),
		"trailing byte":           slices.Concat([]byte(xerial), chunk(block), []byte{0}),
		"second header truncated": slices.Concat([]byte(xerial), chunk(block), []byte(xerial)[:12]),
		"raw with trailing bytes": append(bytes.Clone(block), 0, 'x'),
		"declared size too large": {0xff, 0x7f, 0, 'x'},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := d.Decompress(batchdecode.CodecSnappy, src, 0)
			require.ErrorIs(t, err, batchdecode.ErrCorrupt)
		})
	}
}

// zstdHeader returns a frame header with an 8-byte content size field.
func zstdHeader(contentSize uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{0x28, 0xb5, 0x2f, 0xfd, 0xe0}, contentSize)
}

// rleBlocks returns the n blocks of a zstd frame. Each encodes 128 KiB of zeros
// in 4 bytes.
func rleBlocks(n int) (b []byte) {
	for i := range n {
		header := uint32(128<<10)<<3 | 1<<1
		if i == n-1 {
			header |= 1
		}
		b = append(b, byte(header), byte(header>>8), byte(header>>16), 0)
	}
	return b
}

// A few kilobytes can expand to gigabytes (twmb/franz-go commit 19b10ce2).
func TestDecompressionBombsAreRejected(t *testing.T) {
	zeros := make([]byte, 64<<20)
	member := batchtest.Gzip.Compress(zeros)
	members := bytes.Repeat(member, 8)
	lz4Size := batchtest.LZ4Size.Compress(zeros[:100])
	copy(lz4Size[6:], binary.LittleEndian.AppendUint64(nil, 1<<40))
	var chunks []byte
	for range 64 {
		chunks = append(chunks, chunk(s2.EncodeSnappy(nil, zeros[:1<<20]))...)
	}
	stream := []byte{0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x58} // no content size, window 2 MiB
	for _, tt := range []struct {
		name string
		c    batchdecode.Codec
		src  []byte
	}{
		{"zstd declares 8 GiB", batchdecode.CodecZstd, append(zstdHeader(8<<30), rleBlocks(1)...)},
		{"zstd declares MaxUint64", batchdecode.CodecZstd, append(zstdHeader(math.MaxUint64), rleBlocks(1)...)},
		{"zstd is 8 GiB", batchdecode.CodecZstd, append(zstdHeader(8<<30), rleBlocks(8<<30>>17)...)},
		{"zstd is 8 GiB, size not declared", batchdecode.CodecZstd, append(stream, rleBlocks(8<<30>>17)...)},
		{"many zstd frames", batchdecode.CodecZstd, bytes.Repeat(append(zstdHeader(128<<10), rleBlocks(1)...), 10_000)},
		{"gzip of zeros", batchdecode.CodecGzip, member},
		{"many gzip members", batchdecode.CodecGzip, members},
		{"snappy declares 4 GiB", batchdecode.CodecSnappy, []byte{0xff, 0xff, 0xff, 0xff, 0x0f, 0, 'x'}},
		{"xerial chunk declares 4 GiB", batchdecode.CodecSnappy, append([]byte(xerial), chunk([]byte{0xff, 0xff, 0xff, 0xff, 0x0f, 0, 'x'})...)},
		{"many xerial chunks", batchdecode.CodecSnappy, append([]byte(xerial), chunks...)},
		{"lz4 of zeros", batchdecode.CodecLZ4, batchtest.LZ4.Compress(zeros)},
		{"lz4 declares 1 TiB", batchdecode.CodecLZ4, lz4Size},
	} {
		t.Run(tt.name, func(t *testing.T) {
			const limit = 1 << 20
			var err error
			used := sizetest.Allocated(func() { _, err = d.Decompress(tt.c, tt.src, limit) })
			require.ErrorIs(t, err, batchdecode.ErrTooLarge)
			require.Less(t, used, uint64(24<<20), "want at most two 8 MiB block buffers plus overhead")
		})
	}
}

// The declared sizes are within the limit, but the input is too short to produce
// them.
func TestImpossibleSizeIsNotAllocated(t *testing.T) {
	gzipped := batchtest.Gzip.Compress([]byte("hello"))
	copy(gzipped[len(gzipped)-4:], []byte{0, 0, 0, 0x30}) // 768 MiB
	for _, tt := range []struct {
		name string
		c    batchdecode.Codec
		src  []byte
	}{
		{"zstd", batchdecode.CodecZstd, append(zstdHeader(768<<20), rleBlocks(1)...)},
		{"zstd without blocks", batchdecode.CodecZstd, zstdHeader(768 << 20)},
		{"snappy", batchdecode.CodecSnappy, append(binary.AppendUvarint(nil, 768<<20), 0, 'x')},
		{"xerial", batchdecode.CodecSnappy, append([]byte(xerial), chunk(append(binary.AppendUvarint(nil, 768<<20), 0, 'x'))...)},
		{"gzip", batchdecode.CodecGzip, gzipped},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var err error
			used := sizetest.Allocated(func() { _, err = d.Decompress(tt.c, tt.src, 1<<30) })
			require.ErrorIs(t, err, batchdecode.ErrCorrupt)
			require.Less(t, used, uint64(2<<20))
		})
	}
}

// See confluentinc/librdkafka#2951.
func TestConcatenatedFrames(t *testing.T) {
	half := len(plain) / 2
	skippable := []byte{0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 'a', 'b', 'c'}
	for _, one := range formats() {
		for _, other := range formats() {
			if wireCodec(one) != wireCodec(other) || wireCodec(one) == batchdecode.CodecSnappy {
				continue
			}
			t.Run(one.String()+"/"+other.String(), func(t *testing.T) {
				src := append(one.Compress(plain[:half]), other.Compress(plain[half:])...)
				out, err := d.Decompress(wireCodec(one), src, 0)
				require.NoError(t, err)
				require.True(t, bytes.Equal(plain, out))
				_, err = d.Decompress(wireCodec(one), src, len(plain)-1)
				require.ErrorIs(t, err, batchdecode.ErrTooLarge)
			})
		}
	}
	for _, c := range []batchtest.Codec{batchtest.Zstd, batchtest.ZstdStream, batchtest.LZ4} {
		t.Run("skippable/"+c.String(), func(t *testing.T) {
			out, err := d.Decompress(wireCodec(c), slices.Concat(skippable, c.Compress(plain), skippable), 0)
			require.NoError(t, err)
			require.True(t, bytes.Equal(plain, out))
			_, err = d.Decompress(wireCodec(c), append(c.Compress(plain), skippable[:10]...), 0)
			require.ErrorIs(t, err, batchdecode.ErrCorrupt)
		})
	}
}

// The content checksum was not verified in KAFKA-20528.
func TestChecksumsAreVerified(t *testing.T) {
	for name, src := range compressedFiles(t) {
		switch name {
		case "kafka.snappy", "kafka.lz4", "kafka.zstd", "block-checksum.lz4", "sized.zstd":
			continue // no trailing checksum
		}
		t.Run(name, func(t *testing.T) {
			at := len(src) - 1
			if byExtension(t, name) == batchdecode.CodecGzip {
				at = len(src) - 5 // the CRC precedes the size field
			}
			src[at] ^= 1
			_, err := d.Decompress(byExtension(t, name), src, 0)
			require.ErrorIs(t, err, batchdecode.ErrCorrupt)
		})
	}
}

// A malicious or corrupt frame must not expose data from an earlier frame. Here
// the first block refers to bytes before its own start.
func TestLZ4CannotReadEarlierFrame(t *testing.T) {
	linked := compressedFiles(t)["linked.lz4"]
	out, err := d.Decompress(batchdecode.CodecLZ4, linked, 0)
	require.NoError(t, err)
	require.True(t, bytes.Equal(plain, out))
	// The file's valid frame header, then a block with one literal and a 4-byte
	// match at distance 100.
	frame := slices.Concat(linked[:7], []byte{6, 0, 0, 0}, []byte{0x10, 'x', 100, 0, 0x10, 'y'}, make([]byte, 8))
	_, err = d.Decompress(batchdecode.CodecLZ4, frame, 0)
	require.ErrorIs(t, err, batchdecode.ErrCorrupt)
}

func TestTruncationAndTrailingBytesAreCorrupt(t *testing.T) {
	in := append(bytes.Clone(plain[:700]), bytes.Repeat([]byte("ab"), 300)...)
	for _, c := range formats() {
		t.Run(c.String(), func(t *testing.T) {
			src := c.Compress(in)
			for n := range src {
				out, err := d.Decompress(wireCodec(c), src[:n:n], 0)
				if n > 0 && err == nil && isFrameBoundary(c, in, n) {
					require.True(t, bytes.HasPrefix(in, out))
					continue
				}
				require.ErrorIs(t, err, batchdecode.ErrCorrupt, "%d of %d bytes", n, len(src))
			}
			for _, tail := range [][]byte{{0}, {1, 2, 3}, []byte("trailing garbage, longer than a header.")} {
				_, err := d.Decompress(wireCodec(c), append(bytes.Clone(src), tail...), 0)
				require.ErrorIs(t, err, batchdecode.ErrCorrupt, "tail %q", tail)
			}
		})
	}
}

// isFrameBoundary reports whether position n lies between two frames or chunks.
func isFrameBoundary(c batchtest.Codec, in []byte, n int) bool {
	switch c {
	case batchtest.Xerial:
		return n == len(xerial)
	case batchtest.ZstdFrames:
		return n == len(batchtest.Zstd.Compress(in[:len(in)/2]))
	default:
		return false
	}
}

func TestZstdDictionaryIsRejected(t *testing.T) {
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderDictRaw(7, plain[:1000]))
	require.NoError(t, err)
	_, err = d.Decompress(batchdecode.CodecZstd, enc.EncodeAll(plain[:2000], nil), 0)
	require.ErrorIs(t, err, batchdecode.ErrCorrupt)
}

// The output buffer serves as the window, so a large window is not allocated.
func TestZstdWindowMayExceedLimit(t *testing.T) {
	src := compressedFiles(t)["window.zstd"]
	var err error
	used := sizetest.Allocated(func() { _, err = d.Decompress(batchdecode.CodecZstd, src, len(plain)) })
	require.NoError(t, err)
	require.Less(t, used, uint64(4<<20))
}

// FuzzDecompress checks that arbitrary input never panics, never exceeds the
// limit, and gives either a classified error or a repeatable result.
func FuzzDecompress(f *testing.F) {
	small := plain[:2000]
	for _, c := range formats() {
		f.Add(uint8(wireCodec(c)), c.Compress(small), 3000)
		f.Add(uint8(wireCodec(c)), c.Compress(small), 100)
		f.Add(uint8(wireCodec(c)), c.Compress(make([]byte, 300_000)), 1<<20)
	}
	f.Add(uint8(4), append(zstdHeader(8<<30), rleBlocks(3)...), 1<<20)
	f.Fuzz(func(t *testing.T, number uint8, src []byte, limit int) {
		c, limit := batchdecode.Codec(number%5), limit%(1<<20)
		if c == batchdecode.CodecNone || limit <= 0 {
			return
		}
		before := bytes.Clone(src)
		out, err := d.Decompress(c, src, limit)
		require.Equal(t, before, src)
		if err != nil {
			require.Nil(t, out)
			require.NotEqual(t, is(err, batchdecode.ErrCorrupt), is(err, batchdecode.ErrTooLarge), fmt.Sprint(err))
			return
		}
		require.LessOrEqual(t, len(out), limit)
		again, err := d.Decompress(c, src, len(out))
		if len(out) > 0 {
			require.NoError(t, err)
			require.True(t, bytes.Equal(out, again))
		}
	})
}
