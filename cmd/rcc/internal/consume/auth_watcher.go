package consume

import (
	"context"
	"sync"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// authWatcher keeps the first error that says that no broker will let this client
// in again: a password that was changed, a certificate that ended. The consumer
// itself goes on trying, as a service should; a command has to say so and end.
// It is a hook of the consumer. A nil one has heard of nothing.
type authWatcher struct {
	mu    sync.Mutex
	first error
	wake  context.CancelFunc // of the poll that waits for records, if one does
}

// OnFetchError implements [rcconsumer.HookFetchError].
func (w *authWatcher) OnFetchError(_ string, _ int32, err error) {
	if !cli.IsSASLError(err) && !cli.IsTLSError(err) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.first == nil {
		w.first = err
	}
	if w.wake != nil {
		w.wake()
	}
}

// setWakeup makes a refusal call wake, until the returned function is called. One
// that came before calls it at once.
func (w *authWatcher) setWakeup(wake context.CancelFunc) (unset func()) {
	if w == nil {
		return func() {}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.wake = wake
	if w.first != nil {
		wake()
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.wake = nil
	}
}

func (w *authWatcher) err() error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.first
}
