package pass

import (
	"unsafe"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/recycle"
)

// RecordSize is the size of a kgo.Record and a pointer to it, in bytes.
const RecordSize = int64(unsafe.Sizeof(kgo.Record{}) + unsafe.Sizeof(&kgo.Record{}))

const headerSize = int64(unsafe.Sizeof(kgo.RecordHeader{}))

// Arena is reusable memory for decoded records. Requests that do not fit are
// served from the heap, and Reset resizes the arena for the next use. A nil
// Arena always uses the heap.
type Arena struct {
	records region[kgo.Record]
	headers region[kgo.RecordHeader]
	bytes   region[byte]
}

// Reset invalidates all records that were decoded into the arena.
func (a *Arena) Reset() {
	clear(a.records.buf)
	clear(a.headers.buf)
	recycle.Poison(a.bytes.buf)
	a.records.reset()
	a.headers.reset()
	a.bytes.reset()
}

// Unused returns the size of the arena's free memory, in bytes.
func (a *Arena) Unused() int64 {
	return int64(a.records.free())*RecordSize + int64(a.headers.free())*headerSize + int64(a.bytes.free())
}

func (a *Arena) newRecords(n int) []kgo.Record {
	if a == nil {
		return make([]kgo.Record, n)
	}
	return a.records.take(n)
}

func (a *Arena) newHeaders(n int) []kgo.RecordHeader {
	if a == nil {
		return make([]kgo.RecordHeader, n)
	}
	return a.headers.take(n)
}

// Decompress implements batchdecode.Decompressor with the built-in codecs.
func (a *Arena) Decompress(c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	if a == nil {
		return sharedCodec.Decompress(c, src, limit)
	}
	r := &a.bytes
	tail := r.buf[len(r.buf):]
	out, err := sharedCodec.DecompressInto(tail, c, src, limit)
	if unsafe.SliceData(out) == unsafe.SliceData(tail) {
		r.buf = r.buf[:len(r.buf)+len(out)]
	}
	r.demand += len(out)
	return out, err
}

// Limits on the size of a region, in bytes.
const (
	maxRegion     = 16 << 20
	maxIdleRegion = 16 << 10 // a larger region is freed if most of it was not needed
)

// region is a bump allocator.
type region[T kgo.Record | kgo.RecordHeader | byte] struct {
	buf    []T // the allocated elements
	demand int // elements requested since the last reset
}

func (r *region[T]) free() int { return cap(r.buf) - len(r.buf) }

func (r *region[T]) take(n int) []T {
	r.demand += n
	if n > r.free() {
		return make([]T, n)
	}
	r.buf = r.buf[:len(r.buf)+n]
	return r.buf[len(r.buf)-n:]
}

func (r *region[T]) reset() {
	size := int(unsafe.Sizeof(r.buf[0]))
	switch {
	case r.demand > maxRegion/size, cap(r.buf) > max(maxIdleRegion/size, 8*r.demand):
		r.buf = nil
	case r.demand > cap(r.buf):
		r.buf = make([]T, r.demand+r.demand/4)
	}
	r.buf = r.buf[:0]
	r.demand = 0
}
