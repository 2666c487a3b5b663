package rcconsumer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// errorHook records the errors passed to OnFetchError.
type errorHook struct {
	mu  sync.Mutex
	all []error
}

func (h *errorHook) OnFetchError(_ string, _ int32, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, err)
}

// errors returns the errors so far.
func (h *errorHook) errors() []error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.all)
}

func (h *errorHook) saw(target error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.all, func(err error) bool { return errors.Is(err, target) })
}

func (h *errorHook) first() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.all) == 0 {
		return nil
	}
	return h.all[0]
}

func (h *errorHook) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.all)
}

// resetHook records offset resets as {from, to} pairs.
type resetHook struct {
	mu     sync.Mutex
	resets [][2]int64
}

func (h *resetHook) OnOffsetReset(_ string, _ int32, from, to int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.resets = append(h.resets, [2]int64{from, to})
}

func (h *resetHook) all() [][2]int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.resets)
}

// countingHook tallies calls of kgo's hooks.
type countingHook struct {
	mu                                    sync.Mutex
	buffered, unbuffered, polled, started int
	created, closed                       []*kgo.Client
	written                               map[int16]int
}

func (h *countingHook) locked(fn func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn()
}

func (h *countingHook) OnFetchRecordBuffered(*kgo.Record) { h.locked(func() { h.buffered++ }) }

func (h *countingHook) OnFetchRecordUnbuffered(_ *kgo.Record, polled bool) {
	h.locked(func() {
		h.unbuffered++
		if polled {
			h.polled++
		}
	})
}

func (h *countingHook) OnPollStart(context.Context) { h.locked(func() { h.started++ }) }

func (h *countingHook) OnNewClient(cl *kgo.Client) {
	h.locked(func() { h.created = append(h.created, cl) })
}

func (h *countingHook) OnClientClosed(cl *kgo.Client) {
	h.locked(func() { h.closed = append(h.closed, cl) })
}

func (h *countingHook) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	h.locked(func() {
		if h.written == nil {
			h.written = make(map[int16]int)
		}
		h.written[key]++
	})
}

// eventLog records events in order.
type eventLog struct {
	mu    sync.Mutex
	lines []string
}

func (events *eventLog) logf(format string, args ...any) {
	events.mu.Lock()
	defer events.mu.Unlock()
	events.lines = append(events.lines, fmt.Sprintf(format, args...))
}

func (events *eventLog) read() []string {
	events.mu.Lock()
	defer events.mu.Unlock()
	return slices.Clone(events.lines)
}

// warningLog is a kgo.Logger that keeps the messages of warnings and errors.
type warningLog struct{ eventLog }

func (*warningLog) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (l *warningLog) Log(_ kgo.LogLevel, msg string, _ ...any) { l.logf("%s", msg) }
