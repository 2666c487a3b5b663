package harnesstest

import (
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestPausedReadWakesImmediately(t *testing.T) {
	const delay = 1003 * time.Millisecond
	for name, k := range map[string]struct {
		trigger func(c *fakeConn, broker net.Conn)
		want    error
	}{
		"broker resumes": {func(c *fakeConn, broker net.Conn) {
			go func() { _, _ = io.CopyN(broker, broker, 1) }() // echo the byte sent during the pause
			c.setPaused(false)
		}, nil},
		"deadline set to now": {func(c *fakeConn, _ net.Conn) { _ = c.SetDeadline(time.Now()) }, os.ErrDeadlineExceeded},
		"client closes":       {func(c *fakeConn, _ net.Conn) { _ = c.Close() }, net.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				inner, broker := net.Pipe()
				defer func() {
					_ = inner.Close()
					_ = broker.Close()
				}()
				c := newFakeConn(inner, true)
				_, err := c.Write([]byte{7})
				require.NoError(t, err)
				require.NoError(t, c.SetDeadline(time.Now().Add(time.Minute)))
				begin := time.Now()
				time.AfterFunc(delay, func() { k.trigger(c, broker) })
				_, err = c.Read(make([]byte, 1))
				require.ErrorIs(t, err, k.want)
				require.Equal(t, delay, time.Since(begin))
			})
		})
	}
}

func TestPausedReadTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		inner, broker := net.Pipe()
		defer func() {
			_ = inner.Close()
			_ = broker.Close()
		}()
		c := newFakeConn(inner, true)
		begin := time.Now()
		require.NoError(t, c.SetDeadline(begin.Add(1003*time.Millisecond)))
		_, err := c.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, 1003*time.Millisecond, time.Since(begin))
	})
}
