package rcconsumer

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

const (
	// minAddressInterval is the shortest time between two refreshes of a client's addresses.
	minAddressInterval = 500 * time.Millisecond
	// overdueAfter is how long a commit or a step of a transaction may take before the
	// addresses are refreshed.
	overdueAfter = time.Second
)

// addressRefresher keeps the broker addresses of a group's kgo clients current.
//
// kgo takes addresses from Metadata responses only, and requests those when a Fetch or
// Produce fails. Without help, a client would dial a coordinator at its old address until
// kgo.MetadataMaxAge, unless it happens to use that broker as a leader too.
type addressRefresher struct {
	// Both have capacity 1:
	member   chan struct{}
	producer chan struct{} // has a receiver only in a session
}

func newAddressRefresher() addressRefresher {
	return addressRefresher{member: make(chan struct{}, 1), producer: make(chan struct{}, 1)}
}

// refresh schedules a refresh of all clients.
func (r addressRefresher) refresh() {
	notify.Signal(r.member)
	notify.Signal(r.producer)
}

// refreshProducer passes on a change that the member has learned.
func (r addressRefresher) refreshProducer() { notify.Signal(r.producer) }

// refreshIfOverdue refreshes the addresses while a step is overdue, until done is called.
func (r addressRefresher) refreshIfOverdue() (done func()) {
	return notify.Repeat(overdueAfter, overdueAfter, r.refresh)
}

// start starts a goroutine for each client, so that neither waits for the other.
func (r addressRefresher) start(c *Consumer) {
	c.spawn(func(ctx context.Context) { refreshAddresses(ctx, c.cl, r.member) })
	if c.session != nil {
		c.spawn(func(ctx context.Context) { refreshAddresses(ctx, c.producerKgo, r.producer) })
	}
}

// refreshAddresses sends a Metadata request without topics for each signal. kgo applies
// the response, and fails the requests in flight to an old address.
func refreshAddresses(ctx context.Context, cl *kgo.Client, wake <-chan struct{}) {
	for {
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
		// The request that needs the address reports a failure.
		_, _ = broker.HedgeSlow(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
			return newMetadataRequest(nil).RequestWith(ctx, cl)
		})
		notify.Sleep(ctx, minAddressInterval, nil)
	}
}
