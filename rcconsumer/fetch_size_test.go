package rcconsumer_test

import (
	"context"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// slowLink limits each connection to a rate in bytes per second.
func (env *testEnv) slowLink(rate *atomic.Int64) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := env.net.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &rateLimitedConn{Conn: conn, rate: rate}, nil
	})
}

type rateLimitedConn struct {
	net.Conn
	rate     *atomic.Int64
	deadline atomic.Pointer[time.Time]
}

func (c *rateLimitedConn) SetReadDeadline(at time.Time) error {
	c.deadline.Store(&at)
	return c.Conn.SetReadDeadline(at)
}

func (c *rateLimitedConn) Read(p []byte) (int, error) {
	rate := c.rate.Load()
	n, err := c.Conn.Read(p[:min(int64(len(p)), rate/10)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(rate))
	if at := c.deadline.Load(); at != nil && !at.IsZero() && time.Now().After(*at) {
		return n, os.ErrDeadlineExceeded
	}
	return n, err
}

func TestSlowLinkDeliversEveryRecord(t *testing.T) {
	t.Parallel()
	const megabyte = 1_000_000
	for name, test := range map[string]struct {
		partitions int32 // each has one batch of a megabyte
		rate       int64
		opts       []kgo.Opt
		within     time.Duration
	}{
		"within kgo's deadline":        {12, megabyte, nil, 13 * time.Second},
		"within a longer FetchMaxWait": {18, megabyte, []kgo.Opt{kgo.FetchMaxWait(30 * time.Second)}, 19 * time.Second},
		"beyond kgo's deadline":        {30, megabyte, nil, 50 * time.Second},
		"one batch beyond it":          {1, megabyte / 20, nil, time.Minute},
		"with ReuseRecords":            {1, megabyte / 20, []kgo.Opt{rcconsumer.ReuseRecords()}, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, test.partitions, func(t *testing.T, env *testEnv) {
				for p := range test.partitions {
					env.stub(p, batchesOf(1, 10, megabyte/10, batchtest.None)...)
				}
				var rate atomic.Int64
				rate.Store(test.rate)
				c := env.consumer(append(test.opts, kgo.ConsumeTopics(topic), env.slowLink(&rate))...)
				began := time.Now()
				read(t, c, 10*int(test.partitions))
				require.Less(t, time.Since(began), test.within)
			})
		})
	}
}

func TestSilentBrokerDoesNotProlongTheFetchTimeout(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stubDefaultLog(env)
		env.update(func() { env.hangFetch[0] = true })
		env.consumer(startAt(10))
		env.sleep(5 * time.Minute)
		require.GreaterOrEqual(t, env.fetchesDuring(time.Minute), 3)
	})
}
