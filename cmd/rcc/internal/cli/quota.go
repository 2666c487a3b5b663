package cli

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// quotaWatcher is a kgo hook that says once that a quota slows the command.
type quotaWatcher struct {
	app *App

	mu        sync.Mutex
	until     time.Time // the end of the latest throttle time; zero if there was none
	announced bool      // the command has printed its first line, which the note follows
	noted     bool
}

// OnBrokerThrottle implements [kgo.HookBrokerThrottle].
func (w *quotaWatcher) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, _ bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if until := time.Now().Add(d); until.After(w.until) {
		w.until = until
	}
	w.noteLocked()
}

// allowNote prints the note now or at the first throttle.
func (w *quotaWatcher) allowNote() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.announced = true
	w.noteLocked()
}

func (w *quotaWatcher) noteLocked() {
	if w.announced && !w.noted && !w.until.IsZero() {
		w.noted = true
		w.app.Infof("a quota slows this command: a broker throttles its requests")
	}
}

// ThrottledWithin reports whether a broker has made a client wait during the last d.
func (a *App) ThrottledWithin(d time.Duration) bool {
	a.quota.mu.Lock()
	defer a.quota.mu.Unlock()
	return time.Since(a.quota.until) < d
}
