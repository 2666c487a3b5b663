package fetchtap

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/tlstest"
)

func runInBubble(t *testing.T, name string, fn func(*testing.T)) {
	t.Run(name, func(t *testing.T) { bubble.Test(t, fn) })
}

func TestVersionsAndThrottling(t *testing.T) {
	for version := int16(4); version <= fetchOf(0).MaxVersion(); version++ {
		for _, size := range []int{1, 5000, 15000, large} {
			runInBubble(t, fmt.Sprintf("v%d size %d", version, size), func(t *testing.T) {
				resp := responseOf(version, size)
				resp.ThrottleMillis = 1000
				s := script{replies: [][]byte{encode(0, resp), encode(1, resp)}}
				got, buf := s.compare(t, version, fetchOf(size), time.Hour)
				require.NoError(t, got.err)
				require.Equal(t, version >= 8, got.elapsed == time.Second, "kgo waits out the throttle")
				require.Equal(t, size == large, buf != nil)
				if buf != nil {
					clear(buf.Bytes)
					require.Equal(t, make([]byte, size), batches(got.resp), "batches alias the buffer")
				}
			})
		}
	}
}

func TestFragmentedReads(t *testing.T) {
	for _, fragment := range []int{1, 7, 1460} {
		runInBubble(t, fmt.Sprint(fragment), func(t *testing.T) {
			s := script{replies: [][]byte{encode(0, responseOf(12, 9)), encode(1, responseOf(12, large))}, fragment: fragment}
			_, buf := s.compare(t, 12, fetchOf(large), time.Hour)
			require.NotNil(t, buf)
		})
	}
}

func TestUnusualResponses(t *testing.T) {
	body := responseOf(12, large).AppendTo(nil)
	for name, tc := range map[string]struct {
		reply []byte
		err   string
	}{
		"header tag":     {frame([]byte{0, 0, 0, 0, 1, 5, 1, 9}, body), ""},
		"bad header tag": {frame([]byte{0, 0, 0, 0, 1, 5, 0xff, 0xff, 9}, body), "enough data"},
		"at the limit":   {frame(make([]byte, 2*large)), ""},
		"oversized":      {frame(make([]byte, 2*large+1)), "invalid large response size"},
		"negative size":  {[]byte{0xff, 0, 0, 0}, "negative"},
		"empty frame":    {frame(), "enough data"},
		"empty body":     {frame(make([]byte, 5)), "enough data"},
		"short body":     {frame(make([]byte, 5), body[:large]), "enough data"},
		"wrong ID":       {encode(1, responseOf(12, large)), "correlation"},
		"HTTP":           {[]byte("HTTP"), "broker port"},
		"TLS alert":      {[]byte{21, 3, 3, 0, 2, 2, 70}, "tls endpoint"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			got, _ := script{replies: [][]byte{tc.reply}, hang: true}.compare(t, 12, fetchOf(large), time.Hour)
			if tc.err == "" {
				require.NoError(t, got.err)
			} else {
				require.ErrorContains(t, got.err, tc.err)
			}
		})
	}
}

type wrappedFetch struct{ *kmsg.FetchRequest }

func (wrappedFetch) MaxVersion() int16 { return 12 }
func (f wrappedFetch) Timeout() int32  { return f.MaxWaitMillis }
func (wrappedFetch) SetTimeout(int32)  {}

func TestIncompleteResponses(t *testing.T) {
	first, second := encode(0, responseOf(12, large)), encode(1, responseOf(12, large))
	for _, n := range []int{0, 1, 4, 5, 8, 9, 10, readAhead, len(second) - 1} {
		runInBubble(t, fmt.Sprint(n), func(t *testing.T) {
			s := script{replies: [][]byte{first, second[:n]}}
			cut, _ := s.compare(t, 12, fetchOf(large), time.Hour)
			require.ErrorContains(t, cut.err, "EOF")

			s.hang = true
			cancelled, _ := s.compare(t, 12, fetchOf(large), time.Second)
			require.ErrorIs(t, cancelled.err, context.DeadlineExceeded)
			for version, req := range map[int16]kmsg.Request{12: fetchOf(large), 16: wrappedFetch{fetchOf(large)}} {
				timedOut, _ := s.compare(t, version, req, time.Hour)
				require.Equal(t, 15*time.Second, timedOut.elapsed, "kgo's overhead plus MaxWait")
			}
		})
	}
}

// A request that was queued behind another returns on cancellation without
// waiting for kgo's reader.
func TestCancelPipelinedFetch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var conns atomic.Int32
		c := newClient(t, true, onlyFetch(12), serve(func(c net.Conn) {
			reply := encode(0, responseOf(12, large))
			skipFrame(c)
			if conns.Add(1) == 1 {
				skipFrame(c)
				reply = append(reply, encode(1, responseOf(12, large+1))[:large]...)
			}
			_, _ = c.Write(reply)
			skipFrame(c)
		}, 0, nil))
		var wg sync.WaitGroup
		wg.Go(func() { c.requireTapped(t) })
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		_, buf, err := c.fetch(ctx, fetchOf(large+1))
		require.ErrorIs(t, err, context.Canceled)
		require.Nil(t, buf)
		clear(c.tap.buffers.Get(large).Bytes) // a data race if the reader still has it
		wg.Wait()
		synctest.Wait()
		c.requireTapped(t)
	})
}

func TestSharedClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		seeds := newCluster(t, kfake.ListenFn(network.Listen), kfake.SeedTopics(1, "t"))
		c := newClient(t, true, seeds, kgo.Dialer(network.DialContext), kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
		var wg sync.WaitGroup
		for i := range 8 {
			broker := []*kgo.Broker{c.SeedBrokers()[0], c.Broker(0)}[i%2] // two connections with the same correlation IDs
			wg.Go(func() {
				for j := range 10 {
					size := large + i*10 + j
					ours, buf, err := c.tap.Fetch(t.Context(), broker, fetchOf(size))
					theirs, theirErr := fetchOf(size).RequestWith(t.Context(), broker)
					if !assert.NoError(t, err) || !assert.NoError(t, theirErr) {
						return
					}
					assert.NotNil(t, buf)
					assert.Equal(t, payload(size), batches(ours))
					buf.Release()
					assert.Equal(t, payload(size), batches(theirs))
				}
				assert.NoError(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
			})
		}
		wg.Wait()
	})
}

func TestTLSWithSCRAM(t *testing.T) {
	ca := tlstest.NewAuthority(t, "ca")
	seeds := newCluster(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "u", "p"),
		kfake.TLS(&tls.Config{Certificates: []tls.Certificate{ca.Issue(t, "broker", "127.0.0.1").Certificate}}))
	auth := kgo.SASL(scram.Auth{User: "u", Pass: "p"}.AsSha256Mechanism())
	trusted := &tls.Config{RootCAs: ca.Pool()}
	newClient(t, true, seeds, auth, kgo.DialTLSConfig(trusted)).requireTapped(t)
	newClient(t, true, seeds, auth, kgo.Dialer((&tls.Dialer{Config: trusted}).DialContext)).requireTapped(t)

	for want, opt := range map[string]kgo.Opt{
		"unknown authority": kgo.DialTLSConfig(&tls.Config{RootCAs: tlstest.NewAuthority(t, "other").Pool()}),
		"wrong-name":        kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool(), ServerName: "wrong-name"}),
		"timeout":           kgo.DialTimeout(time.Nanosecond),
	} {
		for _, tapped := range []bool{false, true} {
			_, _, err := newClient(t, tapped, seeds, opt).fetch(t.Context(), fetchOf(large))
			require.ErrorContains(t, err, want)
		}
	}
}

func TestRawSASLTokens(t *testing.T) {
	for _, size := range []int{0, 2, large} {
		runInBubble(t, fmt.Sprint(size), func(t *testing.T) {
			s := script{replies: [][]byte{frame(make([]byte, size)), encode(0, responseOf(12, large))}}
			newClient(t, true, s.dialer(nil), onlyFetch(12), kgo.SASL(plain.Auth{User: "u", Pass: "p"}.AsMechanism())).requireTapped(t)
		})
	}
}

func TestReauthentication(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		versions := &kmsg.ApiVersionsResponse{Version: 3, ApiKeys: []kmsg.ApiVersionsResponseApiKey{
			{ApiKey: kmsg.Fetch.Int16(), MaxVersion: 12},
			{ApiKey: kmsg.SASLHandshake.Int16(), MaxVersion: 1},
			{ApiKey: kmsg.SASLAuthenticate.Int16(), MaxVersion: 1},
		}}
		s := script{replies: [][]byte{frame(make([]byte, idLen), versions.AppendTo(nil))}}
		for _, id := range []byte{1, 4} {
			s.replies = append(s.replies,
				encode(id, &kmsg.SASLHandshakeResponse{Version: 1}),
				encode(id+1, &kmsg.SASLAuthenticateResponse{Version: 1, SessionLifetimeMillis: 5000}),
				encode(id+2, responseOf(12, large)))
		}
		c := newClient(t, true, s.dialer(nil), kgo.SASL(plain.Auth{User: "u", Pass: "p"}.AsMechanism()))
		c.requireTapped(t)
		time.Sleep(5 * time.Second)
		c.requireTapped(t)
	})
}

func TestAllocatedBytes(t *testing.T) {
	const size, runs = 1 << 20, 10
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection frees idle buffers
	var s script
	for id := range byte(runs + 1) {
		s.replies = append(s.replies, encode(id, responseOf(12, size)))
	}
	perFetch := func(tapped bool) int {
		c := newClient(t, tapped, s.dialer(nil), onlyFetch(12))
		var before, after runtime.MemStats
		for i := range s.replies {
			_, buf, err := c.fetch(t.Context(), fetchOf(size))
			require.NoError(t, err)
			buf.Release()
			if i == 0 {
				runtime.ReadMemStats(&before)
			}
		}
		runtime.ReadMemStats(&after)
		return int(after.TotalAlloc-before.TotalAlloc) / runs
	}
	control, tapped := perFetch(false), perFetch(true)
	t.Logf("bytes per fetch: %d without the tap, %d with it", control, tapped)
	require.Greater(t, control, size)
	require.Less(t, tapped, size/50)
}

// FuzzResponse pads its input, so that short inputs reach the tapped sizes.
func FuzzResponse(f *testing.F) {
	for _, version := range []int16{4, 11, 12, 18} {
		reply := encode(0, responseOf(version, large))
		f.Add(uint8(version-4), reply[:100], uint16(len(reply)-100), false)
		f.Add(uint8(version-4), reply[:9], uint16(10), true)
	}
	f.Fuzz(func(t *testing.T, version uint8, start []byte, padding uint16, hang bool) {
		bubble.Test(t, func(t *testing.T) {
			s := script{replies: [][]byte{slices.Concat(start, make([]byte, padding))}, hang: hang}
			s.compare(t, 4+int16(version%15), fetchOf(large), time.Hour)
		})
	})
}
