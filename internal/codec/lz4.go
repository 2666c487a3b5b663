package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/pierrec/lz4/v4"
)

// Constants of the lz4 frame and block formats.
const (
	lz4Magic          = 0x184D2204
	lz4SkippableMagic = 0x184D2A50 // the low four bits are arbitrary
	lz4MinHeader      = 7          // magic, flags, block descriptor, checksum
	lz4Stored         = 1 << 31    // set in the length of an uncompressed block
	lz4MinMatch       = 4
)

// Bits of a frame's flags.
const (
	lz4ContentChecksum = 1 << 2
	lz4ContentSize     = 1 << 3
	lz4BlockChecksum   = 1 << 4
	lz4Independent     = 1 << 5
	lz4Version1        = 1 << 6

	lz4Options = lz4ContentChecksum | lz4ContentSize | lz4BlockChecksum | lz4Independent
)

// errLZ4Block also results from a full buffer, because the block decoder does
// not distinguish that from malformed input.
var errLZ4Block = errors.New("malformed block")

// decompressLZ4 decodes into dst, or into a scratch buffer that it then copies.
// Output that fits in neither is measured first, so oversized output is never
// allocated.
func (d *Decompressor) decompressLZ4(dst, src []byte, limit int) ([]byte, error) {
	if cap(dst) > 0 {
		if out, err := decodeLZ4(dst, src, limit); !errors.Is(err, errLZ4Block) {
			return out, err
		}
	}
	slot := d.scratch.get()
	scratch := reserve(*slot, minScratch)
	defer func() { d.putScratch(slot, scratch) }()
	if cap(scratch) > cap(dst) {
		if out, err := decodeLZ4(scratch, src, limit); !errors.Is(err, errLZ4Block) {
			return bytes.Clone(out), err
		}
	}
	measure := lz4Decoder{src: src, limit: limit}
	if err := measure.run(); err != nil {
		return nil, err
	}
	if cap(scratch) < measure.size && measure.size <= maxScratch {
		scratch = make([]byte, 0, min(2*measure.size, maxScratch)) // for the next batch
	}
	return decodeLZ4(make([]byte, 0, measure.size), src, limit)
}

// decodeLZ4 decodes src into the capacity of dst, which must not be nil.
func decodeLZ4(dst, src []byte, limit int) ([]byte, error) {
	z := lz4Decoder{src: src, out: dst[:min(cap(dst), limit)], limit: limit}
	if err := z.run(); err != nil {
		return nil, err
	}
	return dst[:z.size], nil
}

// lz4Decoder reads a sequence of frames.
type lz4Decoder struct {
	src   []byte // unread input
	out   []byte // output buffer, or nil to measure the output only
	size  int    // bytes of output so far
	limit int
}

// lz4Frame describes the frame that is being read.
type lz4Frame struct {
	flags    byte
	maxBlock int
	declared uint64 // content size, if flags has lz4ContentSize
	start    int    // position of the frame's content in the output
}

func (z *lz4Decoder) run() error {
	for len(z.src) > 0 {
		if len(z.src) < lz4MinHeader {
			return io.ErrUnexpectedEOF
		}
		var err error
		switch magic, _ := z.readUint32(); {
		case magic == lz4Magic:
			err = z.readFrame()
		case magic&^0xf == lz4SkippableMagic:
			err = z.skipFrame()
		default:
			err = fmt.Errorf("unknown magic number %#08x", magic)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (z *lz4Decoder) readUint32() (v uint32, ok bool) {
	if len(z.src) < 4 {
		return 0, false
	}
	v = binary.LittleEndian.Uint32(z.src)
	z.src = z.src[4:]
	return v, true
}

func (z *lz4Decoder) skipFrame() error {
	length, ok := z.readUint32()
	if !ok || uint64(length) > uint64(len(z.src)) {
		return io.ErrUnexpectedEOF
	}
	z.src = z.src[length:]
	return nil
}

func (z *lz4Decoder) readFrame() error {
	f, err := z.readDescriptor()
	if err != nil {
		return err
	}
	for {
		header, ok := z.readUint32()
		if !ok {
			return io.ErrUnexpectedEOF
		}
		if header == 0 {
			break
		}
		if err := z.readBlock(f, header); err != nil {
			return err
		}
	}
	if f.flags&lz4ContentChecksum != 0 {
		sum, ok := z.readUint32()
		if !ok {
			return io.ErrUnexpectedEOF
		}
		if z.out != nil && sum != xxHash32(z.out[f.start:z.size]) {
			return errors.New("content checksum mismatch")
		}
	}
	if size := z.size - f.start; f.flags&lz4ContentSize != 0 && f.declared != uint64(size) {
		return fmt.Errorf("frame declares %d bytes, but holds %d", f.declared, size)
	}
	return nil
}

func (z *lz4Decoder) readDescriptor() (lz4Frame, error) {
	f := lz4Frame{flags: z.src[0], start: z.size}
	blockCode, length := z.src[1], 2
	if f.flags&lz4ContentSize != 0 {
		length += 8
		if len(z.src) <= length {
			return f, io.ErrUnexpectedEOF
		}
		f.declared = binary.LittleEndian.Uint64(z.src[2:])
	}
	switch {
	case f.declared > uint64(z.limit-z.size):
		return f, tooLarge(z.limit)
	case f.flags&^lz4Options != lz4Version1:
		return f, fmt.Errorf("frame flags %#02x have an unknown version, a dictionary or a reserved bit", f.flags)
	case blockCode&^0x30 != 0x40: // 0x40 is 64 KiB, and 0x70 is 4 MiB
		return f, fmt.Errorf("invalid block descriptor %#02x", blockCode)
	case z.src[length] != byte(xxHash32(z.src[:length])>>8):
		return f, errors.New("header checksum mismatch")
	}
	f.maxBlock = 256 << (2 * (blockCode >> 4))
	z.src = z.src[length+1:]
	return f, nil
}

func (z *lz4Decoder) readBlock(f lz4Frame, header uint32) error {
	length := int(header &^ lz4Stored)
	if length > f.maxBlock {
		return fmt.Errorf("block of %d bytes exceeds the frame's maximum of %d", length, f.maxBlock)
	}
	if length > len(z.src) {
		return io.ErrUnexpectedEOF
	}
	block := z.src[:length]
	z.src = z.src[length:]
	if f.flags&lz4BlockChecksum != 0 {
		sum, ok := z.readUint32()
		if !ok {
			return io.ErrUnexpectedEOF
		}
		if sum != xxHash32(block) {
			return errors.New("block checksum mismatch")
		}
	}
	size, ok := z.expand(f, block, header&lz4Stored != 0)
	if !ok {
		return errLZ4Block
	}
	if size > z.limit-z.size {
		return tooLarge(z.limit)
	}
	z.size += size
	return nil
}

// expand decodes or measures a block. A linked block can refer to earlier output
// of its own frame only.
func (z *lz4Decoder) expand(f lz4Frame, block []byte, stored bool) (size int, ok bool) {
	if stored {
		return len(block), z.out == nil || copy(z.out[z.size:], block) == len(block)
	}
	history := 0
	if f.flags&lz4Independent == 0 {
		history = z.size - f.start
	}
	if z.out == nil {
		return measureLZ4Block(block, history, f.maxBlock)
	}
	free := z.out[z.size:]
	room := min(len(free), f.maxBlock)
	size, err := lz4.UncompressBlockWithDict(block, free[:room:room], z.out[z.size-history:z.size])
	return size, err == nil
}

// measureLZ4Block sums the lengths of a block's literals and matches. Matches may
// start up to history bytes before the block.
func measureLZ4Block(b []byte, history, maxSize int) (size int, ok bool) {
	for len(b) > 0 && size <= maxSize {
		token := b[0]
		var length int
		if length, b, ok = lz4Length(token>>4, b[1:]); !ok || length > len(b) {
			return 0, false
		}
		size += length
		b = b[length:]
		if len(b) < 2 {
			break
		}
		distance := int(binary.LittleEndian.Uint16(b))
		if length, b, ok = lz4Length(token&0xf, b[2:]); !ok || distance == 0 || distance > history+size {
			return 0, false
		}
		size += length + lz4MinMatch
	}
	return size, len(b) == 0 && size <= maxSize
}

// lz4Length adds any extension bytes at the start of b to a 4-bit length.
func lz4Length(short byte, b []byte) (length int, rest []byte, ok bool) {
	length = int(short)
	if short < 0xf {
		return length, b, true
	}
	for i, c := range b {
		length += int(c)
		if c < 0xff {
			return length, b[i+1:], true
		}
	}
	return 0, nil, false
}
