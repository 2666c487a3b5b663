package abortset

import (
	"math/bits"
	"math/rand/v2"
)

// With one record in each transaction, the operations of a Go map for each batch would cost more than its CRC.

// producerTable is a hash table with linear probing, whose keys are producer IDs that are not negative. It is at
// most half full. The zero value is empty. A pointer to a value is valid until the table changes.
type producerTable[V int32 | openTxn] struct {
	slots []producerSlot[V] // a power of two
	len   int
}

type producerSlot[V int32 | openTxn] struct {
	key   uint64 // the producer ID plus 1, or 0 if the slot is free
	value V
}

// tableSeed keeps a log from having IDs that always collide.
var tableSeed = rand.Uint64()

// home returns the slot at which the search for a key begins.
func (t *producerTable[V]) home(key uint64) int {
	const odd = 0x9e3779b97f4a7c15
	high, low := bits.Mul64(key^tableSeed, odd)
	slot, _ := bits.Mul64((high^low)*odd, uint64(len(t.slots))) // the highest bits depend on all others
	return int(slot)
}

// search returns the slot that has a key, or the free one that would get it. It requires a slot.
func (t *producerTable[V]) search(key uint64) int {
	i := t.home(key)
	for t.slots[i].key != key && t.slots[i].key != 0 {
		i = (i + 1) & (len(t.slots) - 1)
	}
	return i
}

// get returns a producer's value, and whether it has one.
func (t *producerTable[V]) get(id int64) (value V, found bool) {
	if t.len == 0 || id < 0 {
		return value, false
	}
	slot := &t.slots[t.search(uint64(id)+1)]
	return slot.value, slot.key != 0
}

// add returns a producer's value, which is zero if the producer is new.
func (t *producerTable[V]) add(id int64) (value *V, isNew bool) {
	if len(t.slots) == 0 {
		t.rehash(2)
	}
	key := uint64(id) + 1
	slot := &t.slots[t.search(key)]
	if slot.key == key {
		return &slot.value, false
	}

	if 2*t.len == len(t.slots) {
		t.rehash(2 * len(t.slots))
		slot = &t.slots[t.search(key)]
	}
	slot.key = key
	t.len++
	return &slot.value, true
}

func (t *producerTable[V]) rehash(size int) {
	old := t.slots
	t.slots = make([]producerSlot[V], size)
	for _, slot := range old {
		if slot.key != 0 {
			t.slots[t.search(slot.key)] = slot
		}
	}
}

// remove returns a producer's value, and whether it had one.
func (t *producerTable[V]) remove(id int64) (value V, found bool) {
	if t.len == 0 {
		return value, false
	}
	free := t.search(uint64(id) + 1)
	if t.slots[free].key == 0 {
		return value, false
	}
	value = t.slots[free].value
	t.len--

	// A search ends at a free slot, so each later key that has passed this one must move into it.
	mask := len(t.slots) - 1
	for i := (free + 1) & mask; t.slots[i].key != 0; i = (i + 1) & mask {
		if (i-t.home(t.slots[i].key))&mask >= (i-free)&mask {
			t.slots[free] = t.slots[i]
			free = i
		}
	}
	t.slots[free] = producerSlot[V]{}
	return value, true
}

// retain removes the producers for which keep, which may change a value, returns false.
func (t *producerTable[V]) retain(keep func(*V) bool) {
	if t.len == 0 {
		return
	}
	for i := range t.slots {
		if slot := &t.slots[i]; slot.key != 0 && !keep(&slot.value) {
			*slot = producerSlot[V]{}
			t.len--
		}
	}
	t.rehash(len(t.slots))
}

// isSparse reports whether clear would zero far more slots than there are producers.
func (t *producerTable[V]) isSparse() bool { return t.len > 0 && len(t.slots) > 32*t.len }

// clear removes all producers. It frees the memory for more than maxRetained.
func (t *producerTable[V]) clear() {
	if len(t.slots) > 2*maxRetained {
		t.slots = nil
	}
	if t.len > 0 {
		clear(t.slots)
	}
	t.len = 0
}
