package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
)

// advertisedWatcher is a kgo hook that records the addresses from metadata to which no connection
// has ever succeeded. A command's error cannot show them: it may be a later timeout, or only a row
// of the output.
type advertisedWatcher struct {
	mu          sync.Mutex
	reached     map[string]bool // by address
	unreachable []unreachableBroker
}

type unreachableBroker struct {
	id      int32
	address string
	warned  bool
}

func (b unreachableBroker) hint() string {
	return fmt.Sprintf("check advertised.listeners of broker %d, and that it is running: it advertises %s, where this machine reaches no broker", b.id, b.address)
}

// OnBrokerConnect implements [kgo.HookBrokerConnect].
func (w *advertisedWatcher) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	w.record(meta.NodeID, net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port))), err)
}

// record takes the result of a connection attempt. A seed has a negative ID.
func (w *advertisedWatcher) record(id int32, address string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	same := func(b unreachableBroker) bool { return b.address == address }
	switch {
	case err == nil:
		w.reached[address] = true
		w.unreachable = slices.DeleteFunc(w.unreachable, same)
	case id >= 0 && reachedNoBroker(err) && !w.reached[address] && !slices.ContainsFunc(w.unreachable, same):
		w.unreachable = append(w.unreachable, unreachableBroker{id: id, address: address})
	}
}

// hint returns the hint for the first unreachable broker, or "" if there is none.
func (w *advertisedWatcher) hint() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.unreachable) == 0 {
		return ""
	}
	return w.unreachable[0].hint()
}

// takeNewHints returns the hint for each unreachable broker once.
func (w *advertisedWatcher) takeNewHints() (hints []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, b := range w.unreachable {
		if !b.warned {
			w.unreachable[i].warned = true
			hints = append(hints, b.hint())
		}
	}
	return hints
}

// reachedNoBroker reports whether a wrong address can explain the failure of a new connection.
// A port forwarder without a target, such as Docker's, accepts the connection and then closes it.
func reachedNoBroker(err error) bool {
	if errors.Is(err, context.Canceled) || broker.IsDialCancelled(err) || IsSASLError(err) {
		return false
	}
	return isDialError(err) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		broker.IsOtherProtocol(err) || broker.IsPlaintextToTLS(err)
}

// RecordBrokerFailure records a failed connection to an address from metadata, for a client
// that does not call kgo's hooks.
func (a *App) RecordBrokerFailure(id int32, address string, err error) {
	a.advertised.record(id, address, err)
}

// WarnUnreachable prints a hint for each unreachable address from metadata, once. It is for the
// commands that keep retrying; [App.Exit] prints the hint for the others.
func (a *App) WarnUnreachable() {
	for _, hint := range a.advertised.takeNewHints() {
		a.printHint(hint)
	}
}

// advertisedAdvice returns a hint if an address from metadata can have caused err.
func (a *App) advertisedAdvice(err error) string {
	if hint := a.advertised.hint(); hint != "" && (reachedNoBroker(err) || IsTimeout(err)) {
		return hint
	}
	// The address has worked before, or kgo's hook has not run yet.
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || op.Op != "dial" || op.Addr == nil || !a.connState.responded.Load() {
		return ""
	}
	if seeds, _ := a.Seeds(); slices.Contains(seeds, op.Addr.String()) {
		return ""
	}
	return fmt.Sprintf("check that the broker at %s is running, and its advertised.listeners", op.Addr)
}
