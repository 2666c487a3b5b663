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
	all []error
}

// OnFetchError records the error.
func (h *ErrorHook) OnFetchError(_ string, _ int32, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, err)
}

// Errors returns the errors so far.
func (h *ErrorHook) Errors() []error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.all)
}

// Saw reports whether an error so far matches target.
func (h *ErrorHook) Saw(target error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.all, func(err error) bool { return errors.Is(err, target) })
}

// First returns the first error, or nil.
func (h *ErrorHook) First() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.all) == 0 {
		return nil
	}
	return h.all[0]
}

// Count returns the number of errors so far.
func (h *ErrorHook) Count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.all)
}

// ResetHook records offset resets as {from, to} pairs.
type ResetHook struct {
	mu     sync.Mutex
	resets [][2]int64
}

// OnOffsetReset records the reset.
func (h *ResetHook) OnOffsetReset(_ string, _ int32, from, to int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.resets = append(h.resets, [2]int64{from, to})
}

// All returns the resets so far.
func (h *ResetHook) All() [][2]int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.resets)
}

// CountingHook tallies calls of kgo's hooks.
type CountingHook struct {
	Buffered, Unbuffered, Polled, Started int
	Created, Closed                       []*kgo.Client
	Written                               map[int16]int // requests by API key

	mu sync.Mutex
}

// Lock takes the lock that guards the fields.
func (h *CountingHook) Lock() { h.mu.Lock() }

// Unlock releases the lock.
func (h *CountingHook) Unlock() { h.mu.Unlock() }

// Locked runs fn under the lock.
func (h *CountingHook) Locked(fn func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn()
}

// OnFetchRecordBuffered counts in Buffered.
func (h *CountingHook) OnFetchRecordBuffered(*kgo.Record) { h.Locked(func() { h.Buffered++ }) }

// OnFetchRecordUnbuffered counts in Unbuffered and Polled.
func (h *CountingHook) OnFetchRecordUnbuffered(_ *kgo.Record, polled bool) {
	h.Locked(func() {
		h.Unbuffered++
		if polled {
			h.Polled++
		}
	})
}

// OnPollStart counts in Started.
func (h *CountingHook) OnPollStart(context.Context) { h.Locked(func() { h.Started++ }) }

// OnNewClient appends to Created.
func (h *CountingHook) OnNewClient(cl *kgo.Client) {
	h.Locked(func() { h.Created = append(h.Created, cl) })
}

// OnClientClosed appends to Closed.
func (h *CountingHook) OnClientClosed(cl *kgo.Client) {
	h.Locked(func() { h.Closed = append(h.Closed, cl) })
}

// OnBrokerWrite counts in Written.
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

// Logf records an event.
func (events *EventLog) Logf(format string, args ...any) {
	events.mu.Lock()
	defer events.mu.Unlock()
	events.lines = append(events.lines, fmt.Sprintf(format, args...))
}

// Lines returns the events so far.
func (events *EventLog) Lines() []string {
	events.mu.Lock()
	defer events.mu.Unlock()
	return slices.Clone(events.lines)
}

// WarningLog is a kgo.Logger that keeps the messages of warnings and errors.
type WarningLog struct{ EventLog }

// Level implements kgo.Logger.
func (*WarningLog) Level() kgo.LogLevel { return kgo.LogLevelWarn }

// Log implements kgo.Logger.
func (l *WarningLog) Log(_ kgo.LogLevel, msg string, _ ...any) { l.Logf("%s", msg) }

// Quiet keeps a hold out of the default log.
func Quiet() kgo.Opt { return kgo.WithLogger(new(WarningLog)) }
