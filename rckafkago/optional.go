package rckafkago

import (
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
)

// yieldTime is how long the consumer may take to close its optional connections and to retry, once
// a connection that it needs has been refused.
const yieldTime = 5 * time.Second

// optionalConns is the hook of the consumer's optional connections, those of read-ahead. They count
// in Stats, but never as failures: kafka-go would not have opened them.
type optionalConns struct {
	monitor *monitor

	mu     sync.Mutex
	open   int       // a failed login reports its end first, so this can be negative for a moment
	usedAt time.Time // of the latest request or disconnect; covers logins, which open lacks
}

var _ broker.SplitHook = (*monitor)(nil)

// ForOptionalConnections implements broker.SplitHook.
func (m *monitor) ForOptionalConnections() kgo.Hook { return &m.optional }

// mayCrowdOut reports whether the connections may be why another one is refused.
func (o *optionalConns) mayCrowdOut() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.open > 0 || time.Since(o.usedAt) < yieldTime
}

func (o *optionalConns) use(opened int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.open += opened
	o.usedAt = time.Now()
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (o *optionalConns) OnBrokerConnect(_ kgo.BrokerMetadata, took time.Duration, conn net.Conn, _ error) {
	o.monitor.countDial(took)
	if conn != nil {
		o.use(1)
	}
}

// OnBrokerDisconnect implements kgo.HookBrokerDisconnect.
func (o *optionalConns) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) { o.use(-1) }

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (o *optionalConns) OnBrokerWrite(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	o.use(0)
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (o *optionalConns) OnBrokerE2E(b kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	if e.Err() == nil {
		o.monitor.OnBrokerE2E(b, key, e)
	}
}
