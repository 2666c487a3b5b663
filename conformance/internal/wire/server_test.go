package wire_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"example.com/readcommitted/conformance/internal/wire"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m, kafkatest.LeakOptions()...) }

// server is a scripted Kafka server.
type server struct {
	addr  string
	dials atomic.Int32
	stop  chan struct{} // closed when the test ends
}

// serve starts a server that passes each request frame to script and writes the
// response verbatim. It then closes the connection unless keepOpen is true.
func serve(t testing.TB, script func(frame []byte) (response []byte, keepOpen bool)) *server {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := &server{addr: l.Addr().String(), stop: make(chan struct{})}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			s.dials.Add(1)
			running.Go(func() {
				end := make(chan struct{})
				defer close(end)
				running.Go(func() {
					select {
					case <-s.stop:
					case <-end:
					}
					_ = conn.Close()
				})
				serveConn(conn, script)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		close(s.stop)
		running.Wait()
	})
	return s
}

func serveConn(conn net.Conn, script func([]byte) ([]byte, bool)) {
	r := bufio.NewReader(conn)
	for {
		var head [4]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return
		}
		frame := make([]byte, binary.BigEndian.Uint32(head[:]))
		if _, err := io.ReadFull(r, frame); err != nil {
			return
		}
		response, keepOpen := script(frame)
		if _, err := conn.Write(response); err != nil || !keepOpen {
			return
		}
	}
}

func keyOf(frame []byte) int16     { return int16(binary.BigEndian.Uint16(frame)) }
func versionOf(frame []byte) int16 { return int16(binary.BigEndian.Uint16(frame[2:])) }

// framed prefixes body with its size and the correlation ID of the request frame.
func framed(frame, body []byte) []byte {
	out := binary.BigEndian.AppendUint32(nil, uint32(4+len(body)))
	return append(append(out, frame[4:8]...), body...)
}

// versions returns an ApiVersions response that advertises the APIs used in
// tests.
func versions(frame []byte) []byte {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.SetVersion(versionOf(frame))
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.Fetch, kmsg.ApiVersions} {
		k := kmsg.NewApiVersionsResponseApiKey()
		k.ApiKey = key.Int16()
		k.MaxVersion = 12
		resp.ApiKeys = append(resp.ApiKeys, k)
	}
	return framed(frame, resp.AppendTo(nil))
}

// broker is like serve, but handles ApiVersions itself.
func broker(t testing.TB, script func(frame []byte) ([]byte, bool)) *server {
	t.Helper()
	return serve(t, withVersions(script))
}

// withVersions adds ApiVersions handling to a script.
func withVersions(script func([]byte) ([]byte, bool)) func([]byte) ([]byte, bool) {
	return func(frame []byte) ([]byte, bool) {
		if keyOf(frame) == kmsg.ApiVersions.Int16() {
			return versions(frame), true
		}
		return script(frame)
	}
}

// inMemory is like serve but uses pipes, so it works under synctest. It returns
// a Config that connects to the server, and the number of dials.
func inMemory(script func([]byte) ([]byte, bool)) (wire.Config, *atomic.Int32) {
	var dials atomic.Int32
	dial := func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		local, remote := net.Pipe()
		go func() {
			defer remote.Close()
			serveConn(remote, script)
		}()
		return local, nil
	}
	return wire.Config{Seeds: []string{"pipe"}, Dial: dial}, &dials
}

// emptyFetch returns an empty response to a Fetch of v12 or later.
func emptyFetch(frame []byte) ([]byte, bool) {
	resp := kmsg.NewPtrFetchResponse()
	resp.SetVersion(versionOf(frame))
	return framed(frame, append([]byte{0}, resp.AppendTo(nil)...)), true
}

// metadata returns an empty Metadata response.
func metadata(frame []byte) ([]byte, bool) {
	resp := kmsg.NewPtrMetadataResponse()
	resp.SetVersion(versionOf(frame))
	body := resp.AppendTo(nil)
	if resp.IsFlexible() {
		body = append([]byte{0}, body...)
	}
	return framed(frame, body), true
}

func client(t testing.TB, config wire.Config) *wire.Client {
	t.Helper()
	if config.Timeout == 0 {
		config.Timeout = 5 * time.Second
	}
	c := wire.New(config, nil)
	t.Cleanup(c.Close)
	return c
}

func metadataRequest() *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 9
	return req
}
