package aheadfetch

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchplan"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

// connection is one extra connection. kgo has one Fetch connection per broker and cannot close it
// on demand, so each is a client of its own, with the broker as its only seed.
type connection struct {
	env    *Env
	client *kgo.Client
	// login is nil until the only login has ended. kgo would dial again after a failure, at a rate
	// that nothing limits.
	login atomic.Pointer[loginResult]

	// These are guarded by connSet.mu.
	state     connState
	idleSince time.Time
}

type loginResult struct{ err error }

type connState uint8

const (
	connOpening connState = iota
	connIdle
	connBusy    // it has one fetch
	connRetired // it is to be closed
)

var (
	errAheadThrottled = errors.New("the broker throttles")
	errAheadEmpty     = errors.New("the broker returned no records below the end offset")
	errAheadTooLarge  = errors.New("a response exceeds BufferBytes")
)

// newConnection returns a connection that has not dialed yet.
func newConnection(env *Env, meta kgo.BrokerMetadata) (conn *connection, err error) {
	conn = &connection{env: env}
	opts := env.ClientOptions(meta)
	opts = append(opts, kgo.SeedBrokers(kgoopt.Address(meta)), kgo.Dialer(conn.dial), kgo.WithHooks(conn))
	conn.client, err = kgo.NewClient(opts...)
	return conn, err
}

func (conn *connection) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if conn.login.Load() != nil {
		return nil, kgoopt.ErrNotDialed
	}
	conn.env.Logins.begin(address)
	if tap := conn.env.Tap; tap != nil {
		return tap.Dial(ctx, network, address)
	}
	return conn.env.Connection.Dial(ctx, network, address)
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (conn *connection) OnBrokerConnect(meta kgo.BrokerMetadata, took time.Duration, netConn net.Conn, err error) {
	if errors.Is(err, kgoopt.ErrNotDialed) {
		// dial has refused kgo's second attempt. As a failed login, that would make read-ahead give way without cause.
		return
	}
	conn.login.CompareAndSwap(nil, &loginResult{err})
	conn.env.Logins.OnBrokerConnect(meta, took, netConn, cmp.Or(conn.client.Context().Err(), err))
}

// open logs in, and sends a Fetch without partitions.
func (conn *connection) open() error {
	_, err := kmsg.NewPtrFetchRequest().RequestWith(conn.client.Context(), conn.client.SeedBrokers()[0])
	if login := conn.login.Load(); err != nil && login != nil && login.err != nil {
		// kgo may have tried again, and its error is then only the refusal by dial.
		return login.err
	}
	return err
}

// rangeFetch is the request for a range, and then its response. It belongs to a connection
// during connection.fetch, and otherwise to the run.
type rangeFetch struct {
	stream  *stream
	rng     *readahead.Range
	request fetchplan.Request
	plan    *fetchplan.Plan
	timeout time.Duration
	conn    *connection

	// lease is a reservation until the connection has finished. It then holds the response, or
	// is nil if there is none.
	lease *fetchbuf.Lease
	took  time.Duration
	err   error
	// response is zero unless it is usableAhead. extent is empty unless it has records.
	extent   readahead.Extent
	edges    readahead.Edges
	response partition.Response
	cached   bool // the stream's plan has the extent
}

// fetch sends the request of rf to a broker. A response without usable records is no error.
func (conn *connection) fetch(broker int32, rf *rangeFetch) error {
	lease := rf.lease
	rf.lease = nil
	ctx, cancel := context.WithTimeout(conn.client.Context(), rf.timeout)
	defer cancel()
	sentAt := time.Now()
	resp, memory, err := rf.request.Send(ctx, conn.client.SeedBrokers()[0], conn.env.Tap)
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
	if !lease.Fill(lease.RetainedSize(resp)) {
		memory.Release()
		return errAheadTooLarge
	}
	lease.Buffer = memory
	rf.lease = lease
	r := &fetchplan.Response{FetchResponse: resp, Plan: rf.plan, Info: partition.ResponseInfo{Version: resp.Version, Broker: broker, Lease: lease, Received: received}}
	for pr := range r.Partitions {
		extent, edges := readahead.MeasureRange(pr.Part.RecordBatches, rf.rng.Offset)
		if rf.stream.lent.ConfirmsGaps {
			edges.FindStart(pr.Part.RecordBatches, rf.rng.Offset)
		}

		// The CRC does not cover the base offset of a batch. A corrupt one beyond the high watermark would make the
		// range seem to cover offsets that it lacks, so the fetcher takes over.
		if pr.NeedsOnlyScan() && (extent.Empty() || extent.End <= pr.Part.HighWatermark) {
			rf.response = *pr
			rf.extent = extent
			rf.edges = edges
		}
	}
	return nil
}
