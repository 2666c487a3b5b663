package check

import (
	"cmp"
	"context"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/time/rate"

	"example.com/readcommitted/internal/kgovalue"
)

// maxReadSize limits a single read, and therefore the delay after it. It is also
// the limiter's burst size.
const maxReadSize = 16 << 10

// newReadLimiter returns a limiter of bytes per second. Its bucket starts empty.
func newReadLimiter(mbPerSecond float64) *rate.Limiter {
	limiter := rate.NewLimiter(rate.Limit(mbPerSecond*1e6), maxReadSize)
	limiter.ReserveN(time.Now(), maxReadSize)
	return limiter
}

// withReadLimit adds a dialer to opts that limits the combined read rate of all
// its connections.
func withReadLimit(opts []kgo.Opt, mbPerSecond float64) ([]kgo.Opt, error) {
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	defer client.Close() // used only to look up the configured dialer
	if err := kgovalue.Verify(client); err != nil {
		return nil, err
	}
	dial := kgovalue.Dialer.Of(client)
	limiter := newReadLimiter(mbPerSecond)
	return append(opts, kgo.DialTLSConfig(nil), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) { // dial performs the TLS handshake
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &limitedConn{conn, limiter}, nil
	})), nil
}

// limitedConn delays reads to simulate a slow network.
type limitedConn struct {
	net.Conn
	limiter *rate.Limiter
}

func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), maxReadSize)])
	return n, cmp.Or(err, c.limiter.WaitN(context.Background(), n))
}
