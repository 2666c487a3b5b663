// Package recycle provides the free lists behind rcconsumer.ReuseRecords.
package recycle

import (
	"sync"
	"weak"
)

// List is a free list that does not keep its values alive, so idle memory never
// counts toward the live heap. A sync.Pool would hold on to a large buffer for
// each CPU. The zero value is empty. A List is safe for concurrent use.
type List[T any] struct {
	mu   sync.Mutex
	free []weak.Pointer[T]
}

// Get returns the most recently freed value, or a new zero value.
func (l *List[T]) Get() *T {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.free) > 0 {
		last := len(l.free) - 1
		v := l.free[last].Value()
		l.free = l.free[:last]
		if v != nil {
			return v
		}
	}
	return new(T)
}

// Put makes v available to Get.
func (l *List[T]) Put(v *T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free = append(l.free, weak.Make(v))
}
