package outbox

import "slices"

// maxFreeInputs bounds the memory of an idle outbox to a few megabytes.
const maxFreeInputs = 1 << 16

// freeList keeps empty slices for reuse.
type freeList struct {
	slices   [][]Input
	capacity int // of all of them
}

func (f *freeList) put(empty []Input) {
	if cap(empty) > 0 && f.capacity+cap(empty) <= maxFreeInputs {
		f.slices = append(f.slices, empty)
		f.capacity += cap(empty)
	}
}

// take returns nil if the list is empty.
func (f *freeList) take() []Input {
	n := len(f.slices)
	if n == 0 {
		return nil
	}
	empty := f.slices[n-1]
	f.slices = slices.Delete(f.slices, n-1, n)
	f.capacity -= cap(empty)
	return empty
}
