package codec

import (
	"encoding/binary"
	"math/bits"
)

const (
	xxPrime1 uint32 = 0x9E3779B1
	xxPrime2 uint32 = 0x85EBCA77
	xxPrime3 uint32 = 0xC2B2AE3D
	xxPrime4 uint32 = 0x27D4EB2F
	xxPrime5 uint32 = 0x165667B1
)

// xxHash32 returns the checksum that lz4 frames use: XXH32 with seed 0. The lz4
// package does not export its implementation.
func xxHash32(b []byte) uint32 {
	sum := xxPrime5
	if len(b) >= 16 {
		sum = xxStripes(b)
	}
	sum += uint32(len(b))
	for b = b[len(b)&^15:]; len(b) >= 4; b = b[4:] {
		sum = bits.RotateLeft32(sum+binary.LittleEndian.Uint32(b)*xxPrime3, 17) * xxPrime4
	}
	for _, c := range b {
		sum = bits.RotateLeft32(sum+uint32(c)*xxPrime5, 11) * xxPrime1
	}
	sum = (sum ^ sum>>15) * xxPrime2
	sum = (sum ^ sum>>13) * xxPrime3
	return sum ^ sum>>16
}

// xxStripes hashes the whole 16-byte stripes of b in four lanes and merges them.
func xxStripes(b []byte) uint32 {
	var seed uint32
	w, x, y, z := seed+xxPrime1+xxPrime2, seed+xxPrime2, seed, seed-xxPrime1
	for ; len(b) > 32; b = b[32:] {
		w = xxRound(w, b)
		x = xxRound(x, b[4:])
		y = xxRound(y, b[8:])
		z = xxRound(z, b[12:])
		w = xxRound(w, b[16:])
		x = xxRound(x, b[20:])
		y = xxRound(y, b[24:])
		z = xxRound(z, b[28:])
	}
	for ; len(b) >= 16; b = b[16:] {
		w = xxRound(w, b)
		x = xxRound(x, b[4:])
		y = xxRound(y, b[8:])
		z = xxRound(z, b[12:])
	}
	return bits.RotateLeft32(w, 1) + bits.RotateLeft32(x, 7) + bits.RotateLeft32(y, 12) + bits.RotateLeft32(z, 18)
}

func xxRound(lane uint32, b []byte) uint32 {
	return bits.RotateLeft32(lane+binary.LittleEndian.Uint32(b)*xxPrime2, 13) * xxPrime1
}
