package wire_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestExchangeErrors(t *testing.T) {
	for _, c := range []struct {
		name    string
		handler func(frame []byte) ([]byte, bool)
		want    error
		bytes   string
	}{
		{"valid response", metadata, nil, ""},
		{"no response", func([]byte) ([]byte, bool) { return nil, true }, wire.ErrTimeout, ""},
		{"disconnect", func([]byte) ([]byte, bool) { return nil, false }, wire.ErrDisconnected, ""},
		{"disconnect inside the size prefix", func([]byte) ([]byte, bool) { return []byte{0, 0}, false }, wire.ErrDisconnected, ""},
		{"disconnect inside the response", func(f []byte) ([]byte, bool) { a, _ := metadata(f); return a[:len(a)-1], false }, wire.ErrDisconnected, ""},
		{"stall inside the response", func(f []byte) ([]byte, bool) { a, _ := metadata(f); return a[:len(a)-1], true }, wire.ErrTimeout, ""},
		{"HTTP response", func([]byte) ([]byte, bool) { return []byte("HTTP/1.1 400 Bad Request\r\n"), true }, wire.ErrMalformed, "HTTP"},
		{"size too large", func([]byte) ([]byte, bool) { return []byte{0x7f, 0xff, 0xff, 0xff}, true }, wire.ErrMalformed, "\x7f\xff\xff\xff"},
		{"size too small", func([]byte) ([]byte, bool) { return []byte{0, 0, 0, 3, 1, 2, 3}, true }, wire.ErrMalformed, "\x00\x00\x00\x03"},
		{"negative size", func([]byte) ([]byte, bool) { return []byte{0xff, 0xff, 0xff, 0xff}, true }, wire.ErrMalformed, "\xff\xff\xff\xff"},
		{"wrong correlation ID", func(f []byte) ([]byte, bool) { a, _ := metadata(f); a[7]++; return a, true }, wire.ErrMalformed, ""},
		{"malformed body", func(f []byte) ([]byte, bool) { return framed(f, []byte{0, 'a', 'b'}), true }, wire.ErrMalformed, "ab"},
		{"malformed header", func(f []byte) ([]byte, bool) { return framed(f, []byte{9, 1, 200}), true }, wire.ErrMalformed, "\x09\x01\xc8"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				config, dials := inMemory(withVersions(func(f []byte) ([]byte, bool) {
					time.Sleep(time.Millisecond) // makes the latency measurable
					return c.handler(f)
				}))
				cl := client(t, config)
				e := cl.Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
				if c.want == nil {
					require.NoError(t, e.Err)
					require.NotZero(t, e.Latency())
					return
				}
				require.ErrorIs(t, e.Err, c.want)
				require.True(t, mayBeApplied(e.Err))
				require.Nil(t, e.Response)
				if c.bytes != "" {
					require.Equal(t, c.bytes, string(e.Bytes))
				}
				// The failed connection must be replaced.
				first := dials.Load()
				_ = cl.Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
				require.Greater(t, dials.Load(), first)
			})
		})
	}
}

func TestUnsupportedRequestsAreNotSent(t *testing.T) {
	s := broker(t, metadata)
	c := client(t, wire.Config{Seeds: []string{s.addr}})
	tooNew := metadataRequest()
	tooNew.Version = 13
	require.ErrorIs(t, c.Do(t.Context(), wire.Bootstrap, "a", tooNew).Err, wire.ErrUnsupported)
	require.ErrorIs(t, c.Do(t.Context(), wire.Bootstrap, "a", kmsg.NewPtrEndTxnRequest()).Err, wire.ErrUnsupported)
	require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err)
	require.EqualValues(t, 1, s.dials.Load())
}

// Some brokers disconnect or send a malformed response when they do not support
// the ApiVersions version.
func TestApiVersionsFallsBack(t *testing.T) {
	unsupported := func(frame []byte) ([]byte, bool) {
		resp := kmsg.NewPtrApiVersionsResponse() // v0, regardless of the request version
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		return framed(frame, resp.AppendTo(nil)), true
	}
	advertising := func(newest int16) func([]byte) ([]byte, bool) { // as Kafka does (KIP-511)
		return func(frame []byte) ([]byte, bool) {
			resp := kmsg.NewPtrApiVersionsResponse()
			resp.ErrorCode = kerr.UnsupportedVersion.Code
			k := kmsg.NewApiVersionsResponseApiKey()
			k.ApiKey = kmsg.ApiVersions.Int16()
			k.MaxVersion = newest
			resp.ApiKeys = append(resp.ApiKeys, k)
			return framed(frame, resp.AppendTo(nil)), true
		}
	}
	for _, c := range []struct {
		name    string
		newest  int16 // highest supported version
		dials   int32
		handler func(frame []byte) ([]byte, bool) // handles higher versions
	}{
		{"no fallback", 4, 1, nil},
		{"one v0 error", 3, 2, unsupported},
		{"two v0 errors", 2, 3, unsupported},
		{"error advertises v3", 3, 2, advertising(3)},
		{"error advertises v2", 2, 2, advertising(2)},
		{"error advertises v0", 0, 2, advertising(0)},
		{"disconnect", 3, 3, func([]byte) ([]byte, bool) { return nil, false }},
		{"malformed", 2, 3, func(f []byte) ([]byte, bool) { return framed(f, []byte{1, 2, 3}), true }},
		{"wrong correlation ID", 3, 2, func(f []byte) ([]byte, bool) { a := versions(f); a[7]++; return a, true }},
		{"disconnects until v0", 0, 7, func([]byte) ([]byte, bool) { return nil, false }},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := serve(t, func(frame []byte) ([]byte, bool) {
				switch {
				case keyOf(frame) != kmsg.ApiVersions.Int16():
					return metadata(frame)
				case versionOf(frame) > c.newest:
					return c.handler(frame)
				}
				return versions(frame), true
			})
			cl := client(t, wire.Config{Seeds: []string{s.addr}})
			conn, err := cl.Conn(t.Context(), wire.Bootstrap, "a")
			require.NoError(t, err)
			require.Equal(t, c.newest, conn.Versions().RequestVersion)
			require.Equal(t, c.dials, s.dials.Load())
			require.NoError(t, cl.DoOn(t.Context(), conn, metadataRequest()).Err)

			_, err = cl.Conn(t.Context(), wire.Bootstrap, "b")
			require.NoError(t, err)
			require.Equal(t, c.dials+1, s.dials.Load(), "the negotiated version is reused")
		})
	}
}

// A single disconnect must not cause a fallback to an older version.
func TestApiVersionsRetriesAfterDisconnect(t *testing.T) {
	var cut atomic.Bool
	s := serve(t, func(frame []byte) ([]byte, bool) {
		if cut.CompareAndSwap(false, true) {
			return nil, false
		}
		return versions(frame), true
	})
	conn, err := client(t, wire.Config{Seeds: []string{s.addr}}).Conn(t.Context(), wire.Bootstrap, "a")
	require.NoError(t, err)
	require.EqualValues(t, 4, conn.Versions().RequestVersion)
}

func TestApiVersionsTimeout(t *testing.T) {
	s := serve(t, func([]byte) ([]byte, bool) { return nil, true })
	c := client(t, wire.Config{Seeds: []string{s.addr}, Timeout: 200 * time.Millisecond})
	require.ErrorIs(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err, wire.ErrTimeout)
	require.LessOrEqual(t, s.dials.Load(), int32(1), "a timeout must not cause a fallback")
}

func TestSeedsAreTriedInOrder(t *testing.T) {
	closedAddr := kafkatest.ReserveAddress(t)
	s := broker(t, metadata)
	c := client(t, wire.Config{Seeds: []string{closedAddr, s.addr}})
	require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err)

	c = client(t, wire.Config{Seeds: []string{closedAddr}})
	err := c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err
	require.ErrorIs(t, err, wire.ErrUnreachable)
	require.False(t, mayBeApplied(err))
	require.ErrorIs(t, c.Do(t.Context(), 7, "a", metadataRequest()).Err, wire.ErrUnreachable, "unknown broker ID")
}

func TestContextInterruptsRequest(t *testing.T) {
	received := make(chan struct{}, 9)
	s := broker(t, func([]byte) ([]byte, bool) { received <- struct{}{}; return nil, true })
	c := client(t, wire.Config{Seeds: []string{s.addr}})
	t.Run("cancelled in flight", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-received; cancel() }()
		err := c.Do(ctx, wire.Bootstrap, "a", metadataRequest()).Err
		require.ErrorIs(t, err, context.Canceled)
		require.True(t, mayBeApplied(err), "the broker received the request")
	})
	t.Run("deadline expires in flight", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, c.Do(ctx, wire.Bootstrap, "a", metadataRequest()).Err, wire.ErrTimeout)
		<-received
	})
	t.Run("cancelled before sending", func(t *testing.T) {
		conn, err := c.Conn(t.Context(), wire.Bootstrap, "b")
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		err = conn.Do(ctx, metadataRequest()).Err
		require.ErrorIs(t, err, context.Canceled)
		require.False(t, mayBeApplied(err), "nothing was sent")
		again, err := c.Conn(t.Context(), wire.Bootstrap, "b")
		require.NoError(t, err)
		require.Same(t, conn, again, "the connection is still usable")
		require.Empty(t, received)
	})
}

func TestLateCancelDoesNotAffectNextRequest(t *testing.T) {
	s := broker(t, metadata)
	c := client(t, wire.Config{Seeds: []string{s.addr}})
	conn, err := c.Conn(t.Context(), wire.Bootstrap, "a")
	require.NoError(t, err)
	for range 200 {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); time.Sleep(50 * time.Microsecond); cancel() }()
		if err := conn.Do(ctx, metadataRequest()).Err; err != nil {
			require.ErrorIs(t, err, context.Canceled)
			conn, err = c.Conn(t.Context(), wire.Bootstrap, "a")
			require.NoError(t, err)
		}
		require.NoError(t, c.DoOn(t.Context(), conn, metadataRequest()).Err)
		<-done
	}
}

func TestClose(t *testing.T) {
	received := make(chan struct{}, 9)
	silent := func([]byte) ([]byte, bool) { received <- struct{}{}; return []byte{}, true }
	t.Run("connection with a request in flight", func(t *testing.T) {
		c := client(t, wire.Config{Seeds: []string{broker(t, silent).addr}})
		conn, err := c.Dial(t.Context(), wire.Bootstrap)
		require.NoError(t, err)
		go func() { <-received; conn.Close() }()
		require.ErrorIs(t, conn.Do(t.Context(), metadataRequest()).Err, wire.ErrDisconnected)
		require.ErrorIs(t, conn.Do(t.Context(), metadataRequest()).Err, wire.ErrUnreachable)
	})
	t.Run("idle lane connection", func(t *testing.T) {
		s := broker(t, metadata)
		c := client(t, wire.Config{Seeds: []string{s.addr}})
		conn, err := c.Conn(t.Context(), wire.Bootstrap, "a")
		require.NoError(t, err)
		conn.Close()
		err = conn.Do(t.Context(), metadataRequest()).Err
		require.ErrorIs(t, err, wire.ErrUnreachable)
		require.False(t, mayBeApplied(err), "nothing was sent")
		require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err)
		require.EqualValues(t, 2, s.dials.Load())
	})
	t.Run("client with a request in flight", func(t *testing.T) {
		c := client(t, wire.Config{Seeds: []string{broker(t, silent).addr}})
		go func() { <-received; c.Close() }()
		require.ErrorIs(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err, wire.ErrDisconnected)
		require.ErrorIs(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err, wire.ErrUnreachable)
		_, err := c.Dial(t.Context(), wire.Bootstrap)
		require.ErrorIs(t, err, wire.ErrUnreachable)
	})
	t.Run("client while dialing", func(t *testing.T) {
		dialing := make(chan struct{})
		c := client(t, wire.Config{Seeds: []string{"127.0.0.1:1"}, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			close(dialing)
			<-ctx.Done()
			return nil, ctx.Err()
		}})
		go func() { <-dialing; c.Close() }()
		begin := time.Now()
		require.ErrorIs(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err, wire.ErrUnreachable)
		require.Less(t, time.Since(begin), 4*time.Second)
	})
}

func TestSendAndClose(t *testing.T) {
	received := make(chan int16, 1)
	c := client(t, wire.Config{Seeds: []string{broker(t, func(f []byte) ([]byte, bool) { received <- keyOf(f); return nil, true }).addr}})
	conn, err := c.Dial(t.Context(), wire.Bootstrap)
	require.NoError(t, err)
	e := conn.SendAndClose(t.Context(), metadataRequest())
	require.ErrorIs(t, e.Err, wire.ErrDisconnected)
	require.Equal(t, kmsg.Metadata.Int16(), <-received)
	require.ErrorIs(t, conn.Do(t.Context(), metadataRequest()).Err, wire.ErrUnreachable)
}

// A request in flight on one lane must not block another lane.
func TestLanes(t *testing.T) {
	received, hold := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(hold) })
	defer release()
	c := client(t, wire.Config{Seeds: []string{broker(t, func(f []byte) ([]byte, bool) {
		if keyOf(f) == kmsg.Fetch.Int16() {
			close(received)
			<-hold
			return emptyFetch(f)
		}
		return metadata(f)
	}).addr}})
	fetch := kmsg.NewPtrFetchRequest()
	fetch.Version = 12
	done := make(chan *wire.Exchange, 1)
	go func() { done <- c.Do(t.Context(), wire.Bootstrap, "a", fetch) }()
	select {
	case <-received:
	case e := <-done:
		t.Fatalf("the Fetch did not reach the broker: %v", e.Err)
	}
	require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "b", metadataRequest()).Err)
	release()
	require.NoError(t, (<-done).Err, "Metadata must not wait for the Fetch to time out")
}

func TestTimeoutExcludesFetchMaxWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		config, _ := inMemory(withVersions(func(f []byte) ([]byte, bool) {
			time.Sleep(600 * time.Millisecond)
			return emptyFetch(f)
		}))
		config.Timeout = 300 * time.Millisecond
		fetch := kmsg.NewPtrFetchRequest()
		fetch.Version = 12
		fetch.MaxWaitMillis = 5000
		require.NoError(t, client(t, config).Do(t.Context(), wire.Bootstrap, "a", fetch).Err)
	})
}

func TestObserverSeesFailedExchange(t *testing.T) {
	var seen []error
	s := broker(t, func(f []byte) ([]byte, bool) { return binary.BigEndian.AppendUint32(nil, 1), true })
	c := wire.New(wire.Config{Seeds: []string{s.addr}}, func(e *wire.Exchange) { seen = append(seen, e.Err) })
	defer c.Close()
	c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest())
	require.Len(t, seen, 1)
	require.True(t, errors.Is(seen[0], wire.ErrMalformed))
}

// Brokers close idle connections (connections.max.idle.ms). The next request
// must reconnect instead of failing with an indeterminate error.
func TestReconnectAfterIdleClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var received atomic.Int32
		config, dials := inMemory(withVersions(func(frame []byte) ([]byte, bool) {
			response, _ := metadata(frame)
			return response, received.Add(1) > 1
		}))
		c := client(t, config)
		require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err)
		time.Sleep(1100 * time.Millisecond)
		require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err)
		require.EqualValues(t, 2, dials.Load())
		time.Sleep(1100 * time.Millisecond)
		require.NoError(t, c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err)
		require.EqualValues(t, 2, dials.Load(), "an open idle connection is reused")
	})
}

// Connecting to an HTTP port must fail without a timeout or a retry.
func TestHTTPPortFailsFast(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var conns atomic.Int32
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conns.Add(1)
			if _, err := bufio.NewReader(conn).ReadString('\n'); err == nil {
				_, _ = conn.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
			}
			_ = conn.Close()
		}
	}()
	c := client(t, wire.Config{Seeds: []string{l.Addr().String()}, ClientID: "rcc-check-0123456789ab"})
	begin := time.Now()
	err = c.Do(t.Context(), wire.Bootstrap, "a", metadataRequest()).Err
	require.ErrorIs(t, err, wire.ErrMalformed)
	require.ErrorContains(t, err, `"HTTP"`)
	require.Less(t, time.Since(begin), 3*time.Second)
	require.EqualValues(t, 1, conns.Load())
	require.NoError(t, l.Close())
	<-done
}

func TestSeedsGetDefaultPort(t *testing.T) {
	config, err := wire.FromKgo(kgo.SeedBrokers("kafka-1", "kafka-2:9093", "::1", "[::2]", "[::3]:9094"))
	require.NoError(t, err)
	require.Equal(t, []string{"kafka-1:9092", "kafka-2:9093", "[::1]:9092", "[::2]:9092", "[::3]:9094"}, config.Seeds)
}

func TestVersions(t *testing.T) {
	fetch := kmsg.Fetch.Int16()
	have := func(low, high int16) wire.Versions {
		return wire.Versions{Keys: map[int16]wire.Range{fetch: {Min: low, Max: high}}}
	}
	newest := kmsg.NewPtrFetchRequest().MaxVersion()
	require.EqualValues(t, 12, have(4, 12).Max(fetch, math.MaxInt16))
	require.EqualValues(t, 7, have(4, 12).Max(fetch, 7))
	require.EqualValues(t, newest, have(4, newest+5).Max(fetch, math.MaxInt16))
	require.EqualValues(t, -1, have(4, 12).Max(fetch, 3))
	require.EqualValues(t, -1, have(newest+1, newest+5).Max(fetch, math.MaxInt16))
	require.EqualValues(t, -1, have(4, 12).Max(kmsg.Produce.Int16(), math.MaxInt16))

	require.True(t, have(4, 12).Supports(fetch, 4))
	require.False(t, have(4, 12).Supports(fetch, 3))
	require.False(t, have(4, 12).Supports(fetch, 13))
	require.Equal(t, "v4 to v12", have(4, 12).Describe(fetch))
	require.Equal(t, "none", have(4, 12).Describe(kmsg.Produce.Int16()))

	require.EqualValues(t, 1, have(4, 12).TransactionVersion())
	require.EqualValues(t, 2, wire.Versions{Features: map[string]int16{"transaction.version": 2}}.TransactionVersion())
}

// mayBeApplied reports whether the broker may have applied a request that failed with err.
func mayBeApplied(err error) bool {
	return errors.Is(err, wire.ErrDisconnected) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrMalformed)
}
