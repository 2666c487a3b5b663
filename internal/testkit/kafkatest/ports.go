package kafkatest

import (
	"net"
	"runtime"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/localkafka"
)

// ReservePort returns a free loopback port that no other test gets until this one ends.
// A port that the kernel chose goes to another test as soon as its listener closes. So use this
// for a program that must be given its port, and for a server that stops while clients dial it.
func ReservePort(t testing.TB) int {
	t.Helper()
	if runtime.GOOS != "linux" && runtime.GOOS != "darwin" {
		t.Skip("port reservations need Linux or macOS")
	}
	port, release, err := localkafka.ReservePort()
	require.NoError(t, err)
	t.Cleanup(release)
	return port
}

// ReserveAddress is like [ReservePort], but returns host:port.
func ReserveAddress(t testing.TB) string {
	t.Helper()
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(ReservePort(t)))
}
