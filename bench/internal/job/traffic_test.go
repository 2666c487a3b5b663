package job

import (
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTrafficCountsBytesAndConcurrentConnections(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	var traffic Traffic
	read := func() net.Conn {
		client, err := traffic.Dial("tcp", listener.Addr().String())
		require.NoError(t, err)
		server, err := listener.Accept()
		require.NoError(t, err)
		_, err = io.WriteString(server, "12345")
		require.NoError(t, err)
		require.NoError(t, server.Close())
		_, err = io.ReadAll(client)
		require.NoError(t, err)
		return client
	}
	first := read()
	first.Close()
	first.Close()
	defer read().Close()
	defer read().Close()
	require.EqualValues(t, 15, traffic.Received())
	require.EqualValues(t, 2, traffic.PeakConnections())
}
