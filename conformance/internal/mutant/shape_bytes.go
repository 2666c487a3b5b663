package mutant

import (
	"encoding/binary"
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// Positions of the CRC and the low attributes byte, and masks for that byte.
const (
	crcPos           = 17
	attributesLowPos = 22
	codecMask        = 0x07
	transactionalBit = 1 << 4
)

// batchMutants corrupt either the content of a batch, keeping its CRC valid, or
// the CRC itself.
var batchMutants = []Mutant{
	{
		Number: 46, Name: "record value altered", Kills: []string{"P-11"},
		Make: func() Damage {
			return onFetch(func(f fetchPartition) { mutateBatches(f, corruptValue) })
		},
	},
	{
		Number: 103, Name: "wrong codec in the batch attributes", Kills: []string{"P-10"},
		Make: func() Damage {
			return onFetch(func(f fetchPartition) {
				mutateBatches(f, func(b *model.Batch, raw []byte) bool {
					if b.Codec() == 0 {
						return false
					}
					raw[attributesLowPos] = raw[attributesLowPos]&^codecMask | byte(b.Codec()%4+1)
					return true
				})
			})
		},
	},
	{
		Number: 104, Name: "compressed batches are not transactional", Kills: []string{"P-10"},
		Make: func() Damage {
			return onFetch(func(f fetchPartition) {
				mutateBatches(f, func(b *model.Batch, raw []byte) bool {
					if b.Codec() == 0 {
						return false
					}
					raw[attributesLowPos] &^= transactionalBit
					return true
				})
			})
		},
	},
	{
		Number: 105, Name: "control batches have a CRC of 0", Kills: []string{"P-14"},
		Make: func() Damage {
			return onFetch(func(f fetchPartition) {
				batches := f.batches()
				for i := range batches {
					if batches[i].Control() {
						batches[i].Raw = slices.Clone(batches[i].Raw)
						binary.BigEndian.PutUint32(batches[i].Raw[crcPos:], 0)
					}
				}
				f.setBatches(batches)
			})
		},
	},
}

// corruptValue flips a bit in the last record's value. A record without headers
// ends with its value and a one-byte header count.
func corruptValue(b *model.Batch, raw []byte) bool {
	end := len(raw) - 1
	if b.Control() || b.Codec() != 0 || b.Count == 0 || raw[end] != 0 {
		return false
	}
	raw[end-1] ^= 1
	return true
}

// mutateBatches calls mutate on a copy of each batch. If mutate returns true,
// the copy replaces the batch with a recomputed CRC.
func mutateBatches(f fetchPartition, mutate func(b *model.Batch, raw []byte) bool) {
	batches := f.batches()
	for i := range batches {
		raw := slices.Clone(batches[i].Raw)
		if mutate(&batches[i], raw) {
			model.Seal(raw)
			batches[i].Raw = raw
		}
	}
	f.setBatches(batches)
}
