package harnesstest

import (
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Who reads from a broker that stands still is woken by what ends the wait, and
// at that moment.
func TestReadersOfABrokerThatStandsStillAreWoken(t *testing.T) {
	const moment = 1003 * time.Millisecond
	for name, k := range map[string]struct {
		happens func(c *fakeConn, broker net.Conn)
		want    error
	}{
		"it goes on": {func(c *fakeConn, broker net.Conn) {
			go func() { _, _ = io.CopyN(broker, broker, 1) }() // its answer is what it was sent meanwhile
			c.stand(false)
		}, nil},
		"the deadline is moved to now": {func(c *fakeConn, _ net.Conn) { _ = c.SetDeadline(time.Now()) }, os.ErrDeadlineExceeded},
		"the client leaves":            {func(c *fakeConn, _ net.Conn) { _ = c.Close() }, net.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				inner, broker := net.Pipe()
				defer func() { _, _ = inner.Close(), broker.Close() }()
				c := newFakeConn(inner, true)
				_, err := c.Write([]byte{7})
				require.NoError(t, err)
				require.NoError(t, c.SetDeadline(time.Now().Add(time.Minute)))
				begin := time.Now()
				time.AfterFunc(moment, func() { k.happens(c, broker) })
				_, err = c.Read(make([]byte, 1))
				require.ErrorIs(t, err, k.want)
				require.Equal(t, moment, time.Since(begin))
			})
		})
	}
}

func TestReadersOfABrokerThatStandsStillKeepTheirDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner, broker := net.Pipe()
		defer func() { _, _ = inner.Close(), broker.Close() }()
		c := newFakeConn(inner, true)
		begin := time.Now()
		require.NoError(t, c.SetDeadline(begin.Add(1003*time.Millisecond)))
		_, err := c.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, 1003*time.Millisecond, time.Since(begin))
	})
}
