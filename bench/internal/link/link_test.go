package link

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"
)

func TestQueueSerializesPacketsAndDropsWhenFull(t *testing.T) {
	var q queue
	now := time.Now()
	c := Conditions{RTT: 2 * time.Second, Rate: queueBytes / 2}
	for _, want := range []time.Duration{2 * time.Second, 3 * time.Second} {
		due, ok := q.admit(now, queueBytes/2, c)
		require.True(t, ok)
		require.Equal(t, want, due.Sub(now))
	}
	_, ok := q.admit(now, 1, c)
	require.False(t, ok)

	later := now.Add(time.Minute)
	due, ok := q.admit(later, queueBytes/2, c)
	require.True(t, ok)
	require.Equal(t, 2*time.Second, due.Sub(later), "idle time earns no burst")
}

const responseBytes = 500_000

// serve returns a link, and a function that sends one request over a new connection and
// reads responseBytes.
func serve(t *testing.T) (*Link, func() error) {
	l, err := New()
	if errors.Is(err, ErrUnavailable) {
		t.Skip(err)
	}
	require.NoError(t, err)
	t.Cleanup(l.Close)
	var listener net.Listener
	require.NoError(t, l.Server.Do(func() (err error) {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	}))
	t.Cleanup(func() { listener.Close() })
	request := kmsg.NewRequestFormatter().AppendRequest(nil, kmsg.NewPtrFetchRequest(), 0)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.ReadFull(conn, make([]byte, len(request)))
				_, _ = conn.Write(make([]byte, responseBytes))
			}()
		}
	}()
	return l, func() error {
		conn, err := l.Client.Dial(t.Context(), "tcp", listener.Addr().String())
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := conn.Write(request); err != nil {
			return err
		}
		_, err = io.ReadFull(conn, make([]byte, responseBytes))
		return err
	}
}

func TestSlowStartApplies(t *testing.T) {
	const rtt = 50 * time.Millisecond
	l, fetch := serve(t)
	l.Set(Conditions{RTT: rtt})
	start := time.Now()
	require.NoError(t, fetch())
	require.Greater(t, time.Since(start), 3*rtt, "the response exceeds the initial window")
	require.GreaterOrEqual(t, l.TakeStartup(), rtt, "the handshake precedes the request")
	require.Zero(t, l.TakeStartup())
}

func TestConnectionsShareTheRate(t *testing.T) {
	const connections = 4
	l, fetch := serve(t)
	require.NoError(t, fetch())
	l.Set(Conditions{Rate: 2 * connections * responseBytes})
	start := time.Now()
	var group errgroup.Group
	for range connections {
		group.Go(fetch)
	}
	require.NoError(t, group.Wait())
	require.Greater(t, time.Since(start), time.Second/2)
}
