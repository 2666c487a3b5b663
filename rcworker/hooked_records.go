package rcworker

import (
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// kgo's hooks get only the record. The types in this file tell them how it was produced.

// outputMap has outputs by their records. The zero value is empty, and then needs no lock for take.
type outputMap struct {
	size atomic.Int64

	mu      sync.Mutex
	outputs map[*kgo.Record]*output
}

func (m *outputMap) put(o *output) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.outputs == nil {
		m.outputs = make(map[*kgo.Record]*output)
	}
	m.outputs[o.record] = o
	m.size.Store(int64(len(m.outputs)))
}

func (m *outputMap) has(r *kgo.Record) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.outputs[r] != nil
}

// take removes a record's output, or returns nil.
func (m *outputMap) take(r *kgo.Record) *output {
	if m.size.Load() == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.outputs[r]
	delete(m.outputs, r)
	m.size.Store(int64(len(m.outputs)))
	return o
}

// announcements has the outputs between outputWatcher.Async and the buffered hook, which follows at once. So one field
// normally serves. A map for every record would take a fifth of the CPU time of a handler that only produces.
type announcements struct {
	first  atomic.Pointer[output]
	others outputMap
}

func (a *announcements) put(o *output) {
	if !a.first.CompareAndSwap(nil, o) {
		a.others.put(o)
	}
}

// take is like outputMap.take.
func (a *announcements) take(r *kgo.Record) *output {
	if o := a.first.Load(); o != nil && o.record == r && a.first.CompareAndSwap(o, nil) {
		return o
	}
	return a.others.take(r)
}
