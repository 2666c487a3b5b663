package fetchtap

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

const large = minSize + 1000

type client struct {
	*kgo.Client
	tap *Tap // nil for the control
}

func newClient(t *testing.T, tapped bool, opts ...kgo.Opt) client {
	t.Helper()
	var c client
	opts = append(opts, kgo.DisableClientMetrics())
	if tapped {
		require.NoError(t, kgoopt.Inspect(func(cl *kgo.Client) { c.tap = New(cl) }, opts...))
		opts = append(opts, c.tap.Options()...)
		t.Cleanup(func() { require.Empty(t, c.tap.inFlight) })
	}
	var err error
	c.Client, err = kgo.NewClient(opts...)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

func (c client) fetch(ctx context.Context, req kmsg.Request) (*kmsg.FetchResponse, *recycle.Buffer, error) {
	if c.tap != nil {
		return c.tap.Fetch(ctx, c.SeedBrokers()[0], req)
	}
	resp, err := c.SeedBrokers()[0].Request(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	return resp.(*kmsg.FetchResponse), nil, nil
}

// requireTapped fetches a response with payload(large).
func (c client) requireTapped(t *testing.T) {
	t.Helper()
	resp, buf, err := c.fetch(t.Context(), fetchOf(large))
	require.NoError(t, err)
	require.NotNil(t, buf)
	require.Equal(t, payload(large), batches(resp))
	buf.Release()
}

func fetchOf(size int) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes = int32(size)
	req.MaxWaitMillis = 5000
	return req
}

func payload(size int) []byte {
	return bytes.Repeat([]byte{1, 2, byte(size)}, size/3+1)[:size]
}

func batches(resp *kmsg.FetchResponse) []byte { return resp.Topics[0].Partitions[0].RecordBatches }

func responseOf(version int16, size int) *kmsg.FetchResponse {
	return &kmsg.FetchResponse{Version: version, SessionID: 7, Topics: []kmsg.FetchResponseTopic{{
		Topic: "t", Partitions: []kmsg.FetchResponseTopicPartition{{RecordBatches: payload(size)}},
	}}}
}

func frame(parts ...[]byte) []byte {
	b := slices.Concat(parts...)
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...)
}

func encode(id byte, resp kmsg.Response) []byte {
	header := []byte{0, 0, 0, id}
	if resp.IsFlexible() {
		header = append(header, 0)
	}
	return frame(header, resp.AppendTo(nil))
}

// onlyFetch makes a Fetch the first request of each connection.
func onlyFetch(version int16) kgo.Opt {
	var v kversion.Versions
	v.SetMaxKeyVersion(kmsg.Fetch.Int16(), version)
	return kgo.MaxVersions(&v)
}

// script is an in-memory broker that sends one reply for each frame it receives.
type script struct {
	replies  [][]byte
	hang     bool // stay connected after the last reply
	fragment int  // limit of each read; 0 for none
}

func (s script) dialer(reads *atomic.Int32) kgo.Opt {
	return serve(func(c net.Conn) {
		for _, reply := range s.replies {
			skipFrame(c)
			_, _ = c.Write(reply)
		}
		if s.hang {
			_, _ = io.Copy(io.Discard, c)
		}
	}, s.fragment, reads)
}

func serve(broker func(net.Conn), fragment int, reads *atomic.Int32) kgo.Opt {
	return kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			broker(far)
		}()
		return meteredConn{near, fragment, reads}, nil
	})
}

func skipFrame(c net.Conn) {
	var size uint32
	_ = binary.Read(c, binary.BigEndian, &size)
	_, _ = io.CopyN(io.Discard, c, int64(size))
}

type meteredConn struct {
	net.Conn
	fragment int
	reads    *atomic.Int32 // may be nil
}

func (c meteredConn) Read(p []byte) (int, error) {
	if c.reads != nil {
		c.reads.Add(1)
	}
	if c.fragment > 0 {
		p = p[:min(len(p), c.fragment)]
	}
	return c.Conn.Read(p)
}

// outcome is what a caller observes of one Fetch.
type outcome struct {
	resp    *kmsg.FetchResponse
	err     error
	elapsed time.Duration
}

// compare sends req once for each reply and requires the same outcomes with and
// without the tap. It returns the last one. It must run in a synctest bubble.
func (s script) compare(t *testing.T, version int16, req kmsg.Request, timeout time.Duration) (last outcome, buf *recycle.Buffer) {
	t.Helper()
	var outcomes [2][]outcome
	var reads [2]atomic.Int32
	for i, tapped := range []bool{false, true} {
		c := newClient(t, tapped, s.dialer(&reads[i]), onlyFetch(version), kgo.FetchMaxBytes(1), kgo.BrokerMaxReadBytes(2*large))
		for range s.replies {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			start := time.Now()
			last.resp, buf, last.err = c.fetch(ctx, req)
			last.elapsed = time.Since(start)
			cancel()
			outcomes[i] = append(outcomes[i], last)
		}
	}
	require.Equal(t, outcomes[0], outcomes[1])
	require.Equal(t, reads[0].Load(), reads[1].Load(), "reads from the socket")
	return last, buf
}

// newCluster starts a broker that responds to each Fetch with payload(MaxBytes).
func newCluster(t *testing.T, opts ...kfake.Opt) kgo.Opt {
	t.Helper()
	cluster, err := kfake.NewCluster(append(opts, kfake.NumBrokers(1))...)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	cluster.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return responseOf(req.GetVersion(), int(req.(*kmsg.FetchRequest).MaxBytes)), nil, true
	})
	return kgo.SeedBrokers(cluster.ListenAddrs()...)
}
