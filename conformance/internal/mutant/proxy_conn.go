package mutant

import (
	"bufio"
	"context"
	"encoding/binary"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// proxyConn pairs a client connection with a broker connection. It relies on
// brokers responding in request order.
type proxyConn struct {
	proxy          *Proxy
	broker         int32
	client, server net.Conn
	inFlight       chan *Call // in request order
}

// header is the fixed-size part of a request header.
type header struct {
	key, version int16
	correlation  int32
}

// pending holds the state needed to encode a call's response.
type pending struct {
	header
	decoded bool
}

func (c *proxyConn) relayRequests() {
	defer c.close()
	defer close(c.inFlight)
	r := bufio.NewReader(c.client)
	for {
		frame, err := readFrame(r)
		if err != nil || len(frame) < 8 {
			return
		}
		call := c.proxy.newCall(c.broker)
		call.pending.header = header{
			int16(binary.BigEndian.Uint16(frame)), int16(binary.BigEndian.Uint16(frame[2:])), int32(binary.BigEndian.Uint32(frame[4:])),
		}
		frame = c.mutateRequest(call, frame)
		if call.disconnect {
			return
		}
		c.inFlight <- call
		if frame == nil {
			continue // the fault supplied the response
		}
		if err := writeFrame(c.server, frame); err != nil {
			return
		}
	}
}

// mutateRequest applies the fault and returns the frame to forward, or nil if
// the fault supplied a response.
func (c *proxyConn) mutateRequest(call *Call, frame []byte) []byte {
	if !c.mustDecode(call.pending.key) {
		return frame
	}
	req := kmsg.RequestForKey(call.pending.key)
	req.SetVersion(call.pending.version)
	clientID, body, ok := splitRequest(frame, req)
	if !ok || req.ReadFrom(body) != nil {
		return frame
	}
	call.Request = req
	call.pending.decoded = true
	if c.proxy.fault.Request == nil || !slices.Contains(c.proxy.fault.Keys, kmsg.Key(call.pending.key)) {
		return frame
	}
	c.proxy.apply(c.proxy.fault.Request, call)
	if call.Response != nil {
		call.Response.SetVersion(call.pending.version)
		return nil
	}
	call.Request.SetVersion(call.pending.version)
	var opts []kmsg.RequestFormatterOpt
	if clientID != nil {
		opts = append(opts, kmsg.FormatterClientID(*clientID))
	}
	return kmsg.NewRequestFormatter(opts...).AppendRequest(nil, call.Request, call.pending.correlation)[4:]
}

func (c *proxyConn) relayResponses() {
	defer c.close()
	r := bufio.NewReader(c.server)
	for call := range c.inFlight {
		if call.Response != nil { // the fault supplied the response
			if c.respond(call, call.Response) != nil {
				return
			}
			continue
		}
		frame, err := readFrame(r)
		if err != nil || len(frame) < 4 {
			return
		}
		if !call.pending.decoded {
			if writeFrame(c.client, frame) != nil {
				return
			}
			continue
		}
		resp := call.Request.ResponseKind()
		resp.SetVersion(call.pending.version)
		body, ok := splitResponse(frame[4:], call)
		if !ok || resp.ReadFrom(body) != nil {
			if writeFrame(c.client, frame) != nil {
				return
			}
			continue
		}
		if c.respond(call, resp) != nil {
			return
		}
	}
}

// respond applies the fault to resp and sends the result to the client.
func (c *proxyConn) respond(call *Call, resp kmsg.Response) error {
	call.Response = resp
	if c.proxy.fault.Response != nil && slices.Contains(c.proxy.fault.Keys, kmsg.Key(call.pending.key)) {
		c.proxy.apply(c.proxy.fault.Response, call)
	}
	time.Sleep(call.delay)
	c.proxy.rewriteAddresses(call.Response)
	call.Response.SetVersion(call.pending.version)
	frame := binary.BigEndian.AppendUint32(nil, uint32(call.pending.correlation))
	if call.Response.IsFlexible() && call.pending.key != int16(kmsg.ApiVersions) {
		frame = append(frame, 0) // no tagged fields
	}
	return writeFrame(c.client, call.Response.AppendTo(frame))
}

// apply runs one of the fault's callbacks.
func (p *Proxy) apply(callback func(*Call), call *Call) {
	if !p.fault.concurrent {
		p.faultMu.Lock()
		defer p.faultMu.Unlock()
	}
	callback(call)
}

// newCall returns a call that has no request yet.
func (p *Proxy) newCall(broker int32) *Call {
	return &Call{Broker: broker, proxy: p, Forward: func(req kmsg.Request) kmsg.Response {
		upstream, err := p.borrowClient()
		if err != nil {
			return nil
		}
		defer p.returnClient(upstream)
		resp, err := upstream.Broker(int(broker)).RetriableRequest(context.Background(), req)
		if err != nil {
			return nil
		}
		return resp
	}}
}

func (c *proxyConn) close() {
	c.proxy.untrack(c.client)
	c.proxy.untrack(c.server)
}

// addressKeys lists the APIs whose responses contain broker addresses.
var addressKeys = []kmsg.Key{kmsg.Metadata, kmsg.FindCoordinator, kmsg.DescribeCluster, kmsg.Fetch, kmsg.Produce}

// mustDecode reports whether the fault or address rewriting applies to an API.
func (c *proxyConn) mustDecode(key int16) bool {
	if slices.Contains(addressKeys, kmsg.Key(key)) {
		return true
	}
	return slices.Contains(c.proxy.fault.Keys, kmsg.Key(key))
}

// rewriteAddresses replaces the broker addresses in resp with proxy addresses.
func (p *Proxy) rewriteAddresses(resp kmsg.Response) {
	rewrite := func(broker int32, host *string, port *int32) {
		if broker < 0 || *host == "" {
			return
		}
		at, err := p.listenFor(broker, *host, *port)
		if err != nil {
			return
		}
		h, s, _ := net.SplitHostPort(at.String())
		n, _ := strconv.ParseInt(s, 10, 32)
		*host = h
		*port = int32(n)
	}
	switch r := resp.(type) {
	case *kmsg.MetadataResponse:
		for i := range r.Brokers {
			rewrite(r.Brokers[i].NodeID, &r.Brokers[i].Host, &r.Brokers[i].Port)
		}
	case *kmsg.FindCoordinatorResponse:
		rewrite(r.NodeID, &r.Host, &r.Port)
		for i := range r.Coordinators {
			rewrite(r.Coordinators[i].NodeID, &r.Coordinators[i].Host, &r.Coordinators[i].Port)
		}
	case *kmsg.DescribeClusterResponse:
		for i := range r.Brokers {
			rewrite(r.Brokers[i].NodeID, &r.Brokers[i].Host, &r.Brokers[i].Port)
		}
	case *kmsg.FetchResponse:
		for i := range r.Brokers {
			rewrite(r.Brokers[i].NodeID, &r.Brokers[i].Host, &r.Brokers[i].Port)
		}
	case *kmsg.ProduceResponse:
		for i := range r.Brokers {
			rewrite(r.Brokers[i].NodeID, &r.Brokers[i].Host, &r.Brokers[i].Port)
		}
	}
}

// splitRequest returns the client ID and body of a request frame.
func splitRequest(frame []byte, req kmsg.Request) (clientID *string, body []byte, ok bool) {
	if len(frame) < 10 {
		return nil, nil, false
	}
	n := int(int16(binary.BigEndian.Uint16(frame[8:])))
	body = frame[10:]
	if n >= 0 {
		if n > len(body) {
			return nil, nil, false
		}
		id := string(body[:n])
		clientID = &id
		body = body[n:]
	}
	if req.IsFlexible() {
		if len(body) == 0 || body[0] != 0 {
			return nil, nil, false // tagged header fields are unsupported; no client sends them
		}
		body = body[1:]
	}
	return clientID, body, true
}

func splitResponse(body []byte, call *Call) ([]byte, bool) {
	if !call.Request.IsFlexible() || call.pending.key == int16(kmsg.ApiVersions) {
		return body, true
	}
	if len(body) == 0 || body[0] != 0 {
		return nil, false
	}
	return body[1:], true
}
