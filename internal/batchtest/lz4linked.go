package batchtest

import "encoding/binary"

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
		from, n := before[len(before)-o:], 0
		for n < min(len(from), len(block)-12) && from[n] == block[n] {
			n++
		}
		if n > length {
			offset, length = o, n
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
