package batchdecode

import (
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

func TestChecksumCoversEveryPiece(t *testing.T) {
	data := randomBytes(largeBatchBytes + crcPieceBytes + 1)
	for n := largeBatchBytes - 1; n <= len(data); n++ {
		require.Equal(t, crc32.Checksum(data[:n], castagnoli), checksum(data[:n]), n)
	}
}

func BenchmarkChecksum(b *testing.B) {
	whole := func(data []byte) uint32 { return crc32.Checksum(data, castagnoli) }
	for where, size := range map[string]int{"cache": 200_000, "memory": 256 << 20} {
		data := randomBytes(size)
		for how, sum := range map[string]func([]byte) uint32{"whole": whole, "pieces": checksum} {
			b.Run(where+"/"+how, func(b *testing.B) {
				b.SetBytes(int64(size))
				for b.Loop() {
					sum(data)
				}
			})
		}
	}
}
