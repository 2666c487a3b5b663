package rctest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ErrorHook records the errors passed to OnFetchError.
type ErrorHook struct {
	mu  sync.Mutex
	All []error
}

func (h *ErrorHook) OnFetchError(_ string, _ int32, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.All = append(h.All, err)
}

// Errors returns the errors so far.
func (h *ErrorHook) Errors() []error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.All)
}

func (h *ErrorHook) Saw(target error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.All, func(err error) bool { return errors.Is(err, target) })
}

func (h *ErrorHook) First() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.All) == 0 {
		return nil
	}
	return h.All[0]
}

func (h *ErrorHook) Count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.All)
}

// ResetHook records offset resets as {from, to} pairs.
type ResetHook struct {
	mu     sync.Mutex
	resets [][2]int64
}

func (h *ResetHook) OnOffsetReset(_ string, _ int32, from, to int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.resets = append(h.resets, [2]int64{from, to})
}

func (h *ResetHook) All() [][2]int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.resets)
}

// CountingHook tallies calls of kgo's hooks.
type CountingHook struct {
	Mu                                    sync.Mutex
	Buffered, Unbuffered, Polled, Started int
	Created, Closed                       []*kgo.Client
	Written                               map[int16]int
}

func (h *CountingHook) Locked(fn func()) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	fn()
}

func (h *CountingHook) OnFetchRecordBuffered(*kgo.Record) { h.Locked(func() { h.Buffered++ }) }

func (h *CountingHook) OnFetchRecordUnbuffered(_ *kgo.Record, polled bool) {
	h.Locked(func() {
		h.Unbuffered++
		if polled {
			h.Polled++
		}
	})
}

func (h *CountingHook) OnPollStart(context.Context) { h.Locked(func() { h.Started++ }) }

func (h *CountingHook) OnNewClient(cl *kgo.Client) {
	h.Locked(func() { h.Created = append(h.Created, cl) })
}

func (h *CountingHook) OnClientClosed(cl *kgo.Client) {
	h.Locked(func() { h.Closed = append(h.Closed, cl) })
}

func (h *CountingHook) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	h.Locked(func() {
		if h.Written == nil {
			h.Written = make(map[int16]int)
		}
		h.Written[key]++
	})
}

// EventLog records events in order.
type EventLog struct {
	mu    sync.Mutex
	lines []string
}

func (events *EventLog) Logf(format string, args ...any) {
	events.mu.Lock()
	defer events.mu.Unlock()
	events.lines = append(events.lines, fmt.Sprintf(format, args...))
}

func (events *EventLog) Lines() []string {
	events.mu.Lock()
	defer events.mu.Unlock()
	return slices.Clone(events.lines)
}

// WarningLog is a kgo.Logger that keeps the messages of warnings and errors.
type WarningLog struct{ EventLog }

func (*WarningLog) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (l *WarningLog) Log(_ kgo.LogLevel, msg string, _ ...any) { l.Logf("%s", msg) }
