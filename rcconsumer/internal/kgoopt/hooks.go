package kgoopt

import (
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// SetsHooks reports whether opt is a non-empty kgo.WithHooks.
func SetsHooks(opt kgo.Opt) bool {
	hooks := 0
	read := func(cl *kgo.Client) { hooks = len(Value[[]kgo.Hook](cl, kgo.WithHooks)) }
	// An option that is invalid in isolation cannot be WithHooks, so the error is
	// irrelevant.
	_ = Inspect(read, opt)
	return hooks > 1
}

// WithoutPollStart returns hooks with their OnPollStart methods hidden from kgo.
func WithoutPollStart(hooks []kgo.Hook) []kgo.Hook {
	filtered := make([]kgo.Hook, len(hooks))
	for i, h := range hooks {
		filtered[i] = h
		if _, ok := h.(kgo.HookPollStart); ok {
			filtered[i] = filteredHook{h}
		}
	}
	return filtered
}

// filteredHook forwards all kgo hooks except OnPollStart and the fetch hooks,
// which a client that does not fetch never calls.
type filteredHook struct{ hook kgo.Hook }

// forward calls fn if the hook implements T.
func forward[T any](f filteredHook, fn func(T)) {
	if h, ok := f.hook.(T); ok {
		fn(h)
	}
}

func (f filteredHook) OnNewClient(cl *kgo.Client) {
	forward(f, func(h kgo.HookNewClient) { h.OnNewClient(cl) })
}

func (f filteredHook) OnClientClosed(cl *kgo.Client) {
	forward(f, func(h kgo.HookClientClosed) { h.OnClientClosed(cl) })
}

func (f filteredHook) OnBrokerConnect(m kgo.BrokerMetadata, d time.Duration, conn net.Conn, err error) {
	forward(f, func(h kgo.HookBrokerConnect) { h.OnBrokerConnect(m, d, conn, err) })
}

func (f filteredHook) OnBrokerDisconnect(m kgo.BrokerMetadata, conn net.Conn) {
	forward(f, func(h kgo.HookBrokerDisconnect) { h.OnBrokerDisconnect(m, conn) })
}

func (f filteredHook) OnBrokerWrite(m kgo.BrokerMetadata, k int16, n int, wait, write time.Duration, err error) {
	forward(f, func(h kgo.HookBrokerWrite) { h.OnBrokerWrite(m, k, n, wait, write, err) })
}

func (f filteredHook) OnBrokerRead(m kgo.BrokerMetadata, k int16, n int, wait, read time.Duration, err error) {
	forward(f, func(h kgo.HookBrokerRead) { h.OnBrokerRead(m, k, n, wait, read, err) })
}

func (f filteredHook) OnBrokerE2E(m kgo.BrokerMetadata, k int16, e kgo.BrokerE2E) {
	forward(f, func(h kgo.HookBrokerE2E) { h.OnBrokerE2E(m, k, e) })
}

func (f filteredHook) OnBrokerThrottle(m kgo.BrokerMetadata, d time.Duration, after bool) {
	forward(f, func(h kgo.HookBrokerThrottle) { h.OnBrokerThrottle(m, d, after) })
}

func (f filteredHook) OnGroupManageError(err error) {
	forward(f, func(h kgo.HookGroupManageError) { h.OnGroupManageError(err) })
}

func (f filteredHook) OnProduceBatchWritten(m kgo.BrokerMetadata, topic string, partition int32, b kgo.ProduceBatchMetrics) {
	forward(f, func(h kgo.HookProduceBatchWritten) { h.OnProduceBatchWritten(m, topic, partition, b) })
}

func (f filteredHook) OnProduceRecordBuffered(r *kgo.Record) {
	forward(f, func(h kgo.HookProduceRecordBuffered) { h.OnProduceRecordBuffered(r) })
}

func (f filteredHook) OnProduceRecordPartitioned(r *kgo.Record, leader int32) {
	forward(f, func(h kgo.HookProduceRecordPartitioned) { h.OnProduceRecordPartitioned(r, leader) })
}

func (f filteredHook) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	forward(f, func(h kgo.HookProduceRecordUnbuffered) { h.OnProduceRecordUnbuffered(r, err) })
}
