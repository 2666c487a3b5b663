package rcconsumer

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

const (
	// The time between two refreshes of a client's addresses doubles within these bounds, for
	// as long as there is a cause.
	minAddressInterval = 500 * time.Millisecond
	maxAddressInterval = 8 * time.Second
	// addressTimeout ends kgo's retries of a refresh. It leaves time for four attempts, because
	// kgo may choose one broker three times in a row: last in one round, as a seed, and first in the next.
	addressTimeout = 4 * broker.SlowAfter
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
	// All have capacity 1. The last two have a receiver only in a session.
	member   chan struct{}
	producer chan struct{}
	changed  chan struct{} // ends the producer's backoff
}

func newAddressRefresher() addressRefresher {
	return addressRefresher{member: make(chan struct{}, 1), producer: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

// refresh schedules a refresh of all clients.
func (r addressRefresher) refresh() {
	notify.Signal(r.member)
	notify.Signal(r.producer)
}

// refreshProducer passes on a change that the member has learned.
func (r addressRefresher) refreshProducer() {
	notify.Signal(r.producer)
	notify.Signal(r.changed)
}

// refreshIfOverdue refreshes the addresses while a step is overdue, until done is called.
func (r addressRefresher) refreshIfOverdue() (done func()) {
	return notify.Repeat(overdueAfter, overdueAfter, r.refresh)
}

// start starts a goroutine for each client, so that neither waits for the other.
func (r addressRefresher) start(c *Consumer) {
	c.spawn(func(ctx context.Context) { c.refreshAddresses(ctx, c.cl, r.member, nil) })
	if c.session != nil {
		c.spawn(func(ctx context.Context) { c.refreshAddresses(ctx, c.producerKgo, r.producer, r.changed) })
	}
}

// onLostBroker refreshes the addresses, because a broker may have moved.
func (c *Consumer) onLostBroker() {
	if !c.awaitsFirstJoin() {
		c.addresses.refresh()
	}
}

// awaitsFirstJoin reports whether kgo knows the brokers, and has yet to reach the group or to fail at
// that. A failure must then cause no Metadata request. kgo retries its lookups at the next broker, but
// each Metadata response shuffles their order, so that a retry could go to a hanging broker again.
func (c *Consumer) awaitsFirstJoin() bool {
	return c.group != nil && !c.monitor.GroupContacted() && !c.monitor.FirstResponse().IsZero()
}

// refreshAddresses refreshes a client's addresses for each signal of wake, with a backoff that
// a signal of urgent ends.
func (c *Consumer) refreshAddresses(ctx context.Context, cl *kgo.Client, wake, urgent <-chan struct{}) {
	refreshes := 0
	for {
		idleSince := time.Now()
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
		if time.Since(idleSince) >= maxAddressInterval {
			refreshes = 0
		}
		refreshes++
		pause := backoff.Exponential(refreshes, minAddressInterval, maxAddressInterval)
		switch {
		case c.meta.failures.Load().Active(): // no broker responds, and metadata.run retries
		case cl == c.cl && c.meta.dueWithin(pause): // that response has the addresses too
		default:
			c.requestAddresses(ctx, cl)
		}
		contexts.SleepUnless(ctx, pause, urgent)
	}
}

// requestAddresses sends a Metadata request without topics. kgo applies the response, and fails
// the requests in flight to an old address. A failure is reported by the request that needs
// the address.
func (c *Consumer) requestAddresses(ctx context.Context, cl *kgo.Client) {
	ctx, cancel := context.WithTimeout(ctx, addressTimeout)
	defer cancel()
	resp, _ := broker.HedgeSlow(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		return newMetadataRequest(nil).RequestWith(ctx, cl)
	})
	c.report.observeCluster(resp)
}
