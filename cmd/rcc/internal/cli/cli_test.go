package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestAdviceOnHostNames(t *testing.T) {
	a := NewApp(nil, nil, nil)
	a.Brokers = []string{"kafka-1:9092"}
	unknown := func(host string) error {
		return fmt.Errorf("unable to dial: %w", &net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}})
	}
	require.Equal(t, "look at the host name of the broker", a.advice(unknown("kafka-1")))
	require.Equal(t, "a broker names itself so (advertised.listeners); that name has to be known here", a.advice(unknown("kafka-2.internal")))
}

// Only who never got a connection hears of firewalls.
func TestAdviceOnSilence(t *testing.T) {
	timeout := func(op string) error { return fmt.Errorf("x: %w", &net.OpError{Op: op, Err: os.ErrDeadlineExceeded}) }
	a := NewApp(nil, nil, nil)
	require.Contains(t, a.advice(timeout("dial")), "a firewall may be in between")
	require.Contains(t, a.advice(context.DeadlineExceeded), "a firewall may be in between")
	require.Contains(t, a.advice(timeout("read")), "it takes connections, and answers nothing")
	a.connState.OnBrokerWrite(kgo.BrokerMetadata{}, 18, 30, 0, 0, nil)
	require.Contains(t, a.advice(context.DeadlineExceeded), "it takes connections, and answers nothing")
	a.connState.responded.Store(true)
	require.Contains(t, a.advice(context.DeadlineExceeded), "the cluster answered at first")
	require.Contains(t, a.advice(timeout("dial")), "a firewall may be in between", "another broker")
}

func TestBrokenConnectionIsAnError(t *testing.T) {
	broken := &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
	var stderr bytes.Buffer
	require.Equal(t, ExitError, NewApp(nil, io.Discard, &stderr).Exit(t.Context(), broken))
	require.Equal(t, "rcc: error: write tcp: broken pipe\n", stderr.String())
}

func TestNearestWord(t *testing.T) {
	words := []string{"consume", "demo", "timeline"}
	for in, want := range map[string]string{
		"consum": "consume", "cosnume": "consume", "dmeo": "demo", "DEMO": "demo", "time": "timeline",
		"con": "consume", "zzzzzz": "", "": "", "q": "",
	} {
		require.Equal(t, want, Nearest(in, words), in)
	}
}

func TestSizesHaveThreeDigits(t *testing.T) {
	for n, want := range map[int64]string{0: "0 B", 999: "999 B", 1000: "1 kB", 1234: "1.23 kB", 999_499: "999 kB", 999_500: "1 MB", 12_345_678: "12.3 MB", 5e15: "5 PB"} {
		require.Equal(t, want, FormatBytes(n))
	}
}
