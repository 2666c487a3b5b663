package kgoopt

import (
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kgovalue"
)

// ReplaceHooks returns opts with other hooks. Hooks accumulate, so a later option
// could not replace them.
func ReplaceHooks(opts []kgo.Opt, hooks []kgo.Hook) []kgo.Opt {
	setsHooks := func(cl *kgo.Client) bool { return len(WithoutProbe(kgovalue.WithHooks.Of(cl))) > 0 }
	return append(without(opts, setsHooks), kgo.WithHooks(hooks...))
}

// WithoutPollStart returns hooks with their OnPollStart methods hidden from kgo.
func WithoutPollStart(hooks []kgo.Hook) (filtered []kgo.Hook) {
	for _, h := range hooks {
		if _, ok := h.(kgo.HookPollStart); ok {
			h = lifecycleHook{filteredHook{h}}
		}
		filtered = append(filtered, h)
	}
	return filtered
}

// withoutLifecycle is like WithoutPollStart, and also hides OnNewClient and
// OnClientClosed.
func withoutLifecycle(hooks []kgo.Hook) (filtered []kgo.Hook) {
	for _, h := range hooks {
		switch h.(type) {
		case kgo.HookPollStart, kgo.HookNewClient, kgo.HookClientClosed:
			h = filteredHook{h}
		}
		filtered = append(filtered, h)
	}
	return filtered
}

// MapConns returns hooks that get the result of fn in place of each connection.
func MapConns(hooks []kgo.Hook, fn func(net.Conn) net.Conn) (mapped []kgo.Hook) {
	for _, h := range hooks {
		switch h.(type) {
		case kgo.HookBrokerConnect, kgo.HookBrokerDisconnect:
			h = &connHook{lifecycleHook{filteredHook{h}}, fn}
		}
		mapped = append(mapped, h)
	}
	return mapped
}

type connHook struct {
	lifecycleHook
	mapConn func(net.Conn) net.Conn
}

func (h *connHook) OnBrokerConnect(m kgo.BrokerMetadata, d time.Duration, conn net.Conn, err error) {
	h.lifecycleHook.OnBrokerConnect(m, d, h.mapConn(conn), err)
}

func (h *connHook) OnBrokerDisconnect(m kgo.BrokerMetadata, conn net.Conn) {
	h.lifecycleHook.OnBrokerDisconnect(m, h.mapConn(conn))
}

// filteredHook forwards the hooks for brokers, groups, producing and fetching. The last are
// for a client that the application creates from kgo.Client.Opts.
type filteredHook struct{ hook kgo.Hook }

// lifecycleHook also forwards OnNewClient and OnClientClosed.
type lifecycleHook struct{ filteredHook }

// forward calls fn if the hook implements T.
func forward[T any](f filteredHook, fn func(T)) {
	if h, ok := f.hook.(T); ok {
		fn(h)
	}
}

func (f lifecycleHook) OnNewClient(cl *kgo.Client) {
	forward(f.filteredHook, func(h kgo.HookNewClient) { h.OnNewClient(cl) })
}

func (f lifecycleHook) OnClientClosed(cl *kgo.Client) {
	forward(f.filteredHook, func(h kgo.HookClientClosed) { h.OnClientClosed(cl) })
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

func (f filteredHook) OnFetchBatchRead(m kgo.BrokerMetadata, topic string, partition int32, b kgo.FetchBatchMetrics) {
	forward(f, func(h kgo.HookFetchBatchRead) { h.OnFetchBatchRead(m, topic, partition, b) })
}

func (f filteredHook) OnFetchRecordBuffered(r *kgo.Record) {
	forward(f, func(h kgo.HookFetchRecordBuffered) { h.OnFetchRecordBuffered(r) })
}

func (f filteredHook) OnFetchRecordUnbuffered(r *kgo.Record, polled bool) {
	forward(f, func(h kgo.HookFetchRecordUnbuffered) { h.OnFetchRecordUnbuffered(r, polled) })
}
