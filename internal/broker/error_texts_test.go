package broker_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// fetchWrites receives a value for each Fetch request that a client has written.
type fetchWrites chan struct{}

func (w fetchWrites) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.Fetch {
		w <- struct{}{}
	}
}

func TestRequestBehindACancelledOneHasADeadConnection(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		return nil, nil, true // no response
	})
	written := make(fetchWrites, 2)
	seed := c.Client(t, kgo.WithHooks(written)).SeedBrokers()[0]
	errs := make(chan error, 2)
	first, cancel := context.WithCancel(t.Context())
	for _, ctx := range []context.Context{first, t.Context()} {
		go func() {
			_, err := kmsg.NewPtrFetchRequest().RequestWith(ctx, seed)
			errs <- err
		}()
		<-written
	}
	cancel()
	err := errors.Join(<-errs, <-errs)
	require.True(t, broker.IsConnectionDead(err), "%v", err)
}

func TestCancelledDial(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := new(net.Dialer).DialContext(ctx, "tcp", kafkatest.Fake(t, kafkatest.Config{}).Addrs()[0])
	require.True(t, broker.IsDialCancelled(err), "%v", err)
}
