// Package fetchtap reads large Fetch responses into reusable buffers.
//
// kgo allocates a zeroed buffer for every response. A Tap wraps kgo's
// connections above TLS, reads the body of a response itself, and gives kgo only
// the header. When kgo then decodes the empty body, the response type substitutes
// the real one. Versions, SASL, deadlines and throttling remain kgo's work.
//
// A connection recognizes a request by the address of its encoded bytes, because
// the application may send an identical one. If kgo copied those bytes before
// writing them, responses would be correct but not tapped.
package fetchtap

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kgovalue"
	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// Tap intercepts the responses to [Tap.Fetch]. It is safe for concurrent use.
type Tap struct {
	dial    kgovalue.DialFunc
	maxSize int64
	buffers recycle.Buffers

	mu       sync.Mutex
	inFlight []*request
}

// New returns a Tap for a client with the same options as the given one, which
// need not be started.
func New(options *kgo.Client) *Tap {
	return &Tap{
		dial:    kgoopt.ConnectionOf(options).Dial,
		maxSize: int64(kgovalue.BrokerMaxReadBytes.Of(options)),
	}
}

// Options returns the options that install the tap. They must follow the user's.
func (t *Tap) Options() []kgo.Opt {
	return []kgo.Opt{
		kgo.DialTLSConfig(nil), // t.dial applies it, and kgo rejects it together with a Dialer
		kgo.Dialer(t.Dial),
	}
}

// Dial opens a connection that the tap can intercept.
func (t *Tap) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := t.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return newConn(t, c), nil
}

// Fetch sends req, which is a *kmsg.FetchRequest or a wrapper that is a
// kmsg.TimeoutRequest. The response's record batches and
// unknown tags alias the buffer, of which the caller holds one reference. The
// buffer is nil if the response was not tapped.
func (t *Tap) Fetch(ctx context.Context, broker kmsg.Requestor, req kmsg.Request) (*kmsg.FetchResponse, *recycle.Buffer, error) {
	r := &request{Request: req, tap: t}
	t.mu.Lock()
	t.inFlight = append(t.inFlight, r)
	t.mu.Unlock()
	defer t.forget(r)

	got, err := broker.Request(ctx, r)
	if err != nil {
		// kgo may still be reading or decoding the body of a cancelled request, so
		// its buffer is left to the garbage collector.
		return nil, nil, err
	}
	resp, ok := got.(*response)
	if !ok {
		return nil, nil, fmt.Errorf("unexpected Fetch response type %T", got)
	}
	return resp.FetchResponse, resp.buffer, nil
}

func (t *Tap) forget(r *request) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.inFlight, r)
	t.inFlight = slices.Delete(t.inFlight, i, i+1)
}

// bind records where to expect the response, if frame is a request from Fetch.
func (t *Tap) bind(c *conn, frame []byte) {
	const idOffset = sizeLen + 2 + 2 // after the key and the version
	if len(frame) < idOffset+idLen {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.inFlight {
		if r.frame == &frame[0] {
			r.frame = nil // kgo reuses the memory for other requests
			r.conn = c
			r.correlationID = binary.BigEndian.Uint32(frame[idOffset:])
		}
	}
}

// claim returns the request that awaits a response, or nil. It returns each
// written request at most once.
func (t *Tap) claim(c *conn, correlationID uint32) (r *request, flexible bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.inFlight {
		if r.conn == c && r.correlationID == correlationID {
			r.conn = nil
			return r, r.flexible
		}
	}
	return nil, false
}

// request is one call of Fetch.
type request struct {
	kmsg.Request
	tap  *Tap
	body atomic.Pointer[recycle.Buffer] // completely read, not yet decoded

	// Guarded by tap.mu:
	frame         *byte // start of the encoded request, until it is written
	flexible      bool
	conn          *conn
	correlationID uint32
}

var _ kmsg.TimeoutRequest = (*request)(nil)

func (r *request) AppendTo(dst []byte) []byte {
	dst = r.Request.AppendTo(dst)
	if dst == nil { // a field is too long, which kgo reports
		return nil
	}
	r.tap.mu.Lock()
	defer r.tap.mu.Unlock()
	r.flexible = r.IsFlexible()
	r.frame = &dst[0]
	return dst
}

func (r *request) ResponseKind() kmsg.Response {
	return &response{FetchResponse: &kmsg.FetchResponse{Version: r.GetVersion()}, request: r}
}

// Timeout returns the milliseconds that kgo adds to its read timeout.
func (r *request) Timeout() int32 {
	switch req := r.Request.(type) {
	case *kmsg.FetchRequest:
		return req.MaxWaitMillis
	case kmsg.TimeoutRequest:
		return req.Timeout()
	default:
		return 0
	}
}

// SetTimeout only completes kmsg.TimeoutRequest.
func (*request) SetTimeout(int32) {}

// response decodes the tapped body in place of the empty one that kgo read.
type response struct {
	*kmsg.FetchResponse
	request *request
	buffer  *recycle.Buffer
}

func (r *response) ReadFrom(src []byte) error {
	if body := r.request.body.Swap(nil); body != nil && len(src) == 0 {
		r.buffer = body
		src = body.Bytes
	}
	return r.FetchResponse.ReadFrom(src)
}
