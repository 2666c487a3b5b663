package main

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// pools implements both of kgo's pools. One size class is enough, because the
// batches of a workload are alike.
type pools struct {
	records freeList[kgo.Record]
	buffers freeList[byte]
}

var (
	_ kgo.PoolRecords         = (*pools)(nil)
	_ kgo.PoolDecompressBytes = (*pools)(nil)
)

func (p *pools) GetRecords(n int) []kgo.Record { return p.records.get(n) }
func (p *pools) PutRecords(s []kgo.Record)     { p.records.put(s) }
func (p *pools) PutDecompressBytes(s []byte)   { p.buffers.put(s) }

func (p *pools) GetDecompressBytes(compressed []byte, _ kgo.CompressionCodecType) []byte {
	return p.buffers.get(4 * len(compressed))
}

type freeList[T byte | kgo.Record] struct {
	mu   sync.Mutex
	free [][]T
}

// get returns a used slice, which kgo grows if necessary, or a new one of capacity n.
func (l *freeList[T]) get(n int) []T {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := len(l.free) - 1
	if last < 0 {
		return make([]T, 0, n)
	}
	s := l.free[last]
	l.free = l.free[:last]
	return s
}

func (l *freeList[T]) put(s []T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free = append(l.free, s[:0])
}
