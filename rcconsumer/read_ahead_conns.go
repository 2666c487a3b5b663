package rcconsumer

import (
	"context"
	"errors"
	"iter"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// rangeFetch is the request for a range, and then its response. It belongs to a connection from
// aheadConns.send until its event, and otherwise to the run.
type rangeFetch struct {
	stream  *aheadStream
	rng     *readahead.Range
	request *kmsg.FetchRequest
	plan    *fetchPlan
	timeout time.Duration

	// lease is a reservation until the connection has finished. It then holds the response, or
	// is nil if there is none.
	lease *fetchbuf.Lease
	took  time.Duration
	// response is zero unless it is usableAhead. extent is empty unless it has records.
	extent   readahead.Extent
	response partitionResponse
	cached   bool // the stream's plan has the extent
}

// aheadEvent reports that a connection has opened, has finished a fetch, or has failed.
type aheadEvent struct {
	conn  *aheadConn
	fetch *rangeFetch // nil for the result of opening
	err   error
}

// aheadConn is one extra connection.
type aheadConn struct {
	fetches chan *rangeFetch // capacity 1; closing it closes the connection
	stop    context.CancelFunc
}

// aheadConns holds the extra connections of a run. Only the run's goroutine calls its methods.
type aheadConns struct {
	f      *fetcher
	events chan aheadEvent
	wg     sync.WaitGroup

	// Each connection in all is opening, is idle, or has one fetch. Unless it is idle, it owes
	// exactly one event.
	all     []*aheadConn
	idle    []*aheadConn
	opening int
}

func newAheadConns(f *fetcher) aheadConns { return aheadConns{f: f, events: make(chan aheadEvent)} }

// resize opens connections, or closes idle ones, until there are n.
func (cs *aheadConns) resize(ctx context.Context, n int) {
	for len(cs.all) < n {
		ctx, stop := context.WithCancel(ctx)
		conn := &aheadConn{fetches: make(chan *rangeFetch, 1), stop: stop}
		cs.all = append(cs.all, conn)
		cs.opening++
		cs.wg.Go(func() {
			defer stop()
			cs.serve(ctx, conn)
		})
	}
	for len(cs.all) > n && cs.hasIdle() {
		conn := cs.takeIdle()
		close(conn.fetches)
		cs.all = slices.DeleteFunc(cs.all, func(other *aheadConn) bool { return other == conn })
	}
}

func (cs *aheadConns) allOpen() bool { return cs.opening == 0 && len(cs.all) > 0 }

func (cs *aheadConns) hasIdle() bool { return len(cs.idle) > 0 }

// takeIdle removes the connection that was used last, whose TCP window is still open.
func (cs *aheadConns) takeIdle() *aheadConn {
	conn := cs.idle[len(cs.idle)-1]
	cs.idle = cs.idle[:len(cs.idle)-1]
	return conn
}

// send passes rf to an idle connection.
func (cs *aheadConns) send(rf *rangeFetch) { cs.takeIdle().fetches <- rf }

// finish records an event.
func (cs *aheadConns) finish(e aheadEvent) {
	if e.fetch == nil {
		cs.opening--
	}
	cs.idle = append(cs.idle, e.conn)
}

// close cancels the requests in flight and closes all connections. It yields their fetches.
func (cs *aheadConns) close() iter.Seq[*rangeFetch] {
	for _, conn := range cs.all {
		close(conn.fetches)
		conn.stop()
	}
	return func(yield func(*rangeFetch) bool) {
		defer cs.wg.Wait()
		for range len(cs.all) - len(cs.idle) {
			if e := <-cs.events; e.fetch != nil {
				yield(e.fetch)
			}
		}
	}
}

// serve is the goroutine of a connection. kgo has one Fetch connection per broker and cannot
// close it on demand, so each is a client of its own, with the broker as its only seed.
func (cs *aheadConns) serve(ctx context.Context, conn *aheadConn) {
	c := cs.f.c
	cl, err := kgo.NewClient(c.aheadOptions(c.brokerMetadata(cs.f.id))...)
	if err != nil {
		cs.events <- aheadEvent{conn: conn, err: err}
		return
	}
	defer cl.Close()
	broker := cl.SeedBrokers()[0]
	_, err = kmsg.NewPtrFetchRequest().RequestWith(ctx, broker) // without partitions, it only connects
	cs.events <- aheadEvent{conn: conn, err: err}
	for rf := range conn.fetches {
		cs.events <- aheadEvent{conn: conn, fetch: rf, err: cs.fetch(ctx, broker, rf)}
	}
}

// aheadOptions returns the options of an extra connection to a broker.
func (c *Consumer) aheadOptions(broker kgo.BrokerMetadata) []kgo.Opt {
	address := net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
	opts := append(kgoopt.ConnectionOptions(c.cfg.optionSource, c.cfg.kgoHooks, broker), kgo.SeedBrokers(address))
	if c.tap != nil {
		opts = append(opts, c.tap.Options()...)
	}
	return opts
}

var (
	errAheadThrottled = errors.New("the broker throttles")
	errAheadTooLarge  = errors.New("a response exceeds BufferBytes")
)

// fetch sends the request of rf. A response without usable records is no error.
func (cs *aheadConns) fetch(ctx context.Context, broker kmsg.Requestor, rf *rangeFetch) error {
	c, lease := cs.f.c, rf.lease
	rf.lease = nil
	ctx, cancel := context.WithTimeout(ctx, rf.timeout)
	defer cancel()
	sentAt := time.Now()
	resp, memory, err := c.sendFetch(ctx, broker, timedFetch{rf.request, rf.plan.byName, rf.timeout})
	received := time.Now()
	rf.took = received.Sub(sentAt)
	switch {
	case err != nil:
	case resp.ThrottleMillis > 0:
		err = errAheadThrottled
	default:
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		lease.Cancel()
		memory.Release()
		return err
	}
	if !lease.Fill(lease.RetainedSize(resp), false) {
		memory.Release()
		return errAheadTooLarge
	}
	lease.Buffer = memory
	rf.lease = lease
	r := &fetchResponse{FetchResponse: resp, plan: rf.plan, broker: cs.f.id, lease: lease, received: received, ahead: true}
	for pr := range r.partitions {
		if pr.usableAhead() {
			rf.response = *pr
			rf.extent = readahead.Measure(pr.part.RecordBatches, rf.rng.Offset)
		}
	}
	return nil
}

// usableAhead reports whether the response needs no handling but a scan.
func (pr *partitionResponse) usableAhead() bool {
	part := pr.part
	redirects := part.PreferredReadReplica >= 0 && pr.Version >= minRackVersion
	return pr.Version >= minFetchVersion && part.ErrorCode == 0 && !redirects && part.DivergingEpoch.EndOffset < 0
}
