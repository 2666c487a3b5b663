package statemachine

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

const (
	smMetadataDelay = 4 * time.Second
	smThrottle      = 1500 * time.Millisecond

	// On a slow link, each record byte stands for smSlowScale bytes, so that small
	// batches reach the consumer's default size limits.
	smSlowScale          = 1024
	smSlowBytesPerSecond = 64 << 10

	// smBusyLoop is the number of requests at one instant that counts as a busy loop.
	smBusyLoop = 3000
)

// smLink is a proxy between the members and kfake. It counts requests and delays
// responses. A request always reaches kfake, unless it waits behind a delayed
// response on its connection.
type smLink struct {
	env       *rctest.Env
	config    smConfig
	paddingID [16]byte
	conns     sync.WaitGroup

	mu       sync.Mutex
	closed   bool
	changed  chan struct{} // closed and replaced by update
	faults   smFaults
	replicas [smPartitions]smReplica
	sessions map[int32]*smSession
	// lockedAt is when the latest join or commit began. kgo holds a mutex until it ends.
	lockedAt time.Time

	// batchBytes has the size of each batch that was served.
	batchBytes map[smBatchKey]int
	// omittedAbort is set once a stale index has had an effect.
	omittedAbort bool
	lookAheads   smLookAheads

	traffic   smTraffic
	instant   time.Time // of the latest request
	atInstant int       // requests at that instant
	busyLoop  bool
}

// smFaults holds the faults of the network and the brokers.
type smFaults struct {
	silentUntil       [smBrokers]time.Time
	throttledUntil    [smBrokers]time.Time
	slowMetadataUntil time.Time
	noLookAheadUntil  time.Time
	outage            bool // no broker responds, not even to the group protocol
	slowLink          bool
	staleIndex        bool // the next response with an abort marker omits its aborted transaction
}

// smTraffic counts what the members have sent.
type smTraffic struct {
	dials    int
	requests map[string]int // by API name
}

// smLookAheads counts the Fetch requests at read_uncommitted.
type smLookAheads struct {
	all   int
	stray int // in a fetch session, or on an extra connection
}

func (l *smLink) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *smLink) currentFaults() smFaults {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.faults
}

// takeTraffic returns the traffic since the previous call.
func (l *smLink) takeTraffic() smTraffic {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := smTraffic{l.traffic.dials, maps.Clone(l.traffic.requests)}
	l.traffic.dials = 0
	clear(l.traffic.requests)
	return taken
}

func (l *smLink) sawBusyLoop() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.busyLoop
}

func (l *smLink) hasOmittedAbort() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.omittedAbort
}

func (l *smLink) seenLookAheads() smLookAheads {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lookAheads
}

// option connects a member, whose connections are counted in usage.
func (l *smLink) option(usage *smUsage) kgo.Opt {
	addresses := l.env.ListenAddrs()
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		upstream, err := l.env.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.closed {
			return nil, errors.Join(net.ErrClosed, upstream.Close())
		}
		l.traffic.dials++
		client, server := net.Pipe()
		c := &smConn{
			link: l, usage: usage, broker: int32(slices.Index(addresses, address)), client: server, upstream: upstream,
			requests: make(chan testnet.Request, 64), closed: make(chan struct{}),
		}
		l.conns.Go(c.read)
		l.conns.Go(c.serve)
		return client, nil
	})
}

// close waits for the connections of the closed members. A request that they left
// behind would block forever in a closed kfake cluster.
func (l *smLink) close() {
	l.update(func() { l.closed = true })
	l.conns.Wait()
}

// context returns the context for members and their commits.
func (l *smLink) context() context.Context {
	return kgo.PreCommitFnContext(l.env.T.Context(), func(*kmsg.OffsetCommitRequest) error {
		l.update(func() { l.lockedAt = time.Now() })
		return nil
	})
}

// sparesLocked reports whether kgo may hold a mutex while it waits for the response.
func (l *smLink) sparesLocked(key kmsg.Key) bool {
	if !l.config.sparesGroupProtocol() {
		return false
	}
	if key == kmsg.Metadata { // may precede a commit, and is part of the leader's join
		return l.lockedAt.Equal(time.Now())
	}
	return !slices.Contains([]kmsg.Key{kmsg.Fetch, kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch, kmsg.DescribeConfigs}, key)
}

// smConn serves the requests of one connection in order, as a broker does.
type smConn struct {
	link             *smLink
	usage            *smUsage
	broker           int32
	client, upstream net.Conn
	requests         chan testnet.Request
	closed           chan struct{}

	// Guarded by link.mu:
	received, served int
	lastSpared       int  // number of the latest request that must not wait
	extra, gone      bool // it is an extra connection of read-ahead; the member has closed it
}

func smReadFrame(r io.Reader) ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	frame := append(size[:], make([]byte, binary.BigEndian.Uint32(size[:]))...)
	_, err := io.ReadFull(r, frame[4:])
	return frame, err
}

func (c *smConn) read() {
	defer c.upstream.Close()
	defer close(c.closed)
	defer close(c.requests)
	defer c.countClose()
	for {
		frame, err := smReadFrame(c.client)
		if err != nil {
			return
		}
		r := testnet.Request{Frame: frame}
		if c.receive(r.Key()) {
			time.Sleep(time.Millisecond) // lets the clock advance
		}
		c.requests <- r
	}
}

func (c *smConn) receive(key kmsg.Key) (busyLoop bool) {
	l := c.link
	l.update(func() {
		l.traffic.requests[key.Name()]++
		if now := time.Now(); !now.Equal(l.instant) {
			l.instant = now
			l.atInstant = 0
		}
		l.atInstant++
		l.busyLoop = l.busyLoop || l.atInstant > smBusyLoop
		busyLoop = l.busyLoop
		if key == kmsg.JoinGroup {
			l.lockedAt = time.Now()
		}
		c.received++
		if l.sparesLocked(key) {
			c.lastSpared = c.received
		}
	})
	return busyLoop
}

func (c *smConn) serve() {
	for r := range c.requests {
		response, err := c.respond(r)
		if err == nil {
			_, err = c.client.Write(response)
		}
		if err != nil {
			c.client.Close()
		}
	}
}

func (c *smConn) respond(r testnet.Request) (response []byte, err error) {
	l, key, faults := c.link, r.Key(), c.link.currentFaults()
	var metadataDue time.Time
	if key == kmsg.Metadata && time.Now().Before(faults.slowMetadataUntil) {
		metadataDue = time.Now().Add(smMetadataDelay)
	}
	if key == kmsg.Fetch {
		response, err = c.fetch(r)
	} else {
		response, err = c.roundTrip(r.Frame)
	}
	if err != nil {
		return nil, err
	}
	// kgo's wait for a throttled connection delays all its requests to the broker.
	throttles := key == kmsg.Fetch || !l.config.sparesGroupProtocol() && (key == kmsg.ListOffsets || key == kmsg.Metadata)
	if throttles && time.Now().Before(faults.throttledUntil[c.broker]) {
		const throttleField = 9 // follows the size, the correlation ID and an empty tag section
		binary.BigEndian.PutUint32(response[throttleField:], uint32(smThrottle.Milliseconds()))
	}
	c.waitUntil(func(f smFaults) time.Time {
		switch {
		case f.outage:
			return time.Now().Add(time.Hour)
		case c.served < c.lastSpared:
			return time.Time{}
		case !f.slowMetadataUntil.IsZero() && metadataDue.After(f.silentUntil[c.broker]):
			return metadataDue
		default:
			return f.silentUntil[c.broker]
		}
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	c.served++
	return response, nil
}

func (c *smConn) roundTrip(frame []byte) ([]byte, error) {
	if _, err := c.upstream.Write(frame); err != nil {
		return nil, err
	}
	return smReadFrame(c.upstream)
}

// waitUntil waits for a time that may change with the faults. It returns false if
// the connection closes first. It calls due with link.mu held.
func (c *smConn) waitUntil(due func(smFaults) time.Time) bool {
	for {
		c.link.mu.Lock()
		wait, changed := time.Until(due(c.link.faults)), c.link.changed
		c.link.mu.Unlock()
		if wait <= 0 {
			return true
		}
		select {
		case <-time.After(wait):
		case <-changed:
		case <-c.closed:
			return false
		}
	}
}

// fetch serves a Fetch request. All versions in use are flexible.
func (c *smConn) fetch(r testnet.Request) ([]byte, error) {
	header := kbin.Reader{Src: r.Frame[6:]}
	req := kmsg.NewPtrFetchRequest()
	req.Version = header.Int16()
	correlationID := header.Int32()
	header.NullableString()
	kmsg.SkipTags(&header)
	if err := req.ReadFrom(header.Src); err != nil {
		return nil, err
	}
	maxWait := time.Now().Add(rctest.WaitOf(req))

	f := c.link.beginFetch(c.broker, req)
	for f.resp.ErrorCode == 0 {
		frame, err := c.roundTrip(new(kmsg.RequestFormatter).AppendRequest(nil, f.upstream, correlationID))
		if err != nil {
			return nil, err
		}
		upstream := &kmsg.FetchResponse{Version: req.Version}
		if err := upstream.ReadFrom(frame[9:]); err != nil {
			return nil, err
		}
		if c.link.finishFetch(f, upstream, !time.Now().Before(maxWait)) {
			break
		}
		// kfake responded early. As a broker does, read the log again when the wait ends.
		if !c.waitUntil(func(smFaults) time.Time { return maxWait }) {
			return nil, net.ErrClosed
		}
		f.upstream.MaxWaitMillis = 0
	}
	received := time.Now().Add(time.Duration(rctest.RecordBytes(f.resp)) * smSlowScale * time.Second / smSlowBytesPerSecond)
	var arrived time.Time
	if rctest.RecordBytes(f.resp) > 0 {
		arrived = time.Now().Add(c.link.config.latency)
	}
	c.countFetch(req, f.resp)
	c.waitUntil(func(f smFaults) time.Time {
		if f.slowLink {
			return received
		}
		return arrived
	})
	c.countArrival()

	frame := f.resp.AppendTo(append(kbin.AppendInt32(make([]byte, 4), correlationID), 0))
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame, nil
}
