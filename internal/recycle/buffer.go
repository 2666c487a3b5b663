package recycle

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"weak"
)

// classBits divides each power of two into 16 size classes, so that a buffer
// wastes at most 1/16 of its size.
const classBits = 4

// Buffers is a pool of byte buffers. The zero value is ready for concurrent use.
type Buffers struct {
	classes [32 << classBits]List[Buffer]
}

// Buffer is a reference-counted byte slice. If a reference is never released,
// the garbage collector frees the buffer. Nil stands for memory that is not reused.
type Buffer struct {
	Bytes []byte
	refs  atomic.Int32
	pool  *Buffers
	list  *List[Buffer]

	mu   sync.Mutex
	kept []weak.Pointer[Buffer] // see Keep
}

// Get returns a buffer of size bytes with undefined contents and one reference.
func (p *Buffers) Get(size int32) *Buffer {
	shift := max(0, bits.Len32(uint32(size))-classBits-1)
	list := &p.classes[shift<<classBits+int(size>>shift)]
	b := list.Get()
	if b.list == nil {
		b.Bytes = make([]byte, size|(1<<shift-1))
		b.pool = p
		b.list = list
	}
	b.Bytes = b.Bytes[:size]
	b.refs.Store(1)
	return b
}

// Copy returns a copy of src, in a buffer of b's pool with one reference. If b is nil, so is that buffer.
func (b *Buffer) Copy(src []byte) ([]byte, *Buffer) {
	if b == nil {
		return slices.Clone(src), nil
	}
	copied := b.pool.Get(int32(len(src)))
	copy(copied.Bytes, src)
	return copied.Bytes, copied
}

// Keep adds a reference to other, which lasts as long as any to b. If b is nil, it lasts forever. The caller must
// have a reference to both.
//
// That prevents only the reuse of other, and not its collection. A consumer has a reference to its latest response until
// its next poll, which would otherwise keep a whole transaction in memory that no limit counts.
func (b *Buffer) Keep(other *Buffer) {
	other.Retain()
	if b != nil && other != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.kept = append(b.kept, weak.Make(other))
	}
}

// Retain adds a reference.
func (b *Buffer) Retain() {
	if b != nil {
		b.refs.Add(1)
	}
}

// Release drops a reference. The last one returns the buffer to its pool.
func (b *Buffer) Release() {
	if b == nil || b.refs.Add(-1) != 0 {
		return
	}
	for _, other := range b.kept {
		other.Value().Release()
	}
	b.kept = nil
	Poison(b.Bytes)
	b.list.Put(b)
}

// PoisonByte is the value that Poison writes.
const PoisonByte = 0xdb

// Poison overwrites released memory if [Poisoning] is true.
func Poison(b []byte) {
	if !Poisoning || len(b) == 0 {
		return
	}
	b[0] = PoisonByte
	for n := 1; n < len(b); n *= 2 {
		copy(b[n:], b[:n])
	}
}
