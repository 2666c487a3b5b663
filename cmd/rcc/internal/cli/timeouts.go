package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const raiseTimeout = "a request timed out; if the broker is only slow, raise the timeout, for example with "

// TimeoutHint says how to wait longer for a response.
const TimeoutHint = raiseTimeout + "-X request.timeout.ms=60000"

// IsTimeout reports whether err is an expired deadline of a context or a connection.
func IsTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// NameTimeout adds "timed out" to the text of a context's deadline. It returns other errors unchanged.
func NameTimeout(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("timed out: %w", err)
	}
	return err
}

// timeoutWatcher is a kgo hook that records a response that did not arrive in time. It also
// sees the timeouts that a command reports in its output, or as a consequence.
type timeoutWatcher struct{ seen atomic.Bool }

// OnBrokerRead implements [kgo.HookBrokerRead].
func (w *timeoutWatcher) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, _ int, _, _ time.Duration, err error) {
	if IsTimeout(err) {
		w.seen.Store(true)
	}
}

// TakeTimeout reports whether a response has timed out since the previous call.
func (a *App) TakeTimeout() bool { return a.timeouts.seen.Swap(false) }

// recordTimeout records err if it is the timeout of a response. kgo's hook may run after the
// request has returned, or not see the timeout if the client is closed at once.
func (a *App) recordTimeout(err error) {
	if IsTimeout(err) && a.connState.wasConnected(err) {
		a.timeouts.seen.Store(true)
	}
}

// withTimeoutHint adds [TimeoutHint] to a hint, which may be empty, if a response timed out.
func (a *App) withTimeoutHint(hint string) string {
	if !a.TakeTimeout() {
		return hint
	}
	if hint != "" {
		hint += "; "
	}
	if strings.HasPrefix(a.Command, "rcc check") && a.Command != "rcc check audit" && a.Command != "rcc check cleanup" {
		return hint + raiseTimeout + "--slow 3" // the scenarios have timeouts of their own
	}
	return hint + TimeoutHint
}
