package batchtest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Codec is a compression type and framing. Its low three bits are the batch's
// compression attribute. The values 5 to 7 are undefined in Kafka and leave the
// records uncompressed.
type Codec uint8

// Codecs, including framing variants that some decoders mishandle.
const (
	None       Codec = 0
	Gzip       Codec = 1
	Snappy     Codec = 2 // one raw block, as librdkafka and others write it
	LZ4        Codec = 3
	Zstd       Codec = 4
	Xerial     Codec = 1<<3 | Snappy // the Java client's chunked framing
	LZ4Size    Codec = 1<<3 | LZ4    // with a content size
	LZ4Bare    Codec = 2<<3 | LZ4    // without a content checksum
	LZ4Linked  Codec = 3<<3 | LZ4    // two linked blocks, at most 128 KiB in total
	ZstdStream Codec = 1<<3 | Zstd   // without a content size
	ZstdFrames Codec = 2<<3 | Zstd   // two frames
)

// Codecs returns every codec that a decoder must support.
func Codecs() []Codec {
	return []Codec{None, Gzip, Snappy, Xerial, LZ4, LZ4Size, LZ4Bare, LZ4Linked, Zstd, ZstdStream, ZstdFrames}
}

var codecNames = map[Codec]string{
	None: "none", Gzip: "gzip", Snappy: "snappy", Xerial: "xerial",
	LZ4: "lz4", LZ4Size: "lz4-size", LZ4Bare: "lz4-bare", LZ4Linked: "lz4-linked",
	Zstd: "zstd", ZstdStream: "zstd-stream", ZstdFrames: "zstd-frames",
}

// String returns the codec's name in scenario files.
func (c Codec) String() string {
	if name, ok := codecNames[c]; ok {
		return name
	}
	return fmt.Sprintf("%d", uint8(c))
}

// known reports whether Kafka defines the compression type.
func (c Codec) known() bool { return c.bits() <= int16(Zstd) }

func (c Codec) bits() int16 { return int16(c & 7) }

// Compress compresses src. It panics if the compressor fails, which should not
// happen when writing to memory.
func (c Codec) Compress(src []byte) []byte {
	switch c {
	case Gzip:
		var out bytes.Buffer
		write(gzip.NewWriter(&out), src)
		return out.Bytes()
	case Snappy:
		return snappy.Encode(nil, src)
	case Xerial:
		return xerial(src)
	case LZ4:
		return lz4Frame(src)
	case LZ4Size:
		return lz4Frame(src, lz4.SizeOption(uint64(len(src))))
	case LZ4Bare:
		return lz4Frame(src, lz4.ChecksumOption(false), lz4.BlockSizeOption(lz4.Block64Kb))
	case LZ4Linked:
		return lz4Linked(src)
	case Zstd:
		return sharedZstdEncoder().EncodeAll(src, nil)
	case ZstdStream:
		return zstdStream(src)
	case ZstdFrames:
		half := len(src) / 2
		return sharedZstdEncoder().EncodeAll(src[half:], sharedZstdEncoder().EncodeAll(src[:half], nil))
	default:
		return src
	}
}

// write writes src to w and closes it.
func write(w io.WriteCloser, src []byte) {
	_, err := w.Write(src)
	must(err)
	must(w.Close())
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func lz4Frame(src []byte, options ...lz4.Option) []byte {
	var out bytes.Buffer
	w := lz4.NewWriter(&out)
	must(w.Apply(options...))
	write(w, src)
	return out.Bytes()
}

// sharedZstdEncoder returns a shared encoder. Encoders are expensive to create, and
// EncodeAll is safe for concurrent use.
var sharedZstdEncoder = sync.OnceValue(newZstdEncoder)

// zstdStreamEncoders pools encoders for streams, which cannot share one.
var zstdStreamEncoders sync.Pool

func newZstdEncoder() *zstd.Encoder {
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(zstdWindow))
	must(err)
	return enc
}

// zstdWindow is small to keep encoders cheap to create.
const zstdWindow = 128 << 10

// zstdStream flushes halfway through, so that the frame header has no content
// size.
func zstdStream(src []byte) []byte {
	var out bytes.Buffer
	enc, ok := zstdStreamEncoders.Get().(*zstd.Encoder)
	if !ok {
		enc = newZstdEncoder()
	}
	defer zstdStreamEncoders.Put(enc)
	enc.Reset(&out)
	_, err := enc.Write(src[:len(src)/2])
	must(err)
	must(enc.Flush())
	write(enc, src[len(src)/2:])
	return out.Bytes()
}

// xerialChunk is the Java client's uncompressed chunk size.
const xerialChunk = 32 << 10

// xerial compresses src in snappy-java's stream format: an 8-byte magic, the
// version, the minimum compatible version, then length-prefixed blocks. Integers
// are big-endian.
func xerial(src []byte) []byte {
	out := []byte("\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01")
	for len(src) > 0 {
		n := min(xerialChunk, len(src))
		block := snappy.Encode(nil, src[:n])
		out = binary.BigEndian.AppendUint32(out, uint32(len(block)))
		out = append(out, block...)
		src = src[n:]
	}
	return out
}

// lz4Linked returns an lz4 frame with two linked blocks. The first is
// uncompressed, and the second is one match into the first, followed by
// literals. LZ4F links blocks by default; the Java client never does.
//
// Source: LZ4 frame format and block format descriptions.
func lz4Linked(src []byte) []byte {
	half := len(src) / 2
	// Version 1, linked blocks, no checksums, blocks up to 64 KiB; the last
	// byte is the header's checksum.
	frame := []byte{0x04, 0x22, 0x4d, 0x18, 0x40, 0x40, 0xc0}
	frame = lz4Block(frame, src[:half], true)
	if half < len(src) {
		frame = lz4Block(frame, lz4LinkedBlock(src[:half], src[half:]), false)
	}
	return binary.LittleEndian.AppendUint32(frame, 0) // end mark
}

// lz4Block appends a size-prefixed block. The size's high bit marks an
// uncompressed block.
func lz4Block(frame, block []byte, stored bool) []byte {
	size := uint32(len(block))
	if stored {
		size |= 1 << 31
	}
	return append(binary.LittleEndian.AppendUint32(frame, size), block...)
}

// lz4LinkedBlock encodes block as one match into before, followed by literals. If
// there is no match of at least 4 bytes, it uses only literals. The format
// forbids a match from starting in the last 12 bytes or covering the last 5.
func lz4LinkedBlock(before, block []byte) []byte {
	offset, length := lz4Match(before, block)
	if length < 4 {
		return lz4Literals(nil, block)
	}
	out := []byte{byte(min(length-4, 15))} // no literals, match length
	out = binary.LittleEndian.AppendUint16(out, uint16(offset))
	out = lz4Length(out, length-4)
	return lz4Literals(out, block[length:])
}

// lz4Match finds the longest prefix of block that occurs in before.
func lz4Match(before, block []byte) (offset, length int) {
	for o := min(len(before), 1<<16-1); o > length; o-- {
		from := before[len(before)-o:]
		n := 0
		for n < min(len(from), len(block)-12) && from[n] == block[n] {
			n++
		}
		if n > length {
			offset = o
			length = n
		}
	}
	return offset, length
}

func lz4Literals(out, literals []byte) []byte {
	out = append(out, byte(min(len(literals), 15)<<4))
	return append(lz4Length(out, len(literals)), literals...)
}

// lz4Length appends the extension bytes for a length that overflows its 4-bit
// token field.
func lz4Length(out []byte, n int) []byte {
	if n < 15 {
		return out
	}
	for n -= 15; n >= 255; n -= 255 {
		out = append(out, 255)
	}
	return append(out, byte(n))
}
