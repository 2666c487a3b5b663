package consume

import (
	"context"
	"sync"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
)

// authWatcher is a consumer hook that records the first SASL or TLS failure,
// such as a changed password or an expired certificate. The consumer retries
// these indefinitely, which suits a service, but a CLI must report them and
// exit. A nil authWatcher reports no error.
type authWatcher struct {
	mu    sync.Mutex
	first error
	wake  context.CancelFunc // cancels the poll in progress; nil between polls
}

// OnFetchError implements [rcconsumer.HookFetchError].
func (w *authWatcher) OnFetchError(_ string, _ int32, err error) {
	if !cli.IsSASLError(err) && !broker.IsTLS(err) {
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

// setWakeup arranges for wake to be called on a failure until unset is called.
// It calls wake immediately if a failure is already recorded.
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
