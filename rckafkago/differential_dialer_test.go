package rckafkago_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// diffCallback is a function of the application that a dialer calls.
type diffCallback string

const (
	diffLookupHost diffCallback = "LookupHost"
	diffDialFunc   diffCallback = "DialFunc"
	diffSASLStart  diffCallback = "SASL Start"
	diffSASLNext   diffCallback = "SASL Next"
)

var diffCallbacks = []diffCallback{diffLookupHost, diffDialFunc, diffSASLStart, diffSASLNext}

// diffHooks implements the callbacks of a dialer, of which one can be made to hang.
type diffHooks struct {
	network *diffNetwork
	pending atomic.Pointer[diffHang] // nil once it has begun
}

func (h *diffHooks) dialer(timeout time.Duration) *kafka.Dialer {
	return &kafka.Dialer{ClientID: diffReaderID, Timeout: timeout, Resolver: h, DialFunc: h.dial, SASLMechanism: h}
}

func (h *diffHooks) call(ctx context.Context, callback diffCallback) error {
	hang := h.pending.Load()
	if hang == nil || hang.callback != callback || !h.pending.CompareAndSwap(hang, nil) {
		return nil
	}
	<-ctx.Done()
	if hang.ownError {
		return errors.New("the service has not responded")
	}
	return ctx.Err()
}

func (h *diffHooks) LookupHost(ctx context.Context, _ string) ([]string, error) {
	return nil, h.call(ctx, diffLookupHost)
}

func (h *diffHooks) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if err := h.call(ctx, diffDialFunc); err != nil {
		return nil, err
	}
	return h.network.dial(ctx, network, address)
}

func (*diffHooks) Name() string { return "PLAIN" }

func (h *diffHooks) Start(ctx context.Context) (sasl.StateMachine, []byte, error) {
	return h, []byte("token"), h.call(ctx, diffSASLStart)
}

func (h *diffHooks) Next(ctx context.Context, _ []byte) (bool, []byte, error) {
	return true, nil, h.call(ctx, diffSASLNext)
}

// acceptLogins makes a cluster accept any login, and require none.
func acceptLogins(c *kfake.Cluster) {
	for _, key := range []kmsg.Key{kmsg.SASLHandshake, kmsg.SASLAuthenticate} {
		c.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			return req.ResponseKind(), nil, true
		})
	}
}

// diffHang makes one call of a callback wait for its context.
type diffHang struct {
	callback diffCallback
	ownError bool // it does not return the context's error
	restart  bool // a new reader makes the call, not one that has lost its connections
}

func (s diffHang) String() string {
	cause := "a disconnect"
	if s.restart {
		cause = "a restart"
	}
	return fmt.Sprintf("%s hangs once after %s (with its own error: %t)", s.callback, cause, s.ownError)
}

func (s diffHang) kinds() []string {
	return []string{"hang: " + string(s.callback), fmt.Sprint("hang: restart ", s.restart), fmt.Sprint("hang: own error ", s.ownError)}
}

func (s diffHang) take(r *diffRun) bool {
	r.awaitCluster()
	ended := true
	if s.restart {
		ended = r.close()
		r.hooks.pending.Store(&s)
		r.open()
	} else {
		synctest.Wait() // for kafka-go's heartbeats and commits; see diffNetwork
		r.hooks.pending.Store(&s)
		r.network.fail(diffRefusing, r.Addrs())
		r.network.restore()
		r.trace.outages = append(r.trace.outages, diffPeriod{time.Now(), time.Now()})
	}
	return ended
}

const (
	// diffMaxConnections is what either reader needs of one broker.
	diffMaxConnections = 4
	// diffBacklogLatency and the size of a backlog make the consumer read ahead.
	diffBacklogLatency = 50 * time.Millisecond
	diffBacklogBytes   = 16e6
	diffBacklogPadding = 100e3
)

// diffCrowdedBacklog reads a backlog from distant brokers that refuse optional connections. It
// opens a reader with one seed, for which the fewest failures are an error.
type diffCrowdedBacklog struct{}

func (diffCrowdedBacklog) String() string {
	return fmt.Sprintf("restart, and read a backlog over a slow link, with at most %d connections to a broker", diffMaxConnections)
}

func (diffCrowdedBacklog) kinds() []string { return []string{"crowded backlog"} }

func (diffCrowdedBacklog) take(r *diffRun) bool {
	r.awaitCluster()
	closed := r.close()
	r.seeds = r.seeds[:1]
	r.produceLarge(r.program.readable()[0], diffBacklogBytes/diffBacklogPadding, diffBacklogPadding)
	r.network.crowd(diffMaxConnections, diffBacklogLatency)
	r.open()
	r.handling = 0
	ended := diffConsume{call: diffFetchMessage}.take(r)
	r.handling = diffHandling
	if r.network.uncrowd() > 0 {
		r.trace.covered = append(r.trace.covered, "refused connection")
	}
	return closed && ended
}
