package history

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
)

// digestBlock is the number of offsets covered by one hash.
const digestBlock = 1000

// Digests holds one hash per block of offsets. Readers that received the same
// records have equal digests.
type Digests map[int64]uint64

// Add adds a record to its block's hash.
func (d Digests) Add(offset int64, value []byte) {
	h := fnv.New64a()
	_, _ = h.Write(binary.BigEndian.AppendUint64(nil, uint64(offset)))
	_, _ = h.Write(value)
	d[offset/digestBlock] += h.Sum64()
}

// Diff returns the first offset of each block in which d and other differ, in
// ascending order.
func (d Digests) Diff(other Digests) []int64 {
	var out []int64
	for block, sum := range d {
		if other[block] != sum {
			out = append(out, block*digestBlock)
		}
	}
	for block := range other {
		if _, ok := d[block]; !ok {
			out = append(out, block*digestBlock)
		}
	}
	slices.Sort(out)
	return out
}
