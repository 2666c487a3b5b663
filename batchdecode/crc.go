package batchdecode

import (
	"hash/crc32"
	"slices"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// On amd64, hash/crc32 reads an input of 4,032 bytes or more as three distant streams. That is
// fastest for cached data, but shorter pieces are faster for data that is still in main memory, as
// in a response of large batches. BenchmarkChecksum shows both cases.
const (
	largeBatchBytes = 64 << 10
	crcPieceBytes   = 7 * 504 // hash/crc32 reads a shorter input in blocks of 504 bytes
)

// checksum returns the CRC-32C of b.
func checksum(b []byte) (sum uint32) {
	if len(b) < largeBatchBytes {
		return crc32.Checksum(b, castagnoli)
	}
	for piece := range slices.Chunk(b, crcPieceBytes) {
		sum = crc32.Update(sum, castagnoli, piece)
	}
	return sum
}
