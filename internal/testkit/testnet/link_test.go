package testnet_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/testnet"
)

const (
	kB        = 1000
	megabyte  = 1000 * kB
	roundTrip = 100 * time.Millisecond
)

// fetchRequest encodes a request that makes serve respond with size bytes.
func fetchRequest(size int) []byte {
	req := kmsg.NewPtrFetchRequest()
	req.Version = 12
	req.MaxBytes = int32(size)
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("client")).AppendRequest(nil, req, 1)
}

// serve responds to each Fetch request with MaxBytes bytes, which all equal the lowest
// byte of MaxBytes.
func serve(conn net.Conn) {
	defer conn.Close()
	for {
		frame := make([]byte, 4)
		if _, err := io.ReadFull(conn, frame); err != nil {
			return
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
		if _, err := io.ReadFull(conn, frame[4:]); err != nil {
			return
		}
		req, err := testnet.Request{Frame: frame}.Decode()
		if err != nil {
			return
		}
		size := req.(*kmsg.FetchRequest).MaxBytes
		if _, err := conn.Write(bytes.Repeat([]byte{byte(size)}, int(size))); err != nil {
			return
		}
	}
}

func newLink(shape testnet.Shape) *testnet.Link {
	link := testnet.NewLink(func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go serve(server)
		return client, nil
	})
	link.SetShape(shape)
	return link
}

func connect(t *testing.T, link *testnet.Link) net.Conn {
	t.Helper()
	conn, err := link.Dial(t.Context(), "tcp", "a:1")
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func download(conn net.Conn, size int) error {
	if _, err := conn.Write(fetchRequest(size)); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, make([]byte, size))
	return err
}

// downloadTimes downloads each size on its own connection, all at once.
func downloadTimes(t *testing.T, link *testnet.Link, sizes ...int) []time.Duration {
	t.Helper()
	began := time.Now()
	took := make([]time.Duration, len(sizes))
	var all sync.WaitGroup
	for i, size := range sizes {
		conn := connect(t, link)
		all.Go(func() {
			assert.NoError(t, download(conn, size))
			took[i] = time.Since(began)
		})
	}
	all.Wait()
	return took
}

func TestLinkDownloadTimes(t *testing.T) {
	const second = time.Second
	for name, test := range map[string]struct {
		shape testnet.Shape
		sizes []int
		want  []time.Duration
	}{
		"a new link is transparent": {
			testnet.Shape{}, []int{megabyte}, []time.Duration{0},
		},
		"a round trip does not depend on the size": {
			testnet.Shape{RoundTrip: roundTrip}, []int{1, megabyte}, []time.Duration{roundTrip, roundTrip},
		},
		"one connection gets the whole bandwidth": {
			testnet.Shape{Bandwidth: megabyte}, []int{2 * megabyte}, []time.Duration{2 * second},
		},
		"connections share the bandwidth": {
			testnet.Shape{Bandwidth: megabyte}, []int{megabyte, megabyte, megabyte}, []time.Duration{3 * second, 3 * second, 3 * second},
		},
		"a connection that finishes leaves its share": {
			testnet.Shape{Bandwidth: megabyte}, []int{megabyte, 3 * megabyte}, []time.Duration{2 * second, 4 * second},
		},
		"each window takes a round trip": {
			testnet.Shape{RoundTrip: roundTrip, Window: 100 * kB},
			[]int{100 * kB, 100*kB + 1, megabyte},
			[]time.Duration{roundTrip, 2 * roundTrip, 10 * roundTrip},
		},
		"connections do not share the window": {
			testnet.Shape{RoundTrip: roundTrip, Window: 100 * kB}, []int{megabyte, megabyte, megabyte}, []time.Duration{second, second, second},
		},
		"the window limits a fast link": {
			testnet.Shape{RoundTrip: roundTrip, Window: 100 * kB, Bandwidth: 100 * megabyte}, []int{megabyte, megabyte}, []time.Duration{second, second},
		},
		"the bandwidth limits the sum of the windows": {
			testnet.Shape{RoundTrip: roundTrip, Window: 100 * kB, Bandwidth: megabyte},
			[]int{megabyte, megabyte},
			[]time.Duration{roundTrip + 2*second, roundTrip + 2*second},
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				took := downloadTimes(t, newLink(test.shape), test.sizes...)
				for i, want := range test.want {
					require.InDelta(t, want, took[i], float64(want)/100, "connection %d took %v", i, took[i])
				}
			})
		})
	}
}

// A busy machine can only make the downloads slower.
func TestLinkSharesBandwidthOnRealTime(t *testing.T) {
	took := downloadTimes(t, newLink(testnet.Shape{Bandwidth: 10 * megabyte}), 500*kB, 500*kB)
	require.GreaterOrEqual(t, slices.Max(took), 100*time.Millisecond)
}

func TestLinkSmallResponseOvertakesLargeOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		took := downloadTimes(t, newLink(testnet.Shape{Bandwidth: 10 * megabyte}), 10*megabyte, kB)
		require.Less(t, took[1], 2*time.Millisecond)
	})
}

func TestLinkShapeAppliesToDownloadInProgress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		link := newLink(testnet.Shape{Bandwidth: megabyte})
		time.AfterFunc(time.Second, func() { link.SetShape(testnet.Shape{Bandwidth: 100 * kB}) })
		require.InEpsilon(t, 11*time.Second, downloadTimes(t, link, 2*megabyte)[0], 0.01)
	})
}

func TestLinkDelaysOverlapAndKeepTheOrder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		link := newLink(testnet.Shape{})
		conn := connect(t, link)
		began := time.Now()
		for i, delay := range []time.Duration{time.Second, 0, time.Second} {
			link.SetDelay(func(testnet.Request) time.Duration { return delay })
			_, err := conn.Write(fetchRequest(i + 1))
			require.NoError(t, err)
		}
		got := make([]byte, 6)
		_, err := io.ReadFull(conn, got)
		require.NoError(t, err)
		require.Equal(t, []byte{1, 2, 2, 3, 3, 3}, got)
		require.Equal(t, time.Second, time.Since(began))
	})
}

func TestLinkReadEndsAtDeadlineOrClose(t *testing.T) {
	for name, test := range map[string]struct {
		interrupt func(net.Conn) error
		want      error
	}{
		"deadline": {func(c net.Conn) error { return c.SetDeadline(time.Now()) }, os.ErrDeadlineExceeded},
		"close":    {net.Conn.Close, net.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				conn := connect(t, newLink(testnet.Shape{RoundTrip: time.Minute, Window: kB}))
				const at = 90 * time.Second // while the window is full
				interrupted := make(chan error, 1)
				time.AfterFunc(at, func() { interrupted <- test.interrupt(conn) })
				began := time.Now()
				require.ErrorIs(t, download(conn, megabyte), test.want)
				require.Equal(t, at, time.Since(began))
				require.NoError(t, <-interrupted) // the read can end first, and the cleanup closes conn
			})
		})
	}
}

func TestLinkLosesRequests(t *testing.T) {
	link := newLink(testnet.Shape{})
	conn := connect(t, link)
	link.Lose(-1, kmsg.Metadata)
	require.NoError(t, download(conn, 1))

	first := link.Lose(2, kmsg.Fetch)
	require.ErrorIs(t, download(conn, 2), io.EOF)
	require.ErrorIs(t, download(conn, 3), io.EOF)
	require.NoError(t, download(conn, 4))
	require.Equal(t, testnet.Request{Address: "a:1", Frame: fetchRequest(2)}, <-first)
}

func TestLinkDisconnects(t *testing.T) {
	link := newLink(testnet.Shape{})
	conn := connect(t, link)
	link.Disconnect()
	require.Error(t, download(conn, 1))
	_, err := link.Dial(t.Context(), "tcp", "a:1")
	require.EqualError(t, err, "dial tcp a:1: refused")

	link.Disconnect("b:1")
	require.NoError(t, download(connect(t, link), 1))
	_, err = link.Dial(t.Context(), "tcp", "b:1")
	require.Error(t, err)

	link.Disconnect()
	link.Restore()
	require.NoError(t, download(connect(t, link), 1))
}

func TestLinkCountsTraffic(t *testing.T) {
	link := newLink(testnet.Shape{})
	downloadTimes(t, link, 100, 200)
	link.Disconnect()
	_, err := link.Dial(t.Context(), "tcp", "a:1")
	require.Error(t, err)
	link.Restore()
	connect(t, link)
	require.Equal(t, testnet.Traffic{
		Dials: 4, Connections: 3, Open: 1, MaxOpen: 2,
		Requests:      map[kmsg.Key]int{kmsg.Fetch: 2},
		RequestBytes:  int64(2 * len(fetchRequest(0))),
		ResponseBytes: 300,
	}, link.Traffic())
}
