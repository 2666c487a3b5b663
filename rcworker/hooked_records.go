package rcworker

import (
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// hookedRecords tells kgo's hooks, which get only the record, how it was produced. A record of Produce needs no hook, and
// normally avoids the lock and the map, which would take a fifth of the CPU time of a handler that only produces.
type hookedRecords struct {
	// announced is a record between Async and the buffered hook, or nil.
	announced atomic.Pointer[kgo.Record]
	size      atomic.Int64 // of outputs

	mu sync.Mutex
	// outputs has the records of Kgo() and ProduceSync, whose promises we cannot wrap. A nil value stands for an announced
	// record that has found the field announced in use.
	outputs map[*kgo.Record]*output
}

// announce precedes the buffered hook of a record that is already counted.
func (h *hookedRecords) announce(r *kgo.Record) {
	if !h.announced.CompareAndSwap(nil, r) {
		h.put(r, nil)
	}
}

func (h *hookedRecords) put(r *kgo.Record, o *output) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.outputs == nil {
		h.outputs = make(map[*kgo.Record]*output)
	}
	h.outputs[r] = o
	h.size.Store(int64(len(h.outputs)))
}

// recognize reports whether the record has had announce or put, and ends its announcement.
func (h *hookedRecords) recognize(r *kgo.Record) bool {
	if h.announced.CompareAndSwap(r, nil) {
		return true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	o, known := h.outputs[r]
	if known && o == nil {
		h.deleteLocked(r)
	}
	return known
}

// take returns nil for a record of Produce.
func (h *hookedRecords) take(r *kgo.Record) *output {
	if h.size.Load() == 0 {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	o := h.outputs[r]
	h.deleteLocked(r)
	return o
}

func (h *hookedRecords) deleteLocked(r *kgo.Record) {
	delete(h.outputs, r)
	h.size.Store(int64(len(h.outputs)))
}
