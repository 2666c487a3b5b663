package rcconsumer_test

import (
	"context"
	"encoding/binary"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const keyFetch = int16(kmsg.Fetch)

// requestCounter is a kgo hook that tallies requests by API key.
type requestCounter struct {
	mu    sync.Mutex
	byKey map[int16]int
}

var _ kgo.HookBrokerWrite = (*requestCounter)(nil)

func (r *requestCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey == nil {
		r.byKey = map[int16]int{}
	}
	r.byKey[key]++
}

func (r *requestCounter) fetches() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byKey[keyFetch]
}

func (r *requestCounter) total() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for _, c := range r.byKey {
		n += c
	}
	return n
}

// fetchSniffer decodes the Fetch requests that a client writes to its
// connections.
type fetchSniffer struct {
	mu       sync.Mutex
	fetches  []*kmsg.FetchRequest
	parseErr error
}

// dialer returns an option that attaches the sniffer to a client.
func (sniffer *fetchSniffer) dialer() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, host string) (net.Conn, error) {
		var d net.Dialer
		conn, err := d.DialContext(ctx, network, host)
		if err != nil {
			return nil, err
		}
		return &sniffedConn{Conn: conn, sniffer: sniffer}, nil
	})
}

// seen returns the Fetch requests so far.
func (sniffer *fetchSniffer) seen(t *testing.T) []*kmsg.FetchRequest {
	t.Helper()
	sniffer.mu.Lock()
	defer sniffer.mu.Unlock()
	require.NoError(t, sniffer.parseErr)
	return sniffer.fetches
}

type sniffedConn struct {
	net.Conn
	sniffer *fetchSniffer
	pending []byte
}

func (c *sniffedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.pending = append(c.pending, b[:n]...)
	for len(c.pending) >= 4 {
		size := 4 + int(binary.BigEndian.Uint32(c.pending))
		if len(c.pending) < size {
			break
		}
		c.sniffer.parseFrame(c.pending[4:size])
		c.pending = c.pending[size:]
	}
	return n, err
}

// parseFrame records a Fetch request. A frame holds the API key, version,
// correlation ID, client ID, tagged fields (flexible versions only) and body.
func (sniffer *fetchSniffer) parseFrame(b []byte) {
	if int16(binary.BigEndian.Uint16(b)) != keyFetch {
		return
	}
	req := kmsg.NewPtrFetchRequest()
	req.Version = int16(binary.BigEndian.Uint16(b[2:]))
	body := b[8:]
	if n := int16(binary.BigEndian.Uint16(body)); n > 0 {
		body = body[n:]
	}
	body = body[2:]
	if req.IsFlexible() {
		body = body[1:] // kgo sends no tags
	}
	err := req.ReadFrom(append([]byte(nil), body...))
	sniffer.mu.Lock()
	defer sniffer.mu.Unlock()
	if err != nil {
		sniffer.parseErr = err
	}
	sniffer.fetches = append(sniffer.fetches, req)
}

// fetchVersion limits the version of Fetch requests.
func fetchVersion(version int16) kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(keyFetch, version)
	return kgo.MaxVersions(versions)
}
