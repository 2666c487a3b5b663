package rckafkago

import (
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestOptionalConnectionsGetTimeToGiveWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newMonitor(&kafka.ReaderConfig{Brokers: []string{"b"}, MaxAttempts: 1}, new(kafka.ConsumerGroupConfig), func() {})
		go m.clock.run(t.Context())
		refuse := func(hook kgo.HookBrokerConnect) error {
			for range 3 {
				hook.OnBrokerConnect(kgo.BrokerMetadata{}, 0, nil, syscall.ECONNREFUSED)
			}
			return m.takeFailure()
		}
		require.NoError(t, refuse(&m.optional))
		require.Error(t, refuse(m))

		conn := new(net.TCPConn)
		m.optional.OnBrokerConnect(kgo.BrokerMetadata{}, 0, conn, nil)
		time.Sleep(time.Minute)
		require.NoError(t, refuse(m))
		time.Sleep(yieldTime)
		require.Error(t, refuse(m), "an open connection must not hide an outage")

		m.optional.OnBrokerDisconnect(kgo.BrokerMetadata{}, conn)
		time.Sleep(yieldTime)
		require.Error(t, refuse(m))
	})
}
