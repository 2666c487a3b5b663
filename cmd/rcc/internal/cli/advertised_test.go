package cli

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestAdviceForAdvertisedAddress(t *testing.T) {
	const address = "127.0.0.1:2"
	for _, cause := range []error{syscall.ECONNREFUSED, syscall.EHOSTUNREACH, os.ErrDeadlineExceeded} {
		err := &net.OpError{Op: "dial", Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 2}, Err: cause}
		a := NewApp(nil, nil, nil)
		a.advertised.record(-1, address, err)
		require.NotContains(t, a.advice(err), "advertised", "a seed has failed")

		a.connState.responded.Store(true)
		a.advertised.record(7, address, err)
		require.Contains(t, a.advice(err), "advertised.listeners of broker 7")
		require.Contains(t, a.advice(context.DeadlineExceeded), "advertised.listeners of broker 7")
		require.Empty(t, a.advice(kerr.UnknownTopicOrPartition))

		a.advertised.record(7, address, nil)
		a.advertised.record(7, address, err)
		require.Equal(t, "check that the broker at 127.0.0.1:2 is running, and its advertised.listeners", a.advice(err))
		a.Brokers = []string{address}
		require.NotContains(t, a.advice(err), "advertised", "the address is from -b")
	}
}

func TestUnreachableBrokerIsReportedOnce(t *testing.T) {
	var stderr bytes.Buffer
	a := NewApp(nil, nil, &stderr)
	for range 2 {
		a.RecordBrokerFailure(1, "closed:9092", io.EOF)
		a.RecordBrokerFailure(2, "canceled:9092", &net.OpError{Op: "dial", Err: context.Canceled})
		a.RecordBrokerFailure(3, "rejected:9092", kerr.SaslAuthenticationFailed)
		a.WarnUnreachable()
	}
	require.Equal(t, 1, strings.Count(stderr.String(), "\n"))
	require.Contains(t, stderr.String(), "closed:9092")
}
